// Package dependency keeps a store's documents up to date when a table that the store's query joins
// changes. For each changed row it finds the affected documents, with a query if necessary (a
// "lookup"), and publishes a message for each. If the documents cannot be found, it requests a
// reconciliation: a full comparison of the generation with the store's query. It runs inside a
// pipeline:
//
//	tracker.go   decides which tables the pipeline captures for stores, and when it restarts
//	follower.go  turns a changed row or DDL into messages, lookups and reconciliation requests
//	memory.go    remembers the old values that the WAL lacks
//	queue.go     holds the pending lookups and reconciliation requests
//	worker.go    runs the queued jobs
//	sender.go    publishes the results of several lookups together
//	repeat.go    recognizes the rows that keep changing
//	budget.go    decides when their lookups must wait
//	deferred.go  holds and merges those lookups
//	large.go     decides which deferred rows need a large lookup, and when it starts
//	run.go       runs a large lookup, and saves how far it has got
//	flow.go      paces its messages
//	tenants.go   gives each tenant's table the dependencies of a store with tenants
//	tables.go    reports whether a table's changes map to documents, for check and status
//
// Each message is addressed to a single generation, and never causes further lookups, so
// dependencies may form cycles. The queue is in memory: the pipeline's checkpoint waits until the
// queue is drained, or its rows are deferred in Raft.
//
// A lookup that finds too many documents for the queue is deferred. One that fails, or cannot start
// in time, becomes a reconciliation request in Raft. So no dependency stops a pipeline.
package dependency
