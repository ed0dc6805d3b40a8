package postgres_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// database18 is sharedDatabase on a server of version 18.
func database18(t *testing.T) string {
	t.Helper()
	url := devtest.DatabaseOnPostgres(t, devtest.SharedPostgresOfVersion(t, "18"))
	query(t, url, "ALTER SYSTEM SET max_slot_wal_keep_size = '"+slotLimit+"'")
	query(t, url, "SELECT pg_reload_conf()")
	eventually(t, func() bool { return query(t, url, "SHOW max_slot_wal_keep_size") == slotLimit })
	return url
}

func TestCheck_SuggestedFixesResolveGeneratedColumnProblems(t *testing.T) {
	tier.Set(t, tier.Postgres)
	const (
		table = `CREATE TABLE "Order lines" (id int PRIMARY KEY, x int NOT NULL,
			g int NOT NULL GENERATED ALWAYS AS (x * 2) STORED);
			INSERT INTO "Order lines" VALUES (1, 1); ALTER TABLE "Order lines" OWNER TO %[1]s; `
		published = `CREATE PUBLICATION shop FOR TABLE products, "Order lines" WITH (publish_via_partition_root = true);`
		full      = `ALTER TABLE "Order lines" REPLICA IDENTITY FULL;`
		index     = `CREATE UNIQUE INDEX g ON "Order lines" (g); ALTER TABLE "Order lines" REPLICA IDENTITY USING INDEX g;`
		update    = `UPDATE "Order lines" SET x = x + 1;`
	)
	const name = "public.Order lines"

	for _, c := range []struct {
		name, cause string
		id, what    string
		key         []string
	}{
		{"the whole row, not published yet", table + full, "P11", "includes a generated column", nil},
		{"the whole row, published", table + full + published, "P11", "includes a generated column", nil},
		{"an index, published", table + index + published, "P11", "includes a generated column", []string{"g"}},
		{"the key", table + index + published, "P13", "generated columns of public.Order lines (g)", []string{"g"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newCheckFixture(t, database18(t))
			p.requireNoProblems(t)

			p.runSQL(t, fmt.Sprintf(c.cause+"\n--%[1]s", p.role))
			p.rules.payload[name] = nil
			if c.key != nil {
				p.rules.key = map[string][]string{name: c.key}
			}

			breaks := strings.Contains(c.cause, "REPLICA IDENTITY") && strings.Contains(c.cause, published)
			if _, err := p.trySQL(t, update); (err != nil) != breaks {
				t.Errorf("the application's update before the fix: got %v, want it to fail: %t", err, breaks)
			}

			p.runSQL(t, p.requireProblem(t, fails, c.id, c.what).Fix)
			p.runSQL(t, update)
			p.requireNoProblems(t)
		})
	}
}

// The server checks the replica identity against every publication of the table, and FULL holds all
// columns.
func TestCheck_SuggestedSQLNeverBreaksApplicationUpdates(t *testing.T) {
	tier.Set(t, tier.Postgres)
	for _, c := range []struct {
		name     string
		database func(*testing.T) string
		column   string
		others   string
	}{
		{"a virtual column", database18, "g int GENERATED ALWAYS AS (x * 2)", ""},
		{
			"a generated column that another one does not send", database18, "g int GENERATED ALWAYS AS (x * 2) STORED",
			"ALTER PUBLICATION shop SET (publish_generated_columns = stored); CREATE PUBLICATION other FOR ALL TABLES;",
		},
		{"a column list", sharedDatabase, "g int", "CREATE PUBLICATION other FOR TABLE lines (id, x);"},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newCheckFixture(t, c.database(t))
			p.runSQL(t, `CREATE TABLE lines (id int PRIMARY KEY, x int NOT NULL, `+c.column+`); ALTER TABLE lines OWNER TO `+p.role+`;
				CREATE PUBLICATION shop FOR TABLE products, lines WITH (publish_via_partition_root = true);`+c.others)

			p.rules.payload["public.lines"] = nil
			p.rules.ignored = []string{"x"}
			fix := p.requireProblem(t, warns, "P35", "changed only the ignored columns (x)").Fix
			if !strings.HasPrefix(fix, "remove ignore from the rule; do not use REPLICA IDENTITY FULL") {
				t.Errorf("got the fix %q, want to do without ignore", fix)
			}

			p.rules.ignored = nil
			p.rules.key = map[string][]string{"public.lines": {"x"}}
			fix = p.requireProblem(t, fails, "P12", "its replica identity lacks x").Fix
			if !strings.HasPrefix(fix, "give public.lines a unique index over x") {
				t.Errorf("got the fix %q, want an index", fix)
			}

			p.runSQL(t, "CREATE UNIQUE INDEX x ON lines (x);")
			p.runSQL(t, p.requireProblem(t, fails, "P12", "its replica identity lacks x").Fix)
			p.runSQL(t, "INSERT INTO lines VALUES (1, 1); UPDATE lines SET x = 2;")
			p.requireNoProblems(t)
		})
	}
}

