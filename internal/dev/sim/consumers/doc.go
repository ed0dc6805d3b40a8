// Package consumers holds every kind of consumer to its tables, beside whole nodes.
//
// A seed draws a plan (draw_test.go): a configuration, readers, and events (plan_test.go). A world
// plays the plan (world_test.go, events_test.go), while an operator acts on the status
// (operator_test.go) and four judges watch (judges_test.go). A plan that fails is shrunk to the
// events that matter (shrink_test.go), and is then kept as a named case in found_test.go.
//
// A second test adds a reader of tracked changes to each plan (notifier_test.go), with a judge of
// its own (journal_test.go).
//
// To add an event, give it a kind, and a row in eventKinds.
package consumers
