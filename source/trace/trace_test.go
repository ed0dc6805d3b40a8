package trace_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
)

const shopTables = `CREATE TABLE r (id int PRIMARY KEY, x int, at date);` +
	`CREATE TABLE p (id int PRIMARY KEY, name varchar(9), unread int)`

func (db *database) script(t *testing.T, sql string) {
	t.Helper()
	db.run(t, strings.Split(sql, ";")...)
}

// function creates or replaces a function of an integer n that is declared to depend on nothing
// else.
func (db *database) function(t *testing.T, name, result string) {
	t.Helper()
	db.run(t, "DROP FUNCTION IF EXISTS "+name, fmt.Sprintf(db.either(
		"CREATE FUNCTION %s(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$BEGIN RETURN %s; END$$",
		"CREATE FUNCTION %s(n int) RETURNS int DETERMINISTIC NO SQL RETURN %s"), name, result))
}

func TestTrace_ReportsVolatileQueries(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, shopTables)
		db.function(t, "doubled", "2 * n + extract(day FROM DATE '2026-01-02')")
		db.function(t, "counted", "(SELECT count(*) FROM p WHERE id = n)")
		db.function(t, "wrapped", "doubled(counted(n))")
		db.function(t, "dated", "n + extract(day FROM now())")
		db.run(t, "CREATE VIEW recent AS SELECT id FROM r WHERE at > current_date")

		cases := map[string]string{
			"doubled(x)": "", "lower('curdate()')": "", "wrapped(x)": "wrapped()", "dated(x)": "dated()",
			"now()":                        "now()",
			"(SELECT max(id) FROM recent)": "the query uses ",
		}
		if db.kind == pg {
			db.script(t, "CREATE MATERIALIZED VIEW m AS SELECT * FROM p;CREATE UNLOGGED TABLE u (id int);"+
				"CREATE OPERATOR !! (FUNCTION = counted, RIGHTARG = int)")
			cases["age(at)"] = "age()"
			cases["age(at, at)"] = ""
			cases["'today'::date"] = "'today'"
			cases["random()"] = "random()"
			cases["!! x"] = "!!"
			cases["(SELECT name FROM m WHERE m.id = x)"] = "a materialized view"
			cases["(SELECT 1 FROM u WHERE u.id = x)"] = "an unlogged table"
			cases["'[now,)'::tstzrange"] = "'[now,)'"
			cases["'Buy now'::text"] = ""
			cases["(SELECT count(*) FROM p TABLESAMPLE SYSTEM (1))"] = "cannot analyze"
		} else {
			cases["unix_timestamp()"] = "unix_timestamp()"
			cases["unix_timestamp(at)"] = ""
			cases["@v"] = "a variable"
			cases["x /*! + 1 */"] = "cannot analyze"
			cases["r. x"] = "cannot analyze"
			cases["r .x"] = "cannot analyze"
		}
		maps.Copy(cases, db.hiddenCalls(t))

		for field, want := range cases {
			tr := db.trace(t, "SELECT id, "+field+" AS f FROM r")
			if got := strings.Join(tr.Volatile, "; "); !strings.Contains(got, want) || want == "" && got != "" {
				t.Errorf("%s: got the reasons %q, want %q", field, got, want)
			}
			harmless := slices.Contains([]string{"", "now()", "age()", "unix_timestamp()", "the query uses "}, want)
			if got := tr.IsVolatileOnlyByClockOrCascade(); got != harmless {
				t.Errorf("%s: got %t for the reasons %q, want %t for being volatile only by the clock", field, got, tr.Volatile, harmless)
			}
			if want == "cannot analyze" && untraced(tr) != db.either("p r", "r") {
				t.Errorf("%s: got the untraced tables %q, want all", field, untraced(tr))
			}
		}
	})
}

