package ddl

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

func typeOf(sql string) *ColumnType { return new(ParseColumnType(sql)) }

func TestParse_DescribesChangesOfColumnsAndKeys(t *testing.T) {
	for clauses, want := range map[string]TableChange{
		"ADD a int":                         {Columns: []ColumnChange{{New: "a", Type: typeOf("int")}}},
		"ADD period int, DROP vector":       {Columns: []ColumnChange{{New: "period", Type: typeOf("int")}, {Old: "vector"}}},
		"ADD COLUMN IF NOT EXISTS a bool":   {Columns: []ColumnChange{{New: "a", Type: typeOf("tinyint"), Optional: true}}},
		"ADD a int DEFAULT first AFTER b":   {Columns: []ColumnChange{{New: "a", Type: typeOf("int"), After: "b"}}},
		"DROP COLUMN IF EXISTS a CASCADE":   {Columns: []ColumnChange{{Old: "a", Optional: true}}},
		"RENAME COLUMN a TO `first`":        {Columns: []ColumnChange{{Old: "a", New: "first"}}},
		"CHANGE t.a b integer FIRST":        {Columns: []ColumnChange{{Old: "a", New: "b", Type: typeOf("int"), First: true}}},
		"MODIFY a int PARTITION BY KEY (a)": {Columns: []ColumnChange{{Old: "a", New: "a", Type: typeOf("int")}}},
		"ADD a int UNIQUE KEY":              {Columns: []ColumnChange{{New: "a", Type: typeOf("int")}}, UniqueKeys: [][]string{{"a"}}},
		"ADD a int KEY":                     {Columns: []ColumnChange{{New: "a", Type: typeOf("int")}}, PrimaryKey: []string{"a"}},
		"ADD (a int, UNIQUE k (a, (b + 1)))": {
			Columns: []ColumnChange{{New: "a", Type: typeOf("int")}}, UniqueKeys: [][]string{{"a", ""}},
		},

		"DROP PRIMARY KEY, ADD CONSTRAINT c PRIMARY KEY USING BTREE (a(10) DESC, b)": {
			PrimaryKey: []string{"a", "b"}, DropsIndex: true,
		},
		"CONVERT TO CHARACTER SET utf8 COLLATE utf8_bin": {Charset: "utf8mb3"},
		"DEFAULT CHARSET = latin1":                       {SetsDefaultCharset: true},

		"ADD a int COLUMN_FORMAT DEFAULT FIRST": {Columns: []ColumnChange{{New: "a", Type: typeOf("int"), First: true}}},
		"ADD a enum('x ', ' y')":                {Columns: []ColumnChange{{New: "a", Type: typeOf("enum('x', ' y')")}}},
		"ADD a enum('x', 0x41)":                 {Columns: []ColumnChange{{New: "a", Type: typeOf("enum")}}},
		"ADD a set(x'41')":                      {Columns: []ColumnChange{{New: "a", Type: typeOf("set")}}},
	} {
		want.Table = "shop.t"

		s := Parse("ALTER TABLE t "+clauses, "shop", Dialect{})
		if s.Change == nil || !reflect.DeepEqual(*s.Change, want) || s.Discard != nil {
			t.Errorf("%s: got %+v and discarded rows of %q, want %+v", clauses, s.Change, s.Discard, want)
		}
	}
}

