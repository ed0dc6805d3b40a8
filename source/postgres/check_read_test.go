package postgres_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// findingsWithFix returns the findings with this id that have a fix: problems and hints.
func (c *checkFixture) findingsWithFix(t *testing.T, id string) []kafkasync.Finding {
	t.Helper()
	return slices.DeleteFunc(c.check(t), func(f kafkasync.Finding) bool { return f.ID != id || f.Fix == "" })
}

// backfill reads a table in pages of one row, and returns the number of rows that meet the
// condition.
func (c *checkFixture) backfill(t *testing.T, table, where string) (int, error) {
	t.Helper()
	s, err := postgres.New(c.cfg, postgres.Options{Selector: c.rules, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	reader, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()

	var b source.Batch
	for rows, page := 0, (source.Page{Table: table, Where: where, Limit: 1}); ; rows += len(b.Changes) {
		progress, err := reader.Next(t.Context(), page, &b)
		if err != nil || progress.Read == 0 {
			return rows, err
		}
		page.After = progress.Last
	}
}

func TestCheck_SuggestedFixesResolveBackfillProblems(t *testing.T) {
	tier.Set(t, tier.Integration)
	const (
		items   = "CREATE TABLE items (id int PRIMARY KEY, name text); INSERT INTO items VALUES (1), (2), (3); "
		granted = "GRANT SELECT ON items TO %[1]s; "
		hidden  = "ALTER TABLE %s ENABLE ROW LEVEL SECURITY; "
		citext  = "CREATE SCHEMA ext; CREATE EXTENSION citext SCHEMA ext; "
		names   = "INSERT INTO items VALUES ('adam'), ('Bob'), ('carl'); "
		tags    = "CREATE TABLE tags (id int); INSERT INTO tags VALUES (1), (2), (3); "
		tagged  = "id IN (SELECT id FROM tags)"
		parent  = "CREATE TABLE items (id int PRIMARY KEY, name text); "
		large   = `WITH (autovacuum_enabled = off); INSERT INTO items SELECT n, repeat('x', 1000) FROM generate_series(1, 2000) n;
			DELETE FROM items WHERE id::int > 3; `
		parted = `CREATE TABLE items (id int NOT NULL, day int, name text) PARTITION BY LIST (day);
			CREATE TABLE items_1 PARTITION OF items (PRIMARY KEY (id)) FOR VALUES IN (1);
			CREATE TABLE items_2 PARTITION OF items FOR VALUES IN (2);
			INSERT INTO items VALUES (1, 1), (2, 2), (3, 1); `
	)

	for _, c := range []struct {
		name, cause, table, where string
		id, what                  string
	}{
		{"no SELECT", items, "public.items", "", "P32", "is not allowed to read public.items: the role lacks SELECT"},
		{
			"SELECT on other columns", items + "GRANT SELECT (id) ON items TO %[1]s;",
			"public.items", "", "P32", "lacks SELECT",
		},
		{
			"no USAGE on its schema", items + granted + "CREATE SCHEMA own; ALTER TABLE items SET SCHEMA own;",
			"own.items", "", "P32", "lacks USAGE",
		},
		{
			"row-level security", items + granted + fmt.Sprintf(hidden, "items"),
			"public.items", "", "P32", "row-level security",
		},
		{
			"all of these",
			items + fmt.Sprintf(hidden, "items") + "CREATE SCHEMA own; ALTER TABLE items SET SCHEMA own;",
			"own.items", "", "P32", "USAGE",
		},
		{
			"no USAGE on the schema of the key's type",
			citext + "CREATE TABLE items (id ext.citext PRIMARY KEY, name text); " + names + granted,
			"public.items", "", "P32", "USAGE",
		},
		{
			// The server accepts every page query, but rows are silently skipped.
			"no USAGE on the schema of the type below a domain",
			citext + `CREATE DOMAIN login AS ext.citext COLLATE "C"; CREATE TABLE items (id login PRIMARY KEY, name text); ` + names + granted,
			"public.items", "", "P32", "USAGE",
		},
		{
			"no SELECT on the table of a subquery", items + granted + tags,
			"public.items", tagged, "P32", "permission denied for table tags",
		},
		{
			"row-level security in a subquery",
			items + granted + tags + "GRANT SELECT ON tags TO %[1]s; " + fmt.Sprintf(hidden, "tags"),
			"public.items", tagged, "P32", "a table or column that the WHERE condition for public.items uses",
		},
		{
			"no index",
			"CREATE TABLE items (id int NOT NULL, name text); INSERT INTO items VALUES (1), (2), (3); " + granted,
			"public.items", "", "P33", "cannot be read",
		},
		{
			"an index over a column that may be NULL",
			"CREATE TABLE items (id int UNIQUE, name text); INSERT INTO items VALUES (1), (2), (3); " + granted,
			"public.items", "", "P33", "NOT NULL",
		},
		{"a partition without an index", parted + granted, "public.items", "", "P33", "cannot be read"},
		{
			"a large table whose index has another order",
			"CREATE TABLE items (id text NOT NULL, name text) " + large + "CREATE UNIQUE INDEX ON items (id text_pattern_ops); " + granted,
			"public.items", "", "P33", "no index of public.items is in the default order of (id)",
		},
		{
			"a large child without an index",
			parent + "CREATE TABLE child () INHERITS (items) " + strings.ReplaceAll(large, "items", "child") + granted,
			"public.items", "", "P33", "no index of public.child is in the default order of (id)",
		},
		{
			"no SELECT on the sibling of a skipped child",
			parent + "CREATE TABLE child () INHERITS (items); INSERT INTO child VALUES (1), (2), (3); " +
				"CREATE TABLE skipped () INHERITS (items); INSERT INTO skipped VALUES (0); " + granted,
			"public.items", "", "P32", "is not allowed to read public.child",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := newCheckFixture(t, sharedDatabase(t))
			p.runSQL(t, fmt.Sprintf(c.cause+"\n--%[1]s", p.role))
			p.rules = rules{payload: map[string][]string{c.table: {"name"}}, key: map[string][]string{c.table: {"id"}}}
			p.rules.families = map[string]*source.Family{}
			if c.where != "" {
				p.rules.conditions = []string{c.where}
			}

			if got := p.findingsWithFix(t, c.id); len(got) > 0 {
				t.Errorf("got %+v without backfills, want nothing: no row is read", got)
			}

			p.rules.reread = c.table
			fix := p.requireProblem(t, warns, c.id, c.what).Fix
			var fault *kafkasync.Fault
			rows, err := p.backfill(t, c.table, c.where)
			if !errors.As(err, &fault) || fault.Class != kafkasync.Wait || fault.Fix != fix {
				t.Errorf("got %d rows and %v, want a fault of class wait with the fix %s", rows, err, fix)
			}

			p.runSQL(t, fix)
			if rows, err := p.backfill(t, c.table, c.where); rows != 3 || err != nil {
				t.Errorf("after %s: got %d rows and %v, want 3", fix, rows, err)
			}
			if got := p.findingsWithFix(t, c.id); len(got) > 0 {
				t.Errorf("after %s: got %+v, want nothing", fix, got)
			}
		})
	}
}

func TestCheck_AcceptsColumnLevelSelectPrivileges(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.options.Backfill = true
	p.runSQL(t, "INSERT INTO products VALUES (1, 'a'); ALTER TABLE products OWNER TO postgres; GRANT SELECT (id) ON products TO "+p.role)

	rows, err := p.backfill(t, "public.products", "")
	if rows != 1 || err != nil || !strings.Contains(p.passedCheckText(t, "P32"), "can read") {
		t.Errorf("got %d rows, %v and %+v, want the row and no problem", rows, err, p.findingsWithFix(t, "P32"))
	}
}

// Rows of two partitions with the same seq have different keys, and a page that ends between them
// would skip one.
func TestBackfill_RejectsKeyThatIsUniqueOnlyWithinPartitions(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.runSQL(t, `CREATE TABLE items (id int NOT NULL, seq int, day int) PARTITION BY LIST (day);
		CREATE TABLE items_1 PARTITION OF items (PRIMARY KEY (seq)) FOR VALUES IN (1);
		CREATE TABLE items_2 PARTITION OF items (PRIMARY KEY (seq)) FOR VALUES IN (2);
		INSERT INTO items VALUES (1, 1, 1), (2, 1, 2); GRANT SELECT ON items TO `+p.role)
	p.rules = rules{payload: map[string][]string{"public.items": nil}, key: map[string][]string{"public.items": {"id"}}}

	if rows, err := p.backfill(t, "public.items", ""); kafkasync.ClassOf(err) != kafkasync.Wait {
		t.Errorf("got %d of 2 rows and %v, want to wait for an index", rows, err)
	}
}

func TestCheck_TreatsUnvalidatedNotNullAsNullable(t *testing.T) {
	tier.Set(t, tier.Postgres)
	p := newCheckFixture(t, database18(t))
	p.runSQL(t, `CREATE TABLE items (id int UNIQUE); INSERT INTO items VALUES (1), (NULL);
		ALTER TABLE items ADD CONSTRAINT filled NOT NULL id NOT VALID;
		ALTER TABLE items REPLICA IDENTITY FULL; ALTER TABLE items OWNER TO `+p.role)
	p.rules = rules{payload: map[string][]string{"public.items": nil}, key: map[string][]string{"public.items": {"id"}}}
	p.options.Backfill = true

	fix := p.requireProblem(t, fails, "P12", "may be NULL").Fix
	_, err := p.backfill(t, "public.items", "")
	if !strings.Contains(fix, `VALIDATE CONSTRAINT "filled"`) || !strings.Contains(fmt.Sprint(err), fix) {
		t.Errorf("got the fix %s, and %v from a backfill, want both to validate the constraint", fix, err)
	}

	p.runSQL(t, "DELETE FROM items WHERE id IS NULL; "+fix)
	p.requireNoProblems(t)
}

// The join table has no key, and its rows are never read: it needs neither a key, nor an index, nor
// SELECT.
func TestCheck_SuggestedFixesResolveTouchProblems(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.options.Backfill = true
	p.runSQL(t, `CREATE TABLE pairs (category_id int, product_id int);
		CREATE TABLE categories (id int PRIMARY KEY, name text);
		CREATE PUBLICATION shop FOR TABLE products, pairs, categories WITH (publish_via_partition_root = true);`)

	router, err := route.New("shop", []route.Rule{
		{Match: "public.products"},
		{Match: "public.pairs", Unpublished: true, Touches: []route.TouchRule{
			{Table: "public.products", Columns: []route.Column{{Name: "id", Source: "product_id"}}},
		}},
		{Match: "public.categories", Unpublished: true, Touches: []route.TouchRule{
			{
				Table: "public.products", Where: "id IN (SELECT product_id FROM pairs WHERE category_id = $id)",
				Changed: []string{"name"},
			},
		}},
	}, route.Encoding{})
	if err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{"P35 P11 P32", ""} {
		var got []string
		for _, f := range postgres.Check(t.Context(), p.cfg, router, p.options) {
			if f.Severity != kafkasync.SeverityOK {
				got = append(got, f.ID)
				p.runSQL(t, f.Fix)
			}
		}
		if strings.Join(got, " ") != want {
			t.Fatalf("got the problems %v, want %q", got, want)
		}
	}
}
