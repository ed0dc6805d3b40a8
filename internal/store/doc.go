// Package store keeps a target equal to the result of a query. A store consumes its table's topic,
// loads the documents of the changed rows, and writes them with versions, so that an older write
// never overwrites a newer one.
//
// A generation is one complete set of the documents, built by the initial load or by a reindex. The
// leader keeps the state of each generation in Raft (package record). A store process reports to
// the leader (see idle.go for when), and runs the tasks (see generation.tasks) of each generation
// in the leader's answer. Tasks do not talk to each other: a task reads the last answer, and sends
// a record.Event.
//
// A new generation is Record.Next, and moves through these states:
//
//	state                who      does                                  next state
//	Planned              process  checks the owner; creates the index   Created
//	Created              leader   sets the offsets, starts a backfill   Backfilling
//	Backfilling          leader   waits for the backfill; delete guard  Sent
//	Sent, Sweep > Swept  process  deletes the documents without a row   Sent, Sweep == Swept
//	Sent                 process  delete guard; moves the alias         Record.Served
//
// These fields interrupt a generation:
//
//	field        set when                       effect                       cleared by
//	Outdated     data loss, 'store rebuild'     a reindex replaces it        never
//	Resending    the embedded broker restarts   see leader/restart.go        the leader, or a sweep
//	MoreRefused  over 100 rejected documents    resend once the 100 succeed  the resend
//	Passes       a change that has no message   reconciliation: see pass.go  the pass
//	Drift        a background pass finds drift  more passes, see pass.go     an hour without drift
//	Adopt        'store adopt'                  lifts the delete guard       a broker restart
package store