// hiddenCalls returns fields that read a table or the clock without a plain function call, and
// similar fields that do not.
func (db *database) hiddenCalls(t *testing.T) map[string]string {
	if db.kind == mysql.MariaDB {
		db.script(t, "ALTER TABLE r ADD due bool AS (at < now()) VIRTUAL, ADD late bool AS (NOT due) VIRTUAL")
		return map[string]string{"due": "the generated column due", "late": "the generated column due"}
	} else if db.kind != pg {
		return nil
	}

	db.script(t, "CREATE EXTENSION tablefunc;CREATE EXTENSION unaccent;CREATE EXTENSION pg_trgm;"+
		"CREATE FUNCTION stock(r) RETURNS int LANGUAGE sql AS 'SELECT counted($1.x)';"+
		"CREATE FUNCTION at(r) RETURNS int LANGUAGE sql AS 'SELECT counted($1.x)';"+
		"CREATE FUNCTION of_row(one r) RETURNS int LANGUAGE sql AS 'SELECT one.stock'")
	db.function(t, "operates", "!! n")
	db.function(t, "qualifies", "OPERATOR(public.!!) n")
	return map[string]string{
		"(SELECT a FROM crosstab('SELECT id, 1, name FROM p') c (id int, a varchar))": "crosstab()",

		"unaccent(x::text) % 'a'": "", "OPERATOR(public.!!) x": "!!", "x OPERATOR(pg_catalog.*) 2": "",
		"(r).stock": "stock()", "(r).at": "", "of_row(r)": "of_row()",
		"operates(x)": "operates()", "qualifies(x)": "qualifies()",
	}
}

func TestQueryFingerprint_ChangesOnlyAfterDDLThatCanChangeTheQueryResult(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, shopTables)
		db.script(t, db.either("CREATE TYPE grade AS ENUM ('new');ALTER TABLE p ADD grade grade",
			"ALTER TABLE p ADD grade enum('new')"))
		db.function(t, "helper", "n + 1")
		db.function(t, "called", "helper(n)")
		db.run(t, "CREATE VIEW v AS SELECT id, grade FROM p")

		const sql = "SELECT r.*, called(r.x) AS f, v.grade FROM r JOIN v ON v.id = r.x"
		last := db.trace(t, sql).Fingerprint
		after := func(what string, changes bool) {
			t.Helper()
			now := db.trace(t, sql).Fingerprint
			if (now != last) != changes {
				t.Errorf("%s: got the fingerprint %s after %s, want a change: %t", what, now, last, changes)
			}
			last = now
		}

		db.script(t, "ALTER TABLE p ADD other int;CREATE INDEX r_x ON r (x);INSERT INTO r (id) VALUES (1)")
		after("an unread column, an index and a row", false)

		db.function(t, "helper", "n + 2")
		after("a function that another one calls", true)

		for _, ddl := range []string{
			"CREATE OR REPLACE VIEW v AS SELECT id, grade FROM p WHERE id > 1",
			db.either("ALTER TYPE grade RENAME VALUE 'new' TO 'mint'", "ALTER TABLE p MODIFY grade enum('mint')"),
			"ALTER TABLE r ADD y int",
			db.either("ALTER TABLE r ALTER at TYPE timestamp", "ALTER TABLE r MODIFY at datetime"),
		} {
			db.run(t, ddl)
			after(ddl, true)
		}
	})
}

func fixes(tr *source.Trace, kind source.AdviceKind) (all []string) {
	for _, d := range tr.Tables {
		for _, advice := range d.Advice {
			if advice.Kind == kind {
				all = append(all, advice.Fix)
			}
		}
	}
	return all
}

func TestAdvice_DisappearsAfterSuggestedIndexIsCreated(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, "CREATE TABLE p (id int PRIMARY KEY, code varchar(9) UNIQUE);"+
			"CREATE TABLE r (id int PRIMARY KEY, code text, tags "+db.either("int[]", "int")+");"+
			"CREATE TABLE games (id int PRIMARY KEY, home int, away int);"+
			"CREATE TABLE notes (id int PRIMARY KEY, kind varchar(9), owner int);"+
			"CREATE INDEX notes_owner ON notes (kind, owner)")
		db.fill(t, "r", "n, concat('c', n), "+db.either("ARRAY[n]", "n"), 1500)
		db.fill(t, "p", "n, concat('c', n)", 1500)
		db.fill(t, "games", "n, n, n + 1", 1500)
		db.fill(t, "notes", "n, 'Item', n", 1500)

		cases := map[string]int{
			"FROM p WHERE p.code = r.code":                                              1, // for the lookup
			"FROM games WHERE home = r.id OR away = r.id":                               2, // for the load
			"FROM notes WHERE kind = 'Item' AND owner = r.id":                           0,
			"FROM p WHERE p.id = r.id AND p.id NOT IN (1, 2, r.id)":                     0,
			db.either("FROM p WHERE p.id = ANY (r.tags)", "FROM p WHERE p.id = r.tags"): 1,
		}

		for from, want := range cases {
			sql := "SELECT r.id, (SELECT count(*) " + from + ") AS n FROM r"
			advised := fixes(db.trace(t, sql), source.AdviceIndex)
			if len(advised) != want || slices.Contains(advised, "") {
				t.Errorf("%s: got the advice %q, want %d indexes", from, advised, want)
				continue
			}

			db.run(t, advised...)
			tr := db.trace(t, sql)
			if left := fixes(tr, source.AdviceIndex); len(left) > 0 {
				t.Errorf("%s, after %q: got the advice %q, want none", from, advised, left)
			}
		}
	})
}

