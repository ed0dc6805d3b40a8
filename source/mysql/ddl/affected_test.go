package ddl

import (
	"slices"
	"strings"
	"testing"
)

func TestAffectedTables_ListsTablesWhoseRowsOrColumnsTheDDLMayChange(t *testing.T) {
	for want, statements := range map[string][]string{
		"": {
			"CREATE INDEX i ON t (a)", "DROP INDEX i ON t", "ANALYZE TABLE t", "OPTIMIZE TABLE t",
			"ALTER TABLE t ADD INDEX i (a, b), ADD FULLTEXT (c), DROP KEY j, ALGORITHM = INPLACE, LOCK = NONE",
			"ALTER TABLE t WAIT 5 ADD KEY (a) COMMENT ', DROP a'", "ALTER TABLE t OPTIMIZE PARTITION p, q",
			"ALTER TABLE t ADD PARTITION (PARTITION p VALUES IN (1, 2), PARTITION q VALUES IN (3))",
			"/*!40000 ALTER TABLE `t` DISABLE KEYS */", "CREATE TABLE IF NOT EXISTS t (id int)",
			"TRUNCATE t", "UPDATE t SET a = 1", "GRANT SELECT ON t TO u", "CREATE TEMPORARY TABLE t (id int)",
		},
		"t": {
			"ALTER TABLE t DROP name, RENAME COLUMN name_new TO name", "ALTER TABLE t ADD `index` int",
			"ALTER TABLE t ADD INDEX (a), MODIFY a tinyint", "ALTER TABLE t ALGORITHM = COPY, DROP PARTITION p",
			"ALTER TABLE t ADD UNIQUE (a)", "ALTER IGNORE TABLE t ADD INDEX (a)", "CREATE UNIQUE INDEX i ON t (a)",
			"ALTER TABLE t ADD PARTITION PARTITIONS 2", "ALTER TABLE t ENGINE = BLACKHOLE", "ALTER TABLE t NOVELTY",
			"CREATE TABLE t (id int)", "CREATE OR REPLACE TABLE t (id int)", "DROP TABLE t",
		},
		"_t_new _t_old t": {"RENAME TABLE t TO _t_old, _t_new TO t"},
		"t u":             {"ALTER TABLE u RENAME TO t", "ALTER TABLE u EXCHANGE PARTITION p WITH TABLE t", "REPAIR TABLE t, u QUICK"},
	} {
		for _, sql := range statements {
			s := Parse(sql, "shop", Dialect{})
			tables := slices.Compact(slices.Sorted(slices.Values(s.AffectedTables())))
			if got := strings.ReplaceAll(strings.Join(tables, " "), "shop.", ""); got != want {
				t.Errorf("%s: got %q, want %q", sql, got, want)
			}
		}
	}
}

func TestParse_ListsAddedColumnsOnlyIfNothingElseChanges(t *testing.T) {
	for want, clauses := range map[string][]string{
		"a": {
			"ADD a int",
			"ADD COLUMN IF NOT EXISTS `a` decimal(9, 2) NOT NULL DEFAULT 1.5 COMMENT ', DROP b' AFTER `key`",
			"NOWAIT ADD a int AS (b + 1) STORED FIRST, ADD INDEX (a), ALGORITHM = COPY",
		},
		"a b": {
			"ADD a int, ADD COLUMN b int",
			"ADD COLUMN (a enum('x', 'y'), b int), LOCK = NONE",
		},
		"": {
			"ADD a int, DROP b",
			"DROP a, ADD a int",
			"ADD (a int), MODIFY b tinyint",
			"ADD a int, RENAME TO u",
			"ADD a int, ENGINE = BLACKHOLE",
			"ADD a int PRIMARY KEY",
			"ADD a serial",
			"ADD (a int, UNIQUE (b))",
			"ADD (a int",
			"ADD t.a int",
			"ADD a int PARTITION BY HASH (id)",
			"ADD (a int) REMOVE PARTITIONING",
			"ADD a int WITH SYSTEM VERSIONING",
			"ADD SYSTEM VERSIONING",
		},
	} {
		for _, clause := range clauses {
			s := Parse("ALTER TABLE t "+clause, "shop", Dialect{})
			if got := strings.Join(s.Added, " "); got != want || s.Harmless {
				t.Errorf("%s: got the columns %q and harmless: %t, want %q and false", clause, got, s.Harmless, want)
			}

			if got := Parse("ALTER IGNORE TABLE t "+clause, "shop", Dialect{}).Added; got != nil {
				t.Errorf("%s: got the columns %q with IGNORE, want none", clause, got)
			}
		}
	}
}
