package backfill

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// followed is a selector that follows the children of one table.
type followed struct {
	source.Selector

	family *source.Family
}

func (f followed) FamilyOf(string) *source.Family { return f.family }

// follow returns a selector of a table's columns that follows its children, except the foreign
// ones and those whose names begin with "skipped".
func follow(t *testing.T, conn *pgx.Conn, table string, columns ...string) source.Selector {
	t.Helper()
	selector := followed{Selector: pgtest.Select(pgtest.Columns{table: columns})}

	families, err := catalog.Families(t.Context(), conn, selector, nil)
	if err != nil {
		t.Fatal(err)
	}

	for _, family := range families {
		for i, child := range family.Children {
			family.Children[i].Excluded = child.Excluded || strings.Contains(child.Name, ".skipped")
		}
		if family.Parent == table {
			selector.family = &family
		}
	}
	return selector
}

func newReader(conn *pgx.Conn, selector source.Selector) *Reader {
	return &Reader{conn: conn, settings: conn.Config(), selector: selector, plans: map[string]*pagePlan{}}
}

// readLikeBackfill returns the distinct rows that a backfill sends before its sweep, sorted. Like a
// backfill, it stops after a short page, or at a row beyond the table's last one.
func readLikeBackfill(t *testing.T, r *Reader, page source.Page, limit func() int) ([]string, error) {
	t.Helper()
	upToLast, _, err := r.WhereUpToCurrentLastRow(t.Context(), page.Table)
	if err != nil {
		return nil, err
	}

	sent := map[string]bool{}
	var b source.Batch
	for range 1000 {
		page.Limit = limit()
		progress, err := r.Next(t.Context(), page, &b)
		if err != nil {
			return nil, err
		}
		if progress.Read > page.Limit {
			t.Fatalf("got %d rows in a page of %d", progress.Read, page.Limit)
		}

		for _, c := range b.Changes {
			sent[string(c.New[0].Bytes)+" "+string(c.New[1].Bytes)] = true
		}
		page.After = progress.Last
		isLast := progress.Read < page.Limit

		if !isLast && !page.Children {
			next, err := r.Next(t.Context(), source.Page{Table: page.Table, Where: upToLast, After: page.After, Limit: 1}, &b)
			if err != nil {
				return nil, err
			}
			isLast = next.Read == 1 && len(b.Changes) == 0
		}

		if isLast {
			return slices.Sorted(maps.Keys(sent)), nil
		}
	}
	return nil, errors.New("the pages do not end")
}

// createRandomFamily creates the table events in a new schema, and tables that inherit from it or
// from each other. Their keys repeat. It returns the statements, and the tables that are followed.
func createRandomFamily(t *testing.T, conn *pgx.Conn, random *rand.Rand, schema string) (script string, wanted []string) {
	t.Helper()
	key := []string{"id", "shop, id"}[random.IntN(2)]
	statements := []string{
		"CREATE SCHEMA " + schema,
		"SET search_path = " + schema,
		"CREATE TABLE events (id int, shop int NOT NULL, note text, flagged bool, PRIMARY KEY (" + key + "))",
	}

	fill := func(table string) {
		first := random.IntN(10)
		for id := first; id < first+random.IntN(15); id++ {
			for range 1 + random.IntN(2) {
				statements = append(statements, fmt.Sprintf("INSERT INTO %s (id, shop, note, flagged) VALUES (%d, %d, '%c', %s) ON CONFLICT DO NOTHING",
					table, id, random.IntN(2), 'a'+random.IntN(3), []string{"true", "false", "NULL"}[random.IntN(3)]))
			}
		}
	}

	wanted = []string{"events"}
	parents := []string{"events"}
	fill("events")

	for i := range 1 + random.IntN(5) {
		parent := parents[random.IntN(len(parents))]
		kind := []string{"keyed", "keyless", "reordered", "skipped", "foreign"}[random.IntN(5)]
		name := fmt.Sprintf("%s_%d", kind, i)

		switch kind {
		case "foreign":
			statements = append(statements, fmt.Sprintf("CREATE FOREIGN TABLE %s () INHERITS (%s) SERVER files "+
				"OPTIONS (program 'echo 3,0,far,t', format 'csv')", name, parent))
			continue
		case "keyless":
			statements = append(statements, fmt.Sprintf("CREATE TABLE %s () INHERITS (%s)", name, parent))
		case "reordered":
			statements = append(statements,
				fmt.Sprintf("CREATE TABLE %s (flagged bool, note text, shop int NOT NULL, id int, PRIMARY KEY (id, shop))", name),
				fmt.Sprintf("ALTER TABLE %s INHERIT %s", name, parent))
		default:
			statements = append(statements, fmt.Sprintf("CREATE TABLE %s (PRIMARY KEY (%s)) INHERITS (%s)", name, key, parent))
		}

		fill(name)
		if kind != "reordered" { // a foreign child needs the columns in the order of its file
			parents = append(parents, name)
		}
		if kind != "skipped" {
			wanted = append(wanted, name)
		}
	}

	script = strings.Join(statements, ";\n")
	pgtest.Exec(t, conn, script)
	return script, wanted
}

