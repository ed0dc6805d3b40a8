// Package dependency keeps a store's documents up to date when a table that the store's query joins
// changes. For each changed row it finds the affected documents, with a query if necessary (a
// "lookup"), and publishes a message for each. It runs inside a pipeline.
//
// # From a changed row to its documents
//
// Take a store of products whose query joins their brands, and a brand that is renamed.
//
//  1. Before the pipeline starts, the tracker has it capture the brands (capture.go). The tracker
//     then lists, for each table, the generations that depend on that table (tracked.go).
//  2. The update arrives (follower.go). It is skipped unless it changes a column that the query
//     reads (row.go). memory.go supplies the old values that the WAL lacks.
//  3. A row that contains the key of its document becomes a message at once. A brand does not, so
//     its key joins a job (job.go) in the queue (queue.go).
//  4. A worker takes the job (queue_take.go), and makes sure that the commit is visible
//     (worker.go). It queries the brand's products, and builds a message for each (lookup.go).
//  5. The sender publishes the results of several lookups together, and finishes their jobs
//     (sender.go). The queue is in memory, so only then may the checkpoint pass the update.
//
// Each message is addressed to a single generation, and never causes further lookups, so
// dependencies may form cycles.
//
// # Rows that wait
//
// A row can leave the queue before its lookup, as a deferred row (deferred.go). The checkpoint
// passes its change once Raft has the row (deferred_save.go), and a worker looks it up later
// (deferred_serve.go). That happens while the store is paused, and in two more cases:
//
//   - The brand keeps changing (repeat.go), and its lookups have used up their share of the
//     database's time (budget.go).
//   - The brand has too many products for the queue (large.go). A run publishes them in pages, and
//     saves how far it has got (run.go). flow.go paces its messages.
//
// # What can go wrong
//
// If the documents cannot be found, the tracker stores in Raft a request for a pass: a full
// comparison of the generation with the store's query. So no dependency stops a pipeline.
//
//   - The lookup fails, or cannot start in time (worker.go).
//   - The table is truncated or altered, or the query allows no lookup (follower.go).
//   - The pipeline has missed changes of the table (missed.go).
//
// # Reading order
//
// Read the files in the order above, after tracker.go, which starts the workers. tenants.go gives
// each tenant's table the dependencies of a store with tenants. tables.go, usage.go and oldest.go
// report to check and status.
package dependency
