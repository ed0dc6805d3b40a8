// Package mysql is the change data capture source for MySQL and MariaDB. It reads the binlog, as a
// replica does, and writes nothing to the server.
//
// # From the binlog to a batch
//
// The server appends each transaction to its binlog when it commits: a GTID event that names the
// transaction, for each statement a table map and the changed rows, and a commit event. DDL is
// logged as SQL text. The server remembers nothing about its readers, so only our checkpoint says
// how far we have read.
//
//  1. Open finds a server whose binlog continues the checkpoint, and requests it (open.go).
//  2. The events arrive in a queue of bounded size. The stream drains it into a batch (stream.go).
//  3. The decoder dispatches each event (decoder.go). A table map says how to read the rows that
//     follow (tables.go), and each row becomes a change. Rows are read as they arrive, so memory
//     does not grow with the size of a transaction.
//  4. A statement may begin or roll back a transaction (decoder_query.go, decoder_transaction.go),
//     or create, alter, rename or drop a table (decoder_ddl.go).
//  5. A commit moves the cursor (cursor.go), whose position the batch gets. A position is always
//     the end of a transaction. GTIDs are valid on every server of a replication topology; a file
//     and an offset only on the server that they name.
//
// # Where a table's definition comes from
//
// Package history is the one answer to what a table looks like at the stream's position, for the
// decoder, the migrations and the cascades. It takes the table map if that names the columns. By
// default it does not, and the answer is the definition in Raft, with the statements since applied
// to it. The catalog comes last, because it may already show a later ALTER TABLE: it supplies a
// first definition, and what a statement leaves open. Each prediction is checked against the next
// table map and the next reading of the catalog. A difference is a gap unless it is harmless, and
// so is a statement which shows that the catalog was too new.
//
// # What can go wrong
//
// A crash before the checkpoint is stored repeats changes, but loses none. What cannot be read is
// recorded as a gap: a range of missed changes, which a backfill repairs. If no backfill is
// allowed, an unreadable event ends the stream instead.
//
//   - The server purges its binlog by age or size, whether or not we have read it (repair.go).
//   - The server goes silent, or stops being the primary, and its binlog never grows (monitor.go).
//   - The server sends a transaction before a replica has it. A failover would lose it, so the
//     checkpoint waits (semisync.go).
//   - DDL changes values, keys or rows without logging them (decoder_migration.go).
//   - MariaDB logs when a statement began, not when it committed (binlog.CommitTimes).
//   - A session logs a statement instead of its rows (decoder_statement.go).
//   - An XA transaction logs its rows long before it commits or rolls back (decoder_xa.go).
//   - Another table takes a table's name. Its rows may be different, unless the binlog has shown an
//     online schema change (package shadow).
//   - A foreign key changes rows that the binlog lacks (cascades.go, package cascade).
//   - A table cannot be published, for example for lack of a key. It is skipped, and the other
//     tables continue (package capture).
//
// # Reading order
//
// Read the files in the order above, after mysql.go, which puts a Source together from these
// packages. Each imports only those before it:
//
//   - events, ddl, rows: the formats of events, statements and values
//   - shadow: online schema changes
//   - binlog: positions and commit times
//   - server: connections, roles and errors
//   - dump: the connection that carries the binlog
//   - catalog: the tables as they are now
//   - migration: what DDL does to a table's definition and consumers
//   - history: the tables as they are at the stream's position
//   - backfill: the existing rows of tables
//   - query: the queries of stores
//   - capture: which tables are captured, and their gaps
//   - cascade: the changes that foreign keys make
//   - resume: on which server, and where, reading can resume
//   - check: kafkasync check
package mysql
