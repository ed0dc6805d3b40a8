package postgres

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

func openPages(t *testing.T, s *Source) source.Reader {
	t.Helper()
	reader, err := s.Read(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if err := reader.Close(); err != nil {
			t.Error(err)
		}
	})
	return reader
}

// readPages reads all pages after page.After.
func readPages(t *testing.T, reader source.Reader, page source.Page) []source.Change {
	t.Helper()
	var all []source.Change
	for {
		var b source.Batch // a new one for each page, because the result keeps its values
		progress, err := reader.Next(t.Context(), page, &b)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, b.Changes...)
		if progress.Read < page.Limit {
			return all
		}
		page.After = progress.Last
	}
}

// ids returns the first column of all rows.
func ids(rows []source.Change) string {
	var texts []string
	for _, c := range rows {
		texts = append(texts, string(c.New[0].Bytes))
	}
	return strings.Join(texts, " ")
}

// A URL with several servers sets target_session_attrs=read-write (see
// docs/get-started/postgres.md).
func TestReader_IsReadOnlyEvenIfURLAsksForReadWrite(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, "CREATE TABLE t (id int PRIMARY KEY)", "INSERT INTO t VALUES (1)", "CREATE SEQUENCE s")
	r.cfg.URL += "?target_session_attrs=read-write"
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.t": {"id"}})))

	if got := ids(readPages(t, reader, source.Page{Table: "public.t", Limit: 9})); got != "1" {
		t.Errorf("got the rows %s, want 1", got)
	}

	progress, err := reader.Next(t.Context(), source.Page{Table: "public.t", Limit: 9, Where: "nextval('s') > 0"},
		new(source.Batch))
	if err == nil {
		t.Errorf("got %+v, want an error from a condition that writes", progress)
	}
}

func TestReader_PagesAreContiguousInKeyOrder(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		`CREATE TABLE lines (label text, shop text COLLATE "C", line int, PRIMARY KEY (shop, line))`,
		`INSERT INTO lines SELECT s || n, s, n FROM unnest(ARRAY['b', 'a', 'c " \ ü']) s, generate_series(1, 3) n`,
		`CREATE TABLE parts (id int PRIMARY KEY) PARTITION BY HASH (id)`,
		`CREATE TABLE parts_0 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 0)`,
		`CREATE TABLE parts_1 PARTITION OF parts FOR VALUES WITH (MODULUS 2, REMAINDER 1)`,
		`INSERT INTO parts SELECT generate_series(1, 9)`,
		`CREATE TABLE parent (id int PRIMARY KEY)`,
		`CREATE TABLE child () INHERITS (parent)`,
		`INSERT INTO parent VALUES (1), (2)`, `INSERT INTO child VALUES (1), (7)`,
		`CREATE TABLE keyless (id int NOT NULL UNIQUE)`, `INSERT INTO keyless VALUES (5), (4)`,
		`CREATE TABLE events (id int NOT NULL, day int) PARTITION BY LIST (day)`,
		`CREATE TABLE events_1 PARTITION OF events (PRIMARY KEY (id)) FOR VALUES IN (1)`,
		`CREATE TABLE events_2 PARTITION OF events (PRIMARY KEY (id)) FOR VALUES IN (2)`,
		`INSERT INTO events SELECT n, 1 + n % 2 FROM generate_series(1, 7) n`,
		`CREATE TABLE unparted (id int NOT NULL) PARTITION BY LIST (id)`,
		`CREATE TABLE empty (id int PRIMARY KEY)`,
		`CREATE TABLE "v1.orders" (id int PRIMARY KEY)`, `INSERT INTO "v1.orders" VALUES (2), (1)`)

	selector := pgtest.Columns{
		"public.lines": {"label", "shop"}, "public.parts": {"id"}, "public.parent": {"id"},
		"public.keyless": {"id"}, "public.empty": {"id"}, `public."v1.orders"`: {"id"},
		"public.events": {"id"}, "public.unparted": {"id"},
	}
	reader := openPages(t, r.source(t, defaultKeySelector{selector, []string{"id"}}))
	for table, want := range map[string]string{
		"public.lines":   `a1 a2 a3 b1 b2 b3 c " \ ü1 c " \ ü2 c " \ ü3`,
		"public.parts":   "1 2 3 4 5 6 7 8 9",
		"public.parent":  "1 2",
		"public.keyless": "4 5", "public.empty": "", `public."v1.orders"`: "1 2",
		"public.events": "1 2 3 4 5 6 7", "public.unparted": "",
	} {
		for limit := 1; limit < 5; limit++ {
			if got := ids(readPages(t, reader, source.Page{Table: table, Limit: limit})); got != want {
				t.Errorf("%s in pages of %d: got %s, want %s", table, limit, got, want)
			}
		}
	}
}