func TestReader_ReadsEveryWantedRowOfRandomFamilies(t *testing.T) {
	tier.Set(t, tier.Integration)
	random := tier.Random(t)
	conn := pgtest.Connect(t, "CREATE EXTENSION file_fdw", "CREATE SERVER files FOREIGN DATA WRAPPER file_fdw")

	for i := range 25 {
		schema := fmt.Sprintf("family_%d", i)
		script, wanted := createRandomFamily(t, conn, random, schema)
		table := schema + ".events"
		reader := newReader(conn, follow(t, conn, table, "id", "note"))

		for _, page := range []source.Page{
			{Table: table},
			{Table: table, Where: "events.flagged"},
			{Table: table, Where: "flagged", Indexed: true},
			{Table: table, Where: "flagged", Children: true},
		} {
			sql := `SELECT DISTINCT (id || ' ' || note) COLLATE "C" FROM events
				WHERE (flagged OR $1) AND (tableoid = ANY($2::text[]::regclass[]) OR $3) ORDER BY 1`
			want, err := server.Collect(t.Context(), conn, pgx.RowTo[string], sql, page.Where == "", wanted, page.Children)
			if err != nil {
				t.Fatal(err)
			}

			got, err := readLikeBackfill(t, reader, page, func() int { return 1 + random.IntN(6) })
			if err != nil || !slices.Equal(got, want) {
				t.Fatalf("%s\n%+v: got %v and the rows\n%q, want every wanted row:\n%q", script, page, err, got, want)
			}
		}
	}
}

// rowsRead returns how many rows the server has read in the open transaction, in the schema public.
func rowsRead(t *testing.T, conn *pgx.Conn) int {
	t.Helper()
	n, err := server.QueryValue[int](t.Context(), conn, "counting",
		"SELECT sum(pg_stat_get_xact_tuples_returned(oid))::int FROM pg_class WHERE relnamespace = 'public'::regnamespace")
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// A table is either read about once, or not at all until it has the index that the fault names.
func TestReader_NeverScansLargeTableForEachPage(t *testing.T) {
	tier.Set(t, tier.Integration)
	const (
		rows     = 10_000
		plain    = "CREATE TABLE paths (path text NOT NULL, n int NOT NULL, filler text); "
		parent   = "CREATE TABLE paths (path text PRIMARY KEY, n int NOT NULL, filler text); "
		identity = "; ALTER TABLE paths REPLICA IDENTITY USING INDEX key; "
	)
	fill := func(table string) string {
		return fmt.Sprintf("INSERT INTO %s SELECT md5(n::text), n, repeat('x', 100) FROM generate_series(1, %d) n; ", table, rows)
	}

	conn := pgtest.Connect(t)
	for _, c := range []struct {
		name, schema string
		needsIndex   bool
	}{
		{"an operator class", plain + "CREATE UNIQUE INDEX key ON paths (path text_pattern_ops)" + identity + fill("paths"), true},
		{"a collation", plain + `CREATE UNIQUE INDEX key ON paths (path COLLATE "POSIX")` + identity + fill("paths"), true},
		{"mixed directions", plain + "CREATE UNIQUE INDEX key ON paths (n, path DESC)" + identity + fill("paths"), true},
		{"nulls first", plain + "CREATE UNIQUE INDEX key ON paths (path NULLS FIRST)" + identity + fill("paths"), true},
		{"a descending index", plain + "CREATE UNIQUE INDEX key ON paths (n DESC, path DESC)" + identity + fill("paths"), false},
		{"a keyless child", parent + "CREATE TABLE child () INHERITS (paths); " + fill("child"), true},
		{"a child with a longer index", parent + "CREATE TABLE child () INHERITS (paths); CREATE INDEX ON child (path, n); " + fill("child"), false},
		{"a child with a partial index", parent + "CREATE TABLE child () INHERITS (paths); CREATE INDEX ON child (path) WHERE n > 5; " + fill("child"), true},
		{"a skipped child", parent + "CREATE TABLE skipped () INHERITS (paths); CREATE TABLE child (PRIMARY KEY (path)) INHERITS (skipped); " +
			fill("skipped") + fill("child"), false},
		{"a partition that the primary key lacks", "CREATE TABLE paths (path text NOT NULL, n int, filler text) PARTITION BY RANGE (path); " +
			"CREATE TABLE part PARTITION OF paths DEFAULT; ALTER TABLE ONLY paths ADD PRIMARY KEY (path); " + fill("paths"), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			pgtest.Exec(t, conn, "DROP TABLE IF EXISTS paths CASCADE; "+c.schema+"ANALYZE paths")
			reader := newReader(conn, follow(t, conn, "public.paths", "path", "n"))
			page := source.Page{Table: "public.paths", Limit: 1}

			_, err := reader.Next(t.Context(), page, new(source.Batch))
			if fault, ok := errors.AsType[*kafkasync.Fault](err); ok && fault.Class == kafkasync.Wait && c.needsIndex {
				pgtest.Exec(t, conn, fault.Fix)
			}

			pgtest.Exec(t, conn, "BEGIN")
			defer pgtest.Exec(t, conn, "ROLLBACK")

			before := rowsRead(t, conn)
			got, err := readLikeBackfill(t, reader, page, func() int { return 500 })
			if err != nil || len(got) != rows {
				t.Fatalf("got %d rows and %v, want %d", len(got), err, rows)
			}
			if read := rowsRead(t, conn) - before; read > 2*rows {
				t.Errorf("the server has read %d rows, want each of %d about once", read, rows)
			}
		})
	}
}
