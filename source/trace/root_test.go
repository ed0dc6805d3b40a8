package trace_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestAnalyze_WarnsIfUnionOrFullJoinAddsKeysFromOtherTables(t *testing.T) {
	t.Parallel()
	const both = "(SELECT id FROM r UNION ALL SELECT id FROM a)"
	for sql, want := range map[string]bool{
		both:                           true,
		"SELECT * FROM " + both + " u": true,
		"SELECT id * 2 AS id FROM r UNION SELECT id * 2 + 1 FROM a":         true,
		"SELECT id FROM r UNION SELECT x FROM r":                            true,
		"SELECT id FROM r FULL JOIN a USING (id)":                           true,
		"SELECT coalesce(r.id, a.id) AS id FROM r FULL JOIN a ON a.x = r.x": true,

		"SELECT x AS id FROM a":                                         false,
		"SELECT r.id FROM r FULL JOIN a ON a.x = r.x":                   false,
		"SELECT u.id FROM " + both + " u JOIN r ON r.id = u.id":         false,
		"SELECT r.id FROM r LEFT JOIN " + both + " u ON u.id = r.x":     false,
		"SELECT id FROM r EXCEPT SELECT id FROM a":                      false,
		"SELECT id FROM r UNION SELECT a.x FROM a JOIN r ON r.id = a.x": false,

		"WITH RECURSIVE t AS (SELECT id, x FROM r UNION SELECT t.id, a.x FROM t JOIN a ON a.id = t.x) " +
			"SELECT id FROM t": false,
	} {
		tr := analyzeAny(t, sql, false)
		got := slices.ContainsFunc(tr.Warnings, func(a source.Advice) bool { return a.Kind == source.AdviceRows })
		if got != want || len(tr.Volatile) > 0 {
			t.Errorf("%s: got the warnings %v, want one: %t%s", sql, tr.Warnings, want, describe(tr))
		}
	}
}

func TestTrace_FindsTheDocumentsOfInheritingTables(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	// Equal numerics can be spelled differently, so an ordinary lookup has to join the root table.
	db.script(t, "CREATE TABLE r (id numeric PRIMARY KEY, x int);CREATE TABLE child (PRIMARY KEY (id)) INHERITS (r);"+
		"CREATE TABLE p (id int PRIMARY KEY, name text);INSERT INTO child VALUES (5, 7)")

	tr := db.trace(t, "SELECT r.id, p.name FROM r JOIN p ON p.id = r.x")
	keys := db.find(t, db.onlyLookup(t, tr, "p"), numbers(7, 7))
	if !tr.Children || !slices.Equal(keys, []string{"5"}) {
		t.Errorf("a joined row: got the keys %v, want 5%s", keys, describe(tr))
	}

	keys = nil
	for _, l := range db.dependency(tr, "child").Lookups {
		keys = append(keys, db.find(t, &l, numbers(6, 6))...)
	}
	if !slices.Equal(keys, []string{"6"}) {
		t.Errorf("a deleted row: got the keys %v, want 6%s", keys, describe(tr))
	}

	tr = db.trace(t, "SELECT id FROM ONLY r")
	if tr.Children || len(tr.Tables) != 1 {
		t.Errorf("with ONLY: got %d tables and Children = %t, want no children%s",
			len(tr.Tables), tr.Children, describe(tr))
	}
}

func TestTrace_RejectsPartitionAsMainTableAndSuggestsItsParent(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.script(t, "CREATE TABLE r (id int PRIMARY KEY) PARTITION BY LIST (id);CREATE TABLE part PARTITION OF r DEFAULT")

	_, err := db.source.AnalyzeDependencies(t.Context(), source.Query{Table: db.table("part")})
	if err == nil {
		t.Fatal("got no error, want one for a partition")
	}

	_, fault := kafkasync.FaultOf(err)
	_, sql, found := strings.Cut(fault.Fix, "as in ")
	if !found || !strings.Contains(fault.What, "is a partition") || !strings.Contains(fault.Fix, "table to public.r;") {
		t.Fatalf("got %+v, want the partitioned table as the fix", fault)
	}

	if tr := db.trace(t, sql); len(tr.Tables) != 1 || untraced(tr) != "" || len(tr.Volatile)+len(tr.Warnings) > 0 {
		t.Errorf("after the fix: got the trace below, want only the root table%s", describe(tr))
	}
}

func TestTrace_WarnsIfQueryReadsNamesakeInsteadOfMainTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		acme := db.schema + "_acme"
		db.script(t, "CREATE SCHEMA "+acme+";CREATE TABLE "+acme+".r (id int PRIMARY KEY);"+
			"CREATE TABLE r (id int PRIMARY KEY);"+
			"CREATE TABLE prices (id int PRIMARY KEY);CREATE VIEW own AS SELECT id FROM "+acme+".r;"+
			"CREATE VIEW foreign_rows AS SELECT id FROM r")
		defer db.run(t, "DROP SCHEMA "+acme+db.either(" CASCADE", ""))

		other := db.table("r")
		unsupported := db.either(" TABLESAMPLE SYSTEM (100)", " WHERE r. id > 0")
		for sql, want := range map[string]bool{
			"SELECT id FROM r":                           db.kind == pg, // MySQL looks in the table's database
			"SELECT id FROM " + other:                    true,
			"SELECT id FROM " + db.table("foreign_rows"): true,
			"SELECT id FROM " + other + unsupported:      true,

			"": false,
			"SELECT id FROM " + acme + ".r" + unsupported:                   false,
			"SELECT id FROM " + db.table("own"):                             false,
			"SELECT id FROM " + db.table("prices"):                          false,
			"SELECT id FROM " + other + " o JOIN " + acme + ".r USING (id)": false,
		} {
			tr, err := db.source.AnalyzeDependencies(t.Context(), source.Query{Table: acme + ".r", SQL: sql})
			must(t, err)

			got := slices.ContainsFunc(tr.Warnings, func(a source.Advice) bool {
				return a.Kind == source.AdviceNamesake && strings.HasSuffix(a.What, acme+".r, but "+other)
			})
			if got != want || !want && len(tr.Warnings) > 0 {
				t.Errorf("%s: got the warnings %v, want one: %t", sql, tr.Warnings, want)
			}
		}
	})
}
