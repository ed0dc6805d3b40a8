// Package postgres is the change data capture source for Postgres. It reads the WAL through logical
// replication, with the pgoutput plugin and protocol version 2.
//
// # From the WAL to a batch
//
// Postgres writes each change to its write-ahead log, the WAL. Two objects on the server turn that
// log into a feed. The publication says which tables to send. The replication slot remembers how
// far we have read, and makes the server retain all later WAL.
//
//  1. The first start creates the publication, and then the slot (first_start.go).
//  2. Open checks that the slot still has everything after the checkpoint, and asks the server to
//     send from there (open.go). plugin.go chooses the format.
//  3. The server sends transactions in commit order. One goroutine reads their messages (wire.go),
//     has package pgoutput decode them (stream_decode.go), and fills a batch (stream.go). A large
//     transaction arrives while it is still running, and is spooled until it commits.
//  4. A batch that reaches the end of a transaction gets that end as its position. A position is
//     never inside a transaction, because reading could not resume there.
//  5. Once Kafka has the batch and the checkpoint is stored, Confirm reports the position to the
//     server (stream_feedback.go). Only then may the server remove that WAL.
//
// # What can go wrong
//
// A crash between steps 4 and 5 repeats changes, but loses none. Everything else either waits, or
// records a gap: a range of missed changes, which a backfill repairs.
//
//   - The captured tables are idle while others are written. The slot stands still and the disk
//     fills, so the monitor writes heartbeats (monitor.go).
//   - The server vanishes without closing the connection. Silence alone proves nothing, because a
//     server that decodes a huge transaction is silent too (watchdog.go).
//   - The server takes our feedback for that of a synchronous standby, and acknowledges commits
//     that no standby has. A gate holds the feedback back (confirm.go).
//   - A standby is promoted, and lacks changes that were already published (failover.go).
//   - The slot is dropped or invalidated, and its WAL is gone (recover.go).
//   - A table joins the publication late, or the server keeps sending a table's old name (package
//     capture).
//   - DDL changes rows without logging them (package migration).
//
// The source never creates, alters or writes a table, and never drops a usable slot. It publishes
// no table whose UPDATE and DELETE would then fail for the application.
//
// # Reading order
//
// Read the files in the order above, after postgres.go, which puts a Source together from these
// packages. Each imports only those before it:
//
//   - server: connections, positions and errors
//   - catalog: the definitions of tables
//   - slot: the replication slot, and whether reading can resume from it
//   - backfill: the existing rows of tables
//   - query: the queries of stores
//   - migration: what DDL does to the rows of captured tables
//   - capture: which tables are captured, and the publication
//   - check: kafkasync check
package postgres