// defaultKeySelector is a selector with a key for tables without a primary key.
type defaultKeySelector struct {
	pgtest.Columns

	key []string
}

func (k defaultKeySelector) Key(_ string, primary []string) []string {
	if len(primary) > 0 {
		return primary
	}
	return k.key
}

func TestReader_FilteredRowsCountTowardPageLimit(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY, stock int)`,
		`INSERT INTO items SELECT n, n % 10 FROM generate_series(1, 40) n`)
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}})))

	var b source.Batch
	progress, err := reader.Next(t.Context(), source.Page{Table: "public.items", Where: "stock = 0 -- none", Limit: 7}, &b)
	if err != nil || progress.Read != 7 || len(b.Changes) != 0 || progress.Last == "" {
		t.Errorf("got %d rows, %+v, %v, want none of 7, and where the next page begins", len(b.Changes), progress, err)
	}

	if got := ids(readPages(t, reader, source.Page{Table: "public.items", Where: "stock = 0", Limit: 7})); got != "10 20 30 40" {
		t.Errorf("got %s, want 10 20 30 40", got)
	}
	got := ids(readPages(t, reader, source.Page{Table: "public.items", Where: "stock = 0", Indexed: true, Limit: 3}))
	if got != "10 20 30 40" {
		t.Errorf("by an index: got %s, want 10 20 30 40", got)
	}

	progress, err = reader.Next(t.Context(),
		source.Page{Table: "public.items", Where: "stock = 0", Indexed: true, Limit: 7}, &b)
	if err != nil || progress.Read != 4 {
		t.Errorf("by an index: got %+v, %v, want only the 4 rows read", progress, err)
	}

	progress, err = reader.Next(t.Context(),
		source.Page{Table: "public.items", Where: "stock = 0", Indexed: true, Limit: 2}, &b)
	if err != nil {
		t.Fatal(err)
	}
	got = ids(readPages(t, reader, source.Page{Table: "public.items", Where: "stock = 0", After: progress.Last, Limit: 7}))
	if got != "30 40" {
		t.Errorf("after a page by an index: got %s, want 30 40", got)
	}
}

func TestDescribe_ReportsPrimaryKeyAndTextFormatOfEachColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE COLLATION folds
		(provider = icu, locale = 'und-u-ks-level2', deterministic = false);
		CREATE TABLE t (id bigint, small smallint, name varchar(9), folded text COLLATE folds, padded char(9),
			price numeric(10,2), free numeric, ref uuid, PRIMARY KEY (small, id))`)

	described, err := r.source(t, pgtest.Select(pgtest.Columns{"public.t": {"id"}})).Describe(t.Context(),
		[]string{"public.t", "public.none"})
	if err != nil || len(described) != 1 {
		t.Fatalf("got %v, %v, want one table", described, err)
	}

	if got := strings.Join(described["public.t"].PrimaryKey, " "); got != "small id" {
		t.Errorf("got the key %s, want small id", got)
	}
	if got := strings.Join(described["public.t"].Padded, " "); got != "padded" {
		t.Errorf("got the padded columns %q, want padded", got)
	}
	for column, want := range map[string]source.TextFormat{
		"id": source.FormBigInt, "small": source.FormInt, "name": "text",
		"folded": source.FormUnknown, "padded": "character(9)",
		"price": "numeric 2", "free": source.FormUnknown, "ref": "uuid",
	} {
		if got := described["public.t"].Forms[column]; got != want {
			t.Errorf("%s: got %q, want %q", column, got, want)
		}
	}
}

