package sourcetest

import "github.com/kafkasync/kafkasync/source"

// DDL is a migration, and what a source records for it. The simulation's catalog records the same,
// and an end-to-end test holds the real sources to it.
type DDL struct {
	// Table is the captured table that the migration affects. The statements assume the tables
	// "rewritten", "dropped" and "uncaptured", and "partitioned" with a partition "old".
	Table           string
	Postgres, MySQL string

	Gap   source.GapKind // of the table's one gap, unless Drops is set
	Drops bool           // the table awaits a truncate, and has no gap
}

// AddTable brings a table with rows under a rule.
func AddTable() DDL {
	const sql = "ALTER TABLE uncaptured RENAME TO added"
	return DDL{Table: "added", Postgres: sql, MySQL: sql, Gap: source.GapMissed}
}

// RewriteColumn changes the values of a column in all rows.
func RewriteColumn() DDL {
	return DDL{
		Table:    "rewritten",
		Postgres: "ALTER TABLE rewritten ALTER price TYPE int",
		MySQL:    "ALTER TABLE rewritten MODIFY price int",
		Gap:      source.GapColumns,
	}
}

// RemovePartition removes some rows of a table.
func RemovePartition() DDL {
	return DDL{
		Table:    "partitioned",
		Postgres: "ALTER TABLE partitioned DETACH PARTITION old",
		MySQL:    "ALTER TABLE partitioned DROP PARTITION old",
		Gap:      source.GapPartition,
	}
}

// DropTable drops a table.
func DropTable() DDL {
	const sql = "DROP TABLE dropped"
	return DDL{Table: "dropped", Postgres: sql, MySQL: sql, Drops: true}
}