func TestAnalyzeDependencies_RejectsViewAsMainTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, shopTables+";CREATE VIEW v AS SELECT * FROM r")
		_, err := db.source.AnalyzeDependencies(t.Context(), source.Query{Table: db.table("v")})
		if err == nil || !strings.Contains(err.Error(), "is a view") {
			t.Errorf("got %v, want an error about the view", err)
		}

		for _, sql := range []string{"SELECT * FROM v", ""} {
			tr := db.trace(t, sql)
			if len(tr.Tables) != 1 || untraced(tr) != "" || len(tr.Tables[0].Lookups) > 0 || len(tr.Volatile) > 0 {
				t.Errorf("%q: got the trace below, want only the root table, without a lookup%s", sql, describe(tr))
			}
		}
	})
}

func TestAnalyzeDependencies_WarnsIfIDsFilterChangesQueryResult(t *testing.T) {
	tier.Set(t, tier.Integration)
	onEachServer(t, func(t *testing.T, db *database) {
		db.script(t, shopTables)
		tr := db.trace(t, "SELECT r.id, g.n FROM r JOIN (SELECT unread, count(*) AS n FROM p "+
			"WHERE unread IN (42 /*ids*/) GROUP BY unread) g ON g.unread = r.id")
		if !db.onlyLookup(t, tr, "p").Direct || len(tr.Warnings) > 0 {
			t.Errorf("got the warnings %v, want none, and a direct lookup%s", tr.Warnings, describe(tr))
		}

		tr = db.trace(t, "SELECT id, rank() OVER (PARTITION BY x ORDER BY at) AS n FROM r WHERE id IN (987654 /*ids*/)")
		if len(tr.Warnings) != 1 || tr.Warnings[0].Kind != source.AdviceIDs ||
			strings.Contains(db.onlyLookup(t, tr, "r").SQL, "987654") {
			t.Errorf("got the warnings %v, want one about the ids, and a lookup without them%s",
				tr.Warnings, describe(tr))
		}
	})
}

func TestLookup_UsesOnlyKeyColumnsIfWALLacksOldRows(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.script(t, "CREATE TABLE r (shop int, id int, x int, PRIMARY KEY (shop, id));"+
		"CREATE TABLE c (shop int, id int, owner int, active bool, PRIMARY KEY (shop, id)) PARTITION BY LIST (shop);"+
		"CREATE TABLE c1 PARTITION OF c FOR VALUES IN (1);CREATE TABLE c2 PARTITION OF c DEFAULT")

	const sql = "SELECT r.shop, r.id FROM r JOIN c ON c.shop = r.shop AND c.active AND "
	l := db.onlyLookup(t, db.trace(t, sql+"c.id = r.x"), "c")
	if l.LacksOld || !slices.Equal(l.Inputs, []string{"shop", "id"}) {
		t.Errorf("a parent: got %+v, want a lookup by its key", l)
	}

	tr := db.trace(t, sql+"c.owner = r.id")
	if l := db.onlyLookup(t, tr, "c"); !l.LacksOld || !l.Direct {
		t.Errorf("a child: got %+v, want a direct lookup for new rows, and none for the whole shop", l)
	}

	db.run(t, fixes(tr, source.AdviceIdentity)...)
	tr = db.trace(t, sql+"c.owner = r.id")
	if db.onlyLookup(t, tr, "c").LacksOld || len(fixes(tr, source.AdviceIdentity)) > 0 {
		t.Errorf("after the advice: got %+v, want old rows, and no more advice", tr)
	}
}

