// Package store keeps a target, such as a search index, equal to the result of a SQL query. A store
// consumes its table's topic, loads the documents of the changed rows, and writes them with
// versions, so that an older write never overwrites a newer one.
//
// A generation is one complete set of the documents, such as one index, built by the initial load
// or by a reindex. The cluster's leader keeps the state of each generation in Raft (package
// record). Each store process periodically sends its status to the leader (see idle.go), gets that
// state in response, and runs background tasks for each generation (see backgroundTasks). Tasks do
// not talk to each other: a task reads the last response, and changes the state by sending a
// record.Event.
//
// A new generation is Record.Next, and goes through these stages:
//
//  1. Planned: a process checks that the target belongs to no other store, and creates the index.
//  2. Created: the leader sets the consumer group's offsets, and starts a backfill.
//  3. Backfilling: the leader waits until the backfill has published all rows.
//  4. Sent: a process deletes the documents that have no row, and records that by raising Swept to
//     Sweep. It then moves the alias, and the generation becomes Record.Served.
//
// Stages 3 and 4 wait for an operator if the result would have less than half of the previous
// documents. This safety limit on mass deletes is called the delete guard.
//
// These fields of record.Generation change the normal course:
//
//   - Outdated is set by data loss or by 'store rebuild', and never cleared. A reindex replaces the
//     generation.
//   - Resending is set when the embedded broker restarts, and may have lost messages. The leader or
//     the purge after a backfill clears it: see leader/restart.go.
//   - MoreRefused is set if over 100 documents were rejected. Only 100 are listed and retried. Once
//     those succeed, a backfill resends all rows, which clears the field.
//   - Passes requests a full comparison of the target with the query, after a change that has no
//     Kafka message: see pass.go.
//   - Drift is set if a background comparison finds stale documents that no change explains.
//     Comparisons then run more often, until they have found none for an hour.
//   - Adopt is set by 'store adopt', and lifts the delete guard. A broker restart clears it.
package store
