package sourcetest

import "github.com/kafkasync/kafkasync/source"

// DDL is a migration, and what a source records for it. The simulation's catalog records the same,
// and an end-to-end test holds the real sources to it.
type DDL struct {
	// Table is the captured table that the migration affects. The statements assume the tables
	// "rewritten", "dropped", "uncaptured", "former", "swapped" and "uncaptured_copy", and
	// "partitioned" with a partition "old".
	Table           string
	Postgres, MySQL string

	Gap   source.GapKind // of the table's one gap, unless Drops is set
	Drops bool           // the table awaits a truncate, and has no gap

	// GapOnPostgres is set if that source records another kind. The simulation records Gap.
	GapOnPostgres source.GapKind
}

// AddTable brings a table with rows under a rule.
func AddTable() DDL {
	const sql = "ALTER TABLE uncaptured RENAME TO added"
	return DDL{Table: "added", Postgres: sql, MySQL: sql, Gap: source.GapMissed}
}

// RenameTable gives a table another name that has a rule. The old one awaits no truncate.
func RenameTable() DDL {
	const sql = "ALTER TABLE former RENAME TO renamed"
	return DDL{Table: "renamed", Postgres: sql, MySQL: sql, Gap: source.GapMissed}
}

// SwapTable replaces a table by a copy that had no rule.
func SwapTable() DDL {
	return DDL{
		Table:    "swapped",
		Postgres: "BEGIN; ALTER TABLE swapped RENAME TO uncaptured_old; ALTER TABLE uncaptured_copy RENAME TO swapped; COMMIT",
		MySQL:    "RENAME TABLE swapped TO uncaptured_old, uncaptured_copy TO swapped",
		Gap:      source.GapMissed,

		GapOnPostgres: source.GapRecreated, // it never sees the copy's rename
	}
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