func TestAdvice_OffersIdentityIndexThatServesAllLookups(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.script(t, "CREATE TABLE r (id int PRIMARY KEY);"+
		"CREATE TABLE games (id int PRIMARY KEY, home int NOT NULL, away int NOT NULL, referee int)")

	count := func(column string) string {
		return ", (SELECT count(*) FROM games WHERE " + column + " = r.id) AS " + column
	}
	offered := func(sql string) (statements []string) {
		advice := fixes(db.trace(t, sql), source.AdviceIdentity)
		if len(advice) != 1 {
			t.Fatalf("got the advice %q, want one for the table", advice)
		}
		if _, index, found := strings.Cut(advice[0], "an index avoids both: "); found {
			return strings.SplitAfterN(index, ";", 2)
		}
		return nil
	}

	if got := offered("SELECT id" + count("home") + count("referee") + " FROM r"); got != nil {
		t.Errorf("got %q, want no index over a nullable column", got)
	}

	sql := "SELECT id" + count("home") + count("away") + " FROM r"
	statements := offered(sql)
	db.run(t, statements...)
	if left := fixes(db.trace(t, sql), source.AdviceIdentity); len(left) > 0 {
		t.Errorf("after %q: got %q, want no more advice", statements, left)
	}

	db.run(t, "ALTER TABLE games REPLICA IDENTITY DEFAULT")
	if got := offered(sql); len(got) == 0 || !strings.HasPrefix(got[0], "ALTER TABLE") {
		t.Errorf("got %q, want the existing index to be used", got)
	}
}

func TestTrace_NamesTablesAndColumnsAsInTheWAL(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, pg)
	db.script(t, shopTables+`;INSERT INTO r VALUES (1, 6);CREATE TABLE heir () INHERITS (p);
		CREATE TABLE parted (id int) PARTITION BY LIST (id);
		CREATE TABLE part PARTITION OF parted DEFAULT;
		CREATE TABLE "Odd ""one""" ("from" int, twice int GENERATED ALWAYS AS (2 * "from") STORED);
		CREATE FUNCTION named(int) RETURNS SETOF p LANGUAGE sql STABLE AS 'SELECT * FROM ONLY p WHERE id = $1'`)

	for from, want := range map[string]string{
		"p WHERE id = r.x":      "heir p r",
		"ONLY p WHERE id = r.x": "p r",
		"part WHERE id = r.x":   "parted r",
		"named(r.x)":            "p r",
	} {
		var names []string
		tr := db.trace(t, "SELECT id, (SELECT count(*) FROM "+from+") FROM r")
		for _, d := range tr.Tables {
			names = append(names, strings.TrimPrefix(d.Table, "public."))
		}
		if strings.Join(names, " ") != want || (untraced(tr) == "p") != (from == "named(r.x)") {
			t.Errorf("%s: got the tables %s, want %s%s", from, names, want, describe(tr))
		}
	}

	l := db.onlyLookup(t, db.trace(t, `SELECT id FROM r JOIN "Odd ""one""" o ON o.twice = r.x`), `Odd "one"`)
	if got := fmt.Sprint(l.Reads.Columns, l.Inputs, db.find(t, l, numbers(3, 3))); got != "[from] [from] [1]" {
		t.Errorf("a generated column: got the reads, inputs and keys %s, want [from] [from] [1]", got)
	}
}

func TestAnalyzeDependencies_ReportsForeignKeyCascadesThatBinlogOmits(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	db := newDatabase(t, mysql.MariaDB)
	db.script(t, shopTables+";CREATE TABLE own (r int, FOREIGN KEY (r) REFERENCES r (id) ON DELETE CASCADE);"+
		"CREATE TABLE links (r int, other int, FOREIGN KEY (r) REFERENCES r (id) ON DELETE CASCADE, "+
		"FOREIGN KEY (other) REFERENCES r (id) ON DELETE CASCADE);"+
		"CREATE TABLE nulled (r int, p int, orphan bool AS (p IS NULL) VIRTUAL, FOREIGN KEY (p) REFERENCES p (id) "+
		"ON DELETE SET NULL)")

	for subquery, want := range map[string]int{
		"count(*) FROM own":       0,
		"count(*) FROM links":     1,
		"count(*) FROM nulled":    0,
		"count(p) FROM nulled":    1,
		"sum(orphan) FROM nulled": 1,
	} {
		tr := db.trace(t, "SELECT id, (SELECT "+subquery+" c WHERE c.r = r.id) AS n FROM r")
		if len(tr.Volatile) != want {
			t.Errorf("%s: got the reasons %q, want %d", subquery, tr.Volatile, want)
		}
	}
}