func TestReader_BuildsDummyRowForEmptyTableWithKeyOfAnyType(t *testing.T) {
	tier.Set(t, tier.Integration)
	var schema []string
	selector := pgtest.Columns{}
	for i, k := range typeCases() {
		if k.keyed {
			schema = append(schema, fmt.Sprintf("CREATE TABLE k%d (v %s PRIMARY KEY)", i, k.name))
			selector[fmt.Sprintf("public.k%d", i)] = []string{"v"}
		}
	}

	payload := []string{"id int PRIMARY KEY"}
	names := []string{"id"}
	for i, k := range typeCases() {
		payload = append(payload, fmt.Sprintf("v%d %s", i, k.name))
		names = append(names, fmt.Sprintf("v%d", i))
	}
	schema = append(schema, "CREATE TABLE payload ("+strings.Join(payload, ", ")+")")
	selector["public.payload"] = names

	r := newDualFormatReader(t, customTypesSQL+";"+strings.Join(schema, ";"))
	reader := openPages(t, r.source(t, pgtest.Select(selector)))

	for table := range selector {
		var b source.Batch
		if err := reader.BuildRowWithZeroKey(t.Context(), table, &b); err != nil {
			t.Errorf("%s: %v", table, err)
		} else if len(b.Changes) != 1 || b.Changes[0].New[0].Kind == source.Null {
			t.Errorf("%s: got %+v, want one row with a value", table, b.Changes)
		}
	}
}

func TestReader_ErrorForUnreadableTableSuggestsRemedy(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		`CREATE TABLE items (id int PRIMARY KEY)`,
		`CREATE TABLE hidden (id int PRIMARY KEY)`,
		`ALTER TABLE hidden ENABLE ROW LEVEL SECURITY`,
		`CREATE TABLE twice (id int)`)

	role := "reads_" + r.cfg.Slot
	r.run(t, "CREATE ROLE "+server.QuoteName(role)+" LOGIN", "GRANT SELECT ON hidden, twice TO "+server.QuoteName(role))
	t.Cleanup(func() {
		_, err := r.conn.Exec(context.Background(),
			"DROP OWNED BY "+server.QuoteName(role)+"; DROP ROLE "+server.QuoteName(role))
		if err != nil {
			t.Error(err)
		}
	})

	s := r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}, "public.hidden": {"id"}, "public.twice": {"id"}}))
	s.dialer.Settings.User = role
	reader := openPages(t, s)

	for _, tt := range []struct {
		page source.Page
		want string
	}{
		{source.Page{Table: "public.items"}, `GRANT SELECT ON "public"."items" TO ` + server.QuoteName(role)},
		{source.Page{Table: "public.hidden"}, "ALTER ROLE " + server.QuoteName(role) + " BYPASSRLS"},
		{source.Page{Table: "public.twice"}, "add a primary key"},
		{source.Page{Table: "public.gone"}, "there is no table public.gone"},
	} {
		tt.page.Limit = 1
		_, err := reader.Next(t.Context(), tt.page, new(source.Batch))
		if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want a fault of class wait with %s", tt.page.Table, err, tt.want)
		}
	}

	r.run(t, "GRANT SELECT ON items TO "+server.QuoteName(role))
	_, err := reader.Next(t.Context(), source.Page{Table: "public.items", Where: "stock > 0", Limit: 1}, new(source.Batch))
	if kafkasync.ClassOf(err) != kafkasync.Stop || !strings.Contains(err.Error(), `column "stock" does not exist`) {
		t.Errorf("a condition on no column: got %v, want a fault of class stop with the server's words", err)
	}
}

func TestReader_EncodingErrorNamesTheTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t)
	name := r.cfg.Slot + "_ascii"
	r.run(t, "CREATE DATABASE "+server.QuoteName(name)+" ENCODING 'SQL_ASCII' TEMPLATE template0 LC_COLLATE 'C' LC_CTYPE 'C'")
	t.Cleanup(func() {
		_, err := r.conn.Exec(context.Background(), "DROP DATABASE "+server.QuoteName(name)+" WITH (FORCE)")
		if err != nil {
			t.Error(err)
		}
	})

	s := r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id", "name"}}))
	s.dialer.Settings.Database = name
	conn, err := s.dialer.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close(t.Context(), conn)

	(&dualFormatReader{conn: conn}).run(t,
		"CREATE TABLE items (id int PRIMARY KEY, name text)",
		`INSERT INTO items VALUES (1, 'a'), (2, E'\xe9')`)
	reader := openPages(t, s)
	for _, where := range []string{"", "id > 0"} {
		_, err = reader.Next(t.Context(), source.Page{Table: "public.items", Where: where, After: `["1"]`, Limit: 5},
			new(source.Batch))
		want := `a row of public.items contains text that the server cannot convert to UTF-8: the row is among the first 5 rows after key ["1"]`
		if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), want) ||
			!strings.Contains(err.Error(), "correct the offending value") {
			t.Errorf("where %q: got %v, want a fault of class wait with %s", where, err, want)
		}
	}
}

func TestAwaitOpenTransactions_WaitsForWritingTransaction(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY)`)
	r.run(t, "BEGIN", "INSERT INTO items VALUES (1)")
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}})))

	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	if err := reader.AwaitOpenTransactions(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v while the transaction is open, want the context's end", err)
	}

	// pgx has closed the connection because the context ended.
	reader = openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}})))
	settled := make(chan error, 1)
	go func() { settled <- reader.AwaitOpenTransactions(t.Context()) }()
	r.run(t, "COMMIT")
	if err := <-settled; err != nil {
		t.Fatal(err)
	}

	if got := ids(readPages(t, reader, source.Page{Table: "public.items", Limit: 5})); got != "1" {
		t.Errorf("got %q afterwards, want the row", got)
	}
}

// In a schema that is not on the search path, citext is compared like text, but ordered without
// regard to case.
func TestReader_PagesThroughAllRowsWhenPrimaryKeyIsCitextOrLtree(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		`CREATE SCHEMA extensions`,
		`CREATE EXTENSION citext SCHEMA extensions`,
		`CREATE EXTENSION ltree SCHEMA extensions`,
		`CREATE TABLE people (name extensions.citext COLLATE "C" PRIMARY KEY)`,
		`INSERT INTO people VALUES ('adam'), ('bob'), ('Carl'), ('Zed')`,
		`CREATE TABLE paths (path extensions.ltree PRIMARY KEY)`,
		`INSERT INTO paths VALUES ('a'), ('a.b'), ('b')`)
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.people": {"name"}, "public.paths": {"path"}})))

	for table, want := range map[string]string{"public.people": "adam bob Carl Zed", "public.paths": "a a.b b"} {
		if got := ids(readPages(t, reader, source.Page{Table: table, Limit: 2})); got != want {
			t.Errorf("%s: got %s, want %s", table, got, want)
		}
	}
}

// A backfill restarts when the table's shape changes, so it must get the new shape even if its last
// key is no longer valid.
func TestReader_ReportsSchemaChangeIfPrimaryKeyIsAlteredBetweenPages(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, change := range map[string]string{
		"another type":        "ALTER TABLE items ALTER id TYPE uuid USING gen_random_uuid()",
		"one more column":     "ALTER TABLE items DROP CONSTRAINT items_pkey, ADD PRIMARY KEY (shop, id)",
		"another primary key": "ALTER TABLE items DROP CONSTRAINT items_pkey, ADD PRIMARY KEY (token)",
	} {
		t.Run(name, func(t *testing.T) {
			r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY, shop int NOT NULL,
				token uuid NOT NULL DEFAULT gen_random_uuid())`,
				`INSERT INTO items SELECT n, 1 FROM generate_series(1, 9) n`)
			reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}})))

			page := source.Page{Table: "public.items", Where: "shop = 1", Limit: 2}
			before, err := reader.Next(t.Context(), page, new(source.Batch))
			if err != nil {
				t.Fatal(err)
			}

			r.run(t, change)
			page.After = before.Last
			after, err := reader.Next(t.Context(), page, new(source.Batch))
			for err == nil && after.Shape == before.Shape {
				// The columns are read again after a second.
				wait.For(t.Context(), 10*time.Millisecond)
				after, err = reader.Next(t.Context(), page, new(source.Batch))
			}

			if err == nil || after.Shape == "" || after.Shape == before.Shape {
				t.Errorf("got the shape %q and %v, want another one than %q and an error", after.Shape, err, before.Shape)
			}
		})
	}
}

