// Package source defines the interface between a database's WAL or binlog and the rest of the
// program: batches of changes, and positions at which reading can resume.
//
// Once a Batch with a Pos, and all batches before it, are durable elsewhere, the database
// may discard its WAL or binlog up to that Pos. Positions are opaque: only the source that
// created them can parse or compare them. The suite in source/sourcetest defines how a
// Source must behave.
//
// # From a change to a document
//
//  1. A Source opens a Stream at a Position (source.go). It keeps its captured tables and their
//     gaps in a PipelineState (memory.go), and first proves that the server still continues what
//     was published (continuity.go, retention.go).
//  2. A Selector says which tables and columns are captured (selector.go, columns.go, name.go).
//  3. The Stream fills a Batch with changes (batch.go). Values have the same types and formats on
//     every database (type.go, format.go), and commit times follow the local clock (clock.go).
//  4. For a store, a Finder turns a changed row into the keys of the affected documents (trace.go).
//  5. Once the change is visible (visible.go), a Loader runs the store's query for these keys
//     (document.go). Its load on the database is limited and measured (pool.go, timer.go).
//
// # Reading order
//
// Read the files in the order above, and then:
//
//   - rows.go, horizon.go: the existing and the recently written rows of tables, for backfills
//   - bookmark.go: how to tell that a pipeline has caught up
//   - server.go: maintenance operations on the server
package source
