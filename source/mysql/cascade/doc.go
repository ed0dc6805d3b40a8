// Package cascade finds the rows that foreign keys change with CASCADE or SET NULL. MariaDB leaves
// these changes out of its binlog, and so does MySQL before 9.6.
//
// InnoDB still has the children of a deleted parent, in a read view from before the delete. So a
// Follower keeps a view that trails the stream by a second or two.
//
//  1. The graph has the captured tables with cascading foreign keys, and all their ancestors
//     (load.go, table.go). Its connected components are independent of each other (graph.go).
//  2. The Follower decodes the rows of these tables (observe.go). It keeps the child rows that
//     were written since the view began in a delta (delta.go), and queues each delete or key change
//     of a parent.
//  3. It collects the candidates of the queued changes, level by level, from the view and from that
//     delta (round.go, trace.go). The server compares text keys (sql.go).
//  4. Between two transactions, once they are visible, it reads the candidates by key (confirm.go).
//     A missing row becomes a delete, and a living one an update. So a wrong candidate costs at
//     most a repeated message, and never deletes a living row.
//
// The checkpoint waits for these steps. Whatever they cannot do is a miss: the descendants get a
// gap, and their stores a pass (miss.go). If the server lacks what views need (gate.go), changes of
// parents are only detected, and the stores keep their periodic passes.
//
// # DDL
//
// Package history says which columns a row event has. Foreign keys are in no event, so they come
// from the catalog, which may be ahead of the stream. A statement that shows this in hindsight
// causes a miss (ddl.go). A component is replaced only if a statement changes its columns, keys or
// rows, and what it had queued is then missed, because a lookup would find the new tables
// (schema.go).
//
// # The two boundaries of a view
//
// The server does not tell which transactions a view sees. It sees at least those that were
// committed before it opened, and the delta must begin no later. It sees at most those that were
// in the binlog afterwards, and serves only parents beyond that point (views.go).
//
// # The cost to the server
//
// A view delays the purge of old row versions. Once it has read a table, it also holds the table's
// metadata lock. The server itself enforces the limits on both, so that they hold even if this
// process freezes (view.go).
package cascade