func TestParse_DiscardsRowsUnlessEveryClauseIsKnown(t *testing.T) {
	for discards, all := range map[bool][]string{
		false: {
			"",
			"FORCE",
			"WAIT 5 ALGORITHM INSTANT, LOCK = DEFAULT",
			"ENGINE = 'InnoDB' ROW_FORMAT=DYNAMIC AUTO_INCREMENT 7 COMMENT 'ENGINE=BLACKHOLE'",
			"DEFAULT CHARACTER SET = utf8mb4 DEFAULT COLLATE utf8mb4_bin", "`PAGE_COMPRESSED`='ON'", "ORDER BY a DESC, b",
			"ALTER COLUMN a SET DEFAULT (1, 2), ALTER a DROP DEFAULT, ALTER INDEX i INVISIBLE", "RENAME KEY a TO b",
			"ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES u (id) ON DELETE SET NULL, DROP FOREIGN KEY g, DROP CHECK c",
			"ADD FULLTEXT INDEX i (a) WITH PARSER ngram", "ADD VECTOR INDEX (a)", "ADD SYSTEM VERSIONING", "DROP PERIOD FOR p",
			"ADD INDEX (a) PARTITION BY LIST (a) (PARTITION p VALUES IN (1))",
			"ADD a int REMOVE PARTITIONING",
			"COALESCE PARTITION 2",
			"REORGANIZE PARTITION p, q INTO (PARTITION r VALUES LESS THAN MAXVALUE)",
			"ADD PARTITION (PARTITION p VALUES IN (1))",
		},
		true: {
			"NOVELTY", "ADD INDEX (a), NOVELTY = 1", "COMMENT 'a' NOVELTY",
			"ENGINE = BLACKHOLE", "UNION = (a, b)", "MODIFY a", "ADD (a int", ")",
			"REORGANIZE PARTITION p INTO (PARTITION p VALUES IN (1))",
			"REPAIR PARTITION p",
			"ALGORITHM = COPY, TRUNCATE PARTITION ALL",
		},
	} {
		for _, clauses := range all {
			got := Parse("ALTER TABLE t "+clauses, "shop", Dialect{}).Discard
			if slices.Equal(got, []string{"shop.t"}) != discards {
				t.Errorf("%s: got discarded rows of %q, want them for the table: %t", clauses, got, discards)
			}
		}
	}
}

func TestParse_TakesModeOfStatementForLenient(t *testing.T) {
	for prefix, want := range map[string]bool{
		"": false,
		"SET STATEMENT lock_wait_timeout = 1 FOR ": false,
		"SET STATEMENT sql_mode = '' FOR ":         true,
	} {
		if got := Parse(prefix+"ALTER TABLE t MODIFY a int", "shop", Dialect{MariaDB: true}).Change.Lenient; got != want {
			t.Errorf("%q: got lenient: %t, want %t", prefix, got, want)
		}
	}
}

func TestParseColumnType_KeepsWhatLimitsValues(t *testing.T) {
	for sql, want := range map[string]string{
		"INTEGER(11) UNSIGNED AUTO_INCREMENT NOT NULL COMMENT 'zerofill'": "int(11) unsigned not null auto_increment",
		"numeric(10, 2) DEFAULT -1.5 NULL":                                "decimal(10,2)",
		"character varying(5) CHARSET `UTF8` COLLATE utf8_bin":            "varchar(5) charset utf8mb3 collate utf8mb3_bin",
		"enum('a', 'it''s', '') DEFAULT 'a' CHECK (x IS NOT NULL)":        "enum(a,'it''s','')",
		"int GENERATED ALWAYS AS (`a` + 1) STORED":                        "int as ('a + 1')",
		"timestamp(6) GENERATED ALWAYS AS ROW END":                        "timestamp(6) as ('ROW END')",
		"float(25)": "double",
		"BIT":       "bit(1)",
		"year(4)":   "year",
		"serial":    "bigint unsigned not null auto_increment",
	} {
		if got := ParseColumnType(sql).String(); got != want {
			t.Errorf("%s: got %s, want %s", sql, got, want)
		}
	}
}

func TestColumnType_SurvivesItsText(t *testing.T) {
	a := generator{Rand: rand.New(rand.NewPCG(7, 7))}
	coin := func() bool { return a.IntN(2) == 0 }

	for range 2_000 {
		want := ColumnType{
			Name:          a.pick("enum", "int", "varchar"),
			Arguments:     []string{a.text(), a.pick("", "10", a.text())},
			Unsigned:      coin(),
			Charset:       a.pick("", "latin1"),
			Collation:     a.pick("", "latin1_bin"),
			NotNull:       coin(),
			AutoIncrement: coin(),
			Expression:    a.pick("", a.text()),
		}

		if got := ParseColumnType(want.String()); !reflect.DeepEqual(got, want) {
			t.Fatalf("%s: got %+v, want %+v", want, got, want)
		}
	}
}
