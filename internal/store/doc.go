// Package store keeps a target, such as a search index, equal to the result of a SQL query. A store
// consumes its table's topic, loads the documents of the changed rows, and writes them with
// versions, so that an older write never overwrites a newer one.
//
// A generation is one complete set of the documents, such as one index, built by the initial load
// or by a reindex. The cluster's leader keeps the state of each generation in Raft (package
// record). Each store process periodically sends its status to the leader (see report.go), gets
// that state in response, and runs background tasks for each generation (see backgroundTasks).
// Tasks do not talk to each other: a task reads the last response, and changes the state by sending
// a record.Event.
//
// This package runs the life cycle of generations, and connects their parts: package apply turns
// messages into writes, package compare finds the differences that no message announces, and both
// use package write. Package target is the contract for the system that holds the documents.
//
// A new generation is Record.Next, and goes through these stages:
//
//  1. Planned: a process checks that the target belongs to no other store, and creates the index.
//  2. Created: the leader sets the consumer group's offsets, and starts a backfill.
//  3. Backfilling: the leader waits until the backfill has published all rows.
//  4. Sent: a process sweeps the documents whose rows no longer exist. It then points the alias at
//     the new index, and the generation becomes Record.Live.
//
// Stages 3 and 4 wait for an operator if the result would have less than half of the previous
// documents. This is the delete guard.
//
// These fields of record.Generation change the normal course. record.Phase and record.Hold sum them
// up:
//
//   - Outdated: the target has lost data, or an operator has run 'store rebuild'. The field is
//     never cleared, and a reindex replaces the generation.
//   - Resending: the embedded Kafka broker has restarted, and may have lost messages. The field is
//     cleared once the index has recovered: see control/leader.
//   - MoreRejected: over 100 documents were rejected. Only 100 are listed and retried. Once those
//     succeed, a pass or a backfill loads all rows again, which clears the field.
//   - Passes: a change has no Kafka message, so the whole target must be compared with the query.
//     See package compare.
//   - Drift: a background comparison has found stale documents that no change explains. Comparisons
//     then run more often, until they have found none for an hour.
//   - Damage: spot checks have missed several documents of the Sample in the target. The leader
//     requests a pass for the missing documents, and backs off if the damage returns.
//   - Adopt: an operator has run 'store adopt', which lifts the delete guard. A
//     broker restart clears the field.
package store