func TestCheck_HintsThatGeneratedColumnsBreakUpdatesOnPostgres18(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, "ALTER TABLE products ADD twice bigint GENERATED ALWAYS AS (id * 2) STORED, REPLICA IDENTITY FULL;")

	named := slices.ContainsFunc(p.check(t), func(f kafkasync.Finding) bool {
		return f.ID == "P11" && f.Severity == kafkasync.SeverityOK && strings.Contains(f.What, "public.products") &&
			strings.HasPrefix(f.Fix, "after you upgrade to Postgres 18")
	})
	if before := devtest.DefaultPostgresVersion() < "18"; named != before {
		t.Errorf("got the hint: %t, want %t: %+v", named, before, p.check(t))
	}
}

func TestCheck_ReportsEachTableMisconfigurationOnlyOnce(t *testing.T) {
	tier.Set(t, tier.Integration)
	const notes = "CREATE TABLE notes (a int NOT NULL, b text); "
	only := func(match string) func(*checkFixture) {
		return func(p *checkFixture) {
			p.rules.payload = nil
			p.rules.match = []string{match}
		}
	}
	captured := func(p *checkFixture) { p.rules.payload["public.notes"] = nil }

	for _, c := range []struct {
		name, cause  string
		misconfigure func(*checkFixture)
		want         []string
	}{
		{"the only rule is misspelt", "", only("public.prodcuts"), []string{"T01"}},
		{"the only rule names a view", "CREATE VIEW v AS SELECT 1;", only("public.v"), []string{"P14"}},
		{"no rule", "", func(p *checkFixture) { p.rules.payload = nil }, []string{"T01"}},
		{"a table without a key", notes, captured, []string{"T03"}},
		{
			"a partitioned table without a key",
			"CREATE TABLE notes (a int) PARTITION BY RANGE (a); CREATE TABLE n1 PARTITION OF notes FOR VALUES FROM (1) TO (9);",
			captured,
			[]string{"T03"},
		},
		{
			"a table without a key, and of identity NOTHING",
			notes + "ALTER TABLE notes REPLICA IDENTITY NOTHING;", captured,
			[]string{"T03"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newCheckFixture(t, sharedDatabase(t))
			p.runSQL(t, c.cause)
			c.misconfigure(p)

			var got []string
			for _, f := range p.problems(t) {
				// P07 is reported because the superuser owns the new tables.
				if f.ID != "P07" {
					got = append(got, f.ID)
				}
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("got %+v, want %v", p.problems(t), c.want)
			}
		})
	}
}

func TestCheck_ExplainsConsequenceOfEachTableProblem(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))

	wantWhy := func(what, want string) {
		t.Helper()
		if got := p.requireProblem(t, fails, "T03", what).Why; !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q in it", what, got, want)
		}
	}

	p.runSQL(t, "CREATE TABLE notes (a int NOT NULL, b text);")
	p.rules.payload["public.notes"] = nil
	wantWhy("notes has no primary key", "not published until this is fixed")

	p.createSlot(t)
	p.rules.payload["public.products"] = []string{"title"}
	wantWhy("no column title", "stops at the next change to the table")

	p.runSQL(t, "ALTER PUBLICATION shop ADD TABLE notes;")
	wantWhy("notes has no primary key", "the application's UPDATE and DELETE statements fail")
}

func TestCheck_PluralizesTableCount(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	for _, want := range []string{"1 table captured", "2 tables captured"} {
		found := p.check(t)
		i := slices.IndexFunc(found, func(f kafkasync.Finding) bool { return f.ID == "T01" })
		if i < 0 || found[i].What != want {
			t.Errorf("got %+v, want T01 %q", found, want)
		}

		p.runSQL(t, "CREATE TABLE IF NOT EXISTS tags (id int PRIMARY KEY);")
		p.rules.payload["public.tags"] = nil
	}
}

func TestCheck_FindsPublishedPartitionWhoseUpdatesFail(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.requireNoProblems(t)

	p.runSQL(t, `CREATE TABLE visits (day int) PARTITION BY RANGE (day);
		CREATE TABLE visits_old PARTITION OF visits DEFAULT;
		CREATE PUBLICATION shop FOR TABLE products, visits_old WITH (publish_via_partition_root = true);`)

	problems := p.problems(t)
	if !slices.ContainsFunc(problems, func(f kafkasync.Finding) bool {
		return f.ID == "P11" && strings.Contains(f.What, "UPDATE and DELETE on public.visits_old fail")
	}) {
		t.Errorf("got %+v, want P11 for the partition", problems)
	}
}

func TestCheck_GivesHintIfPartitionedTableHasNoPrimaryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, "CREATE TABLE events (id int NOT NULL, at int) PARTITION BY RANGE (at); CREATE TABLE e1 PARTITION OF events (PRIMARY KEY (id)) FOR VALUES FROM (1) TO (2);")
	p.rules.payload["public.events"] = nil
	p.rules.key = map[string][]string{"public.events": {"id"}}

	found := p.check(t)
	i := slices.IndexFunc(found, func(f kafkasync.Finding) bool { return f.ID == "P11" })
	if i < 0 || found[i].Severity != kafkasync.SeverityOK ||
		!strings.Contains(found[i].What, "public.events has no primary key") {
		t.Errorf("got %+v, want a hint at public.events under P11", found)
	}
}