// A different collation changes the row order, so the rows after the last key are no longer the
// unread ones.
func TestReader_ReportsSchemaChangeIfKeyColumnGetsAnotherCollation(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (name text PRIMARY KEY)`)
	s := r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"name"}}))

	shape := func() string {
		t.Helper()
		progress, err := openPages(t, s).Next(t.Context(), source.Page{Table: "public.items", Limit: 1}, new(source.Batch))
		if err != nil {
			t.Fatal(err)
		}
		return progress.Shape
	}

	before := shape()
	// Backfills started by an earlier release must continue. This is the shape that it stored for
	// this table.
	var oid uint32
	if err := r.conn.QueryRow(t.Context(), "SELECT 'items'::regclass::oid").Scan(&oid); err != nil {
		t.Fatal(err)
	}
	hash := fnv.New64a()
	hash.Write([]byte(`"name" text,"name" text,`))
	if want := fmt.Sprintf("%d.%x", oid, hash.Sum64()); before != want {
		t.Errorf("got the shape %q with the collation of the database, want %q", before, want)
	}

	r.run(t, `ALTER TABLE items ALTER name TYPE text COLLATE "C"`)
	if after := shape(); after == before {
		t.Errorf("got the same shape %q with another collation, want a new one", after)
	}
}

func TestReader_LockedTableFailsFast(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY)`, `CREATE TABLE others (id int PRIMARY KEY)`,
		`INSERT INTO others VALUES (1)`)
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}, "public.others": {"id"}})))

	r.run(t, "BEGIN", "LOCK items")
	_, err := reader.Next(t.Context(), source.Page{Table: "public.items", Limit: 1}, new(source.Batch))
	if kafkasync.ClassOf(err) != kafkasync.Wait || !strings.Contains(err.Error(), "public.items is locked") {
		t.Errorf("got %v, want a fault of class wait that names the lock", err)
	}

	if got := ids(readPages(t, reader, source.Page{Table: "public.others", Limit: 5})); got != "1" {
		t.Errorf("another table: got %q, want its row", got)
	}

	r.run(t, "COMMIT")
}

func TestReader_LimitsPageSize(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY, doc text)`,
		`INSERT INTO items SELECT n, repeat('x', 3000000) FROM generate_series(1, 4) n`)
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id", "doc"}})))
	page := source.Page{Table: "public.items", Limit: 9}
	b := new(source.Batch)

	for _, want := range []source.Progress{{Read: 2, More: true}, {Read: 2}} {
		got, err := reader.Next(t.Context(), page, b)
		if err != nil || got.Read != want.Read || got.More != want.More || len(b.Changes) != want.Read {
			t.Errorf("got %d rows of 3 MB, %+v and %v, want %+v", len(b.Changes), got, err, want)
		}
		page.After = got.Last
	}
}

// A backfill distinguishes a page timeout from a broken connection, and asks for fewer rows.
func TestReader_ReportsPageTimeout(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY)`, `INSERT INTO items VALUES (1)`)
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}})))

	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	_, err := reader.Next(ctx, source.Page{Table: "public.items", Where: "pg_sleep(60) IS NULL", Limit: 1},
		new(source.Batch))
	if !errors.Is(err, context.DeadlineExceeded) || kafkasync.Unreachable(err) {
		t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
	}
}

// Of two servers that accept writes, one is an old primary that has come back. Its rows are out of
// date.
func TestReader_UsesSameServerAsStream(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t, `CREATE TABLE items (id int PRIMARY KEY)`)
	s := r.source(t, pgtest.Select(pgtest.Columns{"public.items": {"id"}}))
	s.dialer.FollowStream(server.Identity{Position: server.Position{System: "1", Timeline: 1}})

	if _, err := s.Read(t.Context()); !errors.Is(err, server.ErrOtherServer) {
		t.Errorf("got %v, want %v", err, server.ErrOtherServer)
	}
}
