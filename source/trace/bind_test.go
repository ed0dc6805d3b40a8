package trace_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

// onEachFlavour runs a test on MySQL and on MariaDB.
func onEachFlavour(t *testing.T, test func(*testing.T, *database)) {
	t.Parallel()
	for _, kind := range []string{mysql.MySQL, mysql.MariaDB} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, newDatabase(t, kind))
		})
	}
}

// checkFindsFirst checks that the query has the document 1, and that the rows of p lead to it.
func (db *database) checkFindsFirst(t *testing.T, sql string) {
	t.Helper()
	if rows, err := db.query(sql); err != nil || len(rows) != 1 || rows[0][0] != "1" {
		t.Fatalf("%s: got the rows %v and %v, want the document 1", sql, rows, err)
	}

	tr := db.trace(t, sql)
	l := db.onlyLookup(t, tr, "p")
	keys := db.find(t, l, db.loggedValues(t, "p", l.Inputs))
	if !slices.Equal(slices.Compact(keys), []string{"1"}) {
		t.Errorf("%s: got the keys %v, want 1%s", sql, keys, describe(tr))
	}
}

func TestTrace_DependsOnEveryColumnThatQueryMayName(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY, queried int, viewed int, total int);"+
			"CREATE TABLE p (id int PRIMARY KEY, queried int, viewed int, net int, unread int, "+
			"total int GENERATED ALWAYS AS (net + ascii('''@\\\\')) STORED);"+
			"CREATE VIEW v AS SELECT id, viewed FROM (SELECT id, viewed FROM r) s")

		all := db.either("id net queried viewed", "id net queried total viewed")
		for sql, want := range map[string]string{
			"SELECT r.id, r.queried, r.total FROM r JOIN v USING (id) JOIN p ON p.id = r.id": "id viewed",
			// The alias x also stands for something that is not a table.
			"SELECT x.id, x.queried, x.total FROM r x JOIN v USING (id) JOIN p ON p.id = x.id " +
				"WHERE EXISTS (SELECT 1 FROM (SELECT 1 AS n) x)": all,
			"SELECT r.id, w.queried, w.total FROM r JOIN v USING (id) JOIN p ON p.id = r.id JOIN (SELECT * " +
				"FROM r) w ON w.id = r.id": all,
		} {
			tr := db.trace(t, sql)
			d := db.dependency(tr, "p")
			if got := strings.Join(d.Reads.Columns, " "); got != "id" || len(tr.Volatile) > 0 {
				t.Errorf("%s: got the bound columns %q, want id%s", sql, got, describe(tr))
			}
			if got := strings.Join(d.WatchedColumns(db.onlyLookup(t, tr, "p").Reads).Columns, " "); got != want {
				t.Errorf("%s: got the watched columns %q, want %q", sql, got, want)
			}
		}
	})
}

func TestLookup_PreservesNonASCIILiteralsInMySQLView(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY, x int);INSERT INTO r VALUES (1, 7);"+
			"CREATE TABLE p (id int PRIMARY KEY, sign varchar(9) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin, "+
			"city varbinary(9));INSERT INTO p VALUES (7, '👍', 'Köln')")
		const view = "CREATE OR REPLACE VIEW `a VIEW ``b`` AS c` (n) AS SELECT r.id FROM r JOIN p ON p.id = r.x AND "
		const sql = "SELECT n AS id FROM `a VIEW ``b`` AS c`"
		for _, term := range []string{"city = _binary 'Köln'", "sign = '👍' WITH CHECK OPTION"} {
			db.run(t, view+term)
			db.checkFindsFirst(t, sql)
		}

		before := db.trace(t, sql).Fingerprint
		db.run(t, view+"sign = '👎'")
		if db.trace(t, sql).Fingerprint == before {
			t.Error("got the same fingerprint for another emoji, want a new one")
		}
	})
}

func TestAffectedDocuments_AreFoundWhenMySQLTreatsZeroDateAsNull(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY, x int);INSERT INTO r VALUES (1, 7);"+
			"CREATE TABLE p (id int PRIMARY KEY, day date NOT NULL, at datetime NOT NULL);"+
			"INSERT INTO p VALUES (7, '0000-00-00', '0000-00-00')")
		for _, term := range []string{"day IS NULL", "isnull(at)", "(p.at) IS NULL"} {
			db.checkFindsFirst(t, "SELECT r.id FROM r JOIN p ON p.id = r.x WHERE "+term)
		}
	})
}

func TestAffectedDocuments_NaturalJoinIgnoresInvisibleColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachFlavour(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY, x int, note int);INSERT INTO r VALUES (1, 7, 1);"+
			"CREATE TABLE p (x int PRIMARY KEY, note int INVISIBLE);INSERT INTO p (x, note) VALUES (7, 2)")
		db.checkFindsFirst(t, "SELECT id FROM r NATURAL JOIN p")
		db.checkFindsFirst(t, "SELECT id FROM p NATURAL JOIN r")
	})
}

