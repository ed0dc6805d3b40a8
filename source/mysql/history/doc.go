// Package history answers what a table looks like at the stream's position in the binlog. The
// decoder, the migrations and the cascades all ask here.
//
// The catalog knows only the present, which is newer than a stream that lags. So Raft keeps each
// table's definition, and the statements in the binlog change it (tables.go, statements.go). After
// a crash, older revisions serve the transactions that are read again (revisions.go).
//
// Rows are described by their table map if it names the columns, else by that definition, and only
// else by the catalog (describe.go). What the catalog has supplied is a guess, until the stream has
// reached the position at which the catalog was asked (guess.go).
//
// A definition is a prediction: a statement may be misunderstood, or not logged. So the catalog is
// read after each statement, and whenever a table map suggests that a table has changed. Such a
// reading counts once the stream has reached its position without a further statement (reading.go).
// Package migration then decides whether the difference calls for a gap.
package history