func TestLookup_FindsDocumentJoinedThroughJSONArrayOfIDs(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE r (id int PRIMARY KEY);INSERT INTO r VALUES (1), (2);"+
			"CREATE TABLE p (id int PRIMARY KEY, ids json);"+
			"INSERT INTO p VALUES (5, '[8]'), (6, NULL), (7, '[9, 1]')")
		db.checkFindsFirst(t, "SELECT id FROM r WHERE 0 < (SELECT count(*) FROM p, "+db.either(
			"json_array_elements_text(p.ids) j (n) WHERE j.n::int = r.id)",
			"JSON_TABLE(p.ids, '$[*]' COLUMNS (n int PATH '$')) j WHERE j.n = r.id)"))
	})
}

func TestLookup_TellsTablesApartBySchema(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		archive := db.schema + "_old"
		db.script(t, "CREATE SCHEMA "+archive+";CREATE TABLE "+archive+".r (id int PRIMARY KEY, x int, y int);"+
			"CREATE TABLE r (id int PRIMARY KEY, x int, y int);INSERT INTO r VALUES (1, 7, 1), (2, 8, 1)")
		defer db.run(t, "DROP SCHEMA "+archive+db.either(" CASCADE", ""))

		tr := db.trace(t, "SELECT id, (SELECT count(*) FROM "+archive+".r WHERE "+
			archive+".r.y = "+db.table("r.x")+") AS n FROM r")

		at := slices.IndexFunc(tr.Tables, func(d source.Dependency) bool { return d.Table == archive+".r" })
		if at < 0 || len(tr.Tables[at].Lookups) != 1 {
			t.Fatalf("got the trace below, want one lookup for the inner table%s", describe(tr))
		}
		if keys := db.find(t, &tr.Tables[at].Lookups[0], numbers(7, 7)); !slices.Equal(keys, []string{"1"}) {
			t.Errorf("got the keys %v, want 1%s", keys, describe(tr))
		}
	})
}

func TestTrace_QueryDependsOnAllColumnsIfPartitionRedefinesGeneratedColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.script(t, shopTables+";CREATE TABLE sums (id int, net int, tax int, "+
		"total int GENERATED ALWAYS AS (net) STORED) "+
		"PARTITION BY LIST (id);CREATE TABLE same PARTITION OF sums FOR VALUES IN (1)")

	const selected = "SELECT r.id, total FROM r JOIN sums s ON s.id = r.x"
	if l := db.onlyLookup(t, db.trace(t, selected), "sums"); l.Reads.All {
		t.Errorf("with one expression: got %+v, want only its inputs", l.Reads)
	}

	db.run(t, "CREATE TABLE other (id int, net int, tax int, total int GENERATED ALWAYS AS (net + tax) STORED)")
	if _, err := db.query("ALTER TABLE sums ATTACH PARTITION other DEFAULT"); err != nil {
		// Postgres 14 and 15 refuse this partition, so it gets its expression through the catalog.
		db.script(t, "CREATE TABLE rest PARTITION OF sums DEFAULT;UPDATE pg_attrdef SET adbin = "+
			"(SELECT adbin FROM pg_attrdef WHERE adrelid = 'other'::regclass) WHERE adrelid = 'rest'::regclass")
	}

	if l := db.onlyLookup(t, db.trace(t, selected), "sums"); !l.Reads.All {
		t.Errorf("with two expressions: got %+v, want all columns", l.Reads)
	}

	if tr := db.trace(t, "SELECT r.id FROM r JOIN sums s ON s.total = r.x"); untraced(tr) != "sums" {
		t.Errorf("a join on the column: got the untraced tables %q, want sums%s", untraced(tr), describe(tr))
	}
}

func TestAnalyze_GivesUpOnQueryThatReadsSystemColumn(t *testing.T) {
	t.Parallel()
	const aliased = " FROM (SELECT id, x AS xmin FROM r) j"
	cases := map[string]string{
		"SELECT id, (SELECT b.xmin FROM b WHERE b.id = r.x) FROM r": "b r",
		"SELECT id, XMIN FROM r":                                    "r",
		// The system column of b hides the outer column.
		"SELECT id, (SELECT xmin FROM b WHERE b.id = j.id)" + aliased: "b r",
		"SELECT id, xmin" + aliased:                                   "",
		"SELECT id, (SELECT xmin FROM (SELECT 1 AS n) one)" + aliased: "",
	}
	for _, name := range []string{"tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"} {
		cases["SELECT id, (SELECT "+name+" FROM b WHERE b.id = r.x) FROM r"] = "b r"
	}

	for sql, want := range cases {
		tr := analyzeAny(t, sql, false)
		if got := untraced(tr); got != want || tr.Tables[0].Reads.All != (want != "") {
			t.Errorf("%s: got the untraced tables %q, want %q%s", sql, got, want, describe(tr))
		}
	}
}
