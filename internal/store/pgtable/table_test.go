package pgtable_test

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// products is a target with one generation.
type products struct {
	database
	target.Target
}

const allProducts = "SELECT string_agg(id || ' ' || name, ', ' ORDER BY id) FROM products"

// newProducts runs schema, which creates the table products.
func newProducts(t *testing.T, schema, keyType string) products {
	t.Helper()
	db := newDatabase(t)
	db.exec(schema)
	dest := open(t, pgtable.Config{
		URL: db.url, Table: "public.products", Columns: columns(1, "id", keyType, "name", "text"),
	})
	must(t, dest.Marker.Create(t.Context(), generation, target.Owner{}))
	return products{db, dest}
}

func product(id string, version int64, name string) target.Document {
	if name == "" {
		return target.Document{ID: id, Version: version}
	}
	return target.Document{ID: id, Version: version, Body: fmt.Appendf(nil, `{"id":%q,"name":%q}`, id, name)}
}

func (p products) write(docs ...target.Document) {
	p.Helper()
	if rejected, err := p.Writer.Write(p.Context(), generation, docs); err != nil || len(rejected) > 0 {
		p.Fatalf("got %v and the rejections %v, want neither", err, rejected)
	}
}

// requirePassRequested checks whether Watch requests a pass, and that it does so only once.
func (p products) requirePassRequested(want bool, after string) {
	p.Helper()
	for _, want := range []bool{want, false} {
		got := false
		must(p.T, p.Watcher.Watch(p.Context(), generation, func(string) error {
			got = true
			return nil
		}))
		if got != want {
			p.Fatalf("after %s: got a request for a pass: %t, want %t", after, got, want)
		}
	}
}

func TestWrite_LeavesUnchangedRowsAndOtherColumnsAlone(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, `CREATE TABLE products (note text DEFAULT 'new', id int PRIMARY KEY, name text,
		loud text GENERATED ALWAYS AS (upper(name)) STORED)`, "integer")
	p.write(product("1", 1, "cup"), product("2", 1, "pot"))
	p.exec("UPDATE products SET note = 'mine'")

	const location = "SELECT ROW(xmin, ctid) FROM products WHERE id = 1"
	before := p.queryText(location)

	p.write(product("1", 2, "cup"), product("2", 2, "pan"))
	p.requireResult(location, before)
	p.requireResult("SELECT p FROM products p WHERE id = 2", "(mine,2,pan,PAN)")
	hashes, err := p.Reader.DocumentHashes(t.Context(), generation, []string{"1"})
	if err != nil || hashes["1"] != target.Hash(product("1", 2, "cup").Body) {
		t.Errorf("got %v and %v, want a hash without the user's column", hashes, err)
	}
}

func TestWrite_BlamesNoRowForErrorOfWholeTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, createProducts+`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN RAISE ''frozen''; END';
		CREATE TRIGGER frozen BEFORE INSERT ON products FOR EACH STATEMENT EXECUTE FUNCTION fail()`, "integer")

	rejected, err := p.Writer.Write(t.Context(), generation, []target.Document{
		product("1", 1, "cup"),
		product("2", 1, "pot"),
	})
	if len(rejected) > 0 || !errors.As(err, new(target.OutageError)) || !strings.Contains(err.Error(), "frozen") {
		t.Errorf("got %v and the rejections %v, want the trigger's error for the whole table", err, rejected)
	}
}

func TestWrite_RejectsOnlyBadRows(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE TABLE products (id int PRIMARY KEY, name varchar(5) CHECK (name <> 'bad'))", "integer")

	rejected, err := p.Writer.Write(t.Context(), generation, []target.Document{
		product("1", 1, "cup"), product("2", 1, "too long"), product("3", 1, "bad"), product("4", 1, "pot"),
		product("5000000000", 1, "big"), product("6000000000", 1, ""),
		{ID: "7", Version: 1, Body: []byte(`{"name":"\u0000"}`)},
	})
	got := slices.Sorted(maps.Keys(rejected))
	if err != nil || !slices.Equal(got, []string{"2", "3", "5000000000", "7"}) ||
		!strings.Contains(rejected["2"].Error(), "too long") {
		t.Errorf("got %v and %v, want four rejections with the server's reasons", rejected, err)
	}
	for id, column := range map[string]string{"2": `column "name"`, "5000000000": `column "id"`, "7": `column "name"`} {
		if !strings.HasPrefix(fmt.Sprint(rejected[id]), column) {
			t.Errorf("row %s: got %v, want the %s", id, rejected[id], column)
		}
	}

	p.requireResult(allProducts, "1 cup, 4 pot")
	hashes, err := p.Reader.DocumentHashes(t.Context(), generation, []string{"1", "2", "5000000000"})
	if err != nil || len(hashes) != 1 {
		t.Errorf("got %v and %v, want the hash of row 1", hashes, err)
	}

	if err := p.Writer.TryWrite(t.Context(), product("1", 1, "bad")); err == nil {
		t.Error("got no error from TryWrite, want the violated constraint")
	}

	p.exec("ALTER TABLE products ALTER id TYPE bigint")
	p.write(product("5000000000", 1, "big"))
}

// A delete that waited for an insert must see the inserted row.
func TestWrite_RacingWritersLeaveHighestVersions(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE TABLE products (id int PRIMARY KEY, name text)", "integer")
	const writers, rounds, size = 4, 10, 200
	random := tier.Random(t)

	for round := range rounds {
		var group sync.WaitGroup
		for version := range int64(writers) {
			var docs []target.Document
			for _, n := range random.Perm(size) {
				name := fmt.Sprint("v", version)
				if (n+int(version))%2 == 0 {
					name = "" // a delete
				}
				docs = append(docs, product(strconv.Itoa(round*size+n), version+1, name))
			}
			group.Go(func() {
				if rejected, err := p.Writer.Write(t.Context(), generation, docs); err != nil || len(rejected) > 0 {
					t.Errorf("got %v and the rejections %v, want neither", err, rejected)
				}
			})
		}
		group.Wait()
	}

	p.requireResult("SELECT ROW(count(*), bool_and(id % 2 = 0 AND name = 'v3')) FROM products",
		fmt.Sprintf("(%d,t)", rounds*size/2))
}

func TestWrite_DeleteMatchesKeyExactlyInCaseInsensitiveColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE EXTENSION citext; CREATE TABLE products (id citext PRIMARY KEY, name text)",
		"public.citext")
	p.write(product("A", 1, "cup"))
	p.write(product("a", 2, "cup"), product("A", 2, ""))
	p.requireResult(allProducts, "a cup")
}

func TestWrite_PicksUpColumnAddedToQuery(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE TABLE products (id int PRIMARY KEY, name text)", "integer")
	p.write(product("1", 1, "cup"))

	wider := target.Document{ID: "2", Version: 1, Body: []byte(`{"id":"2","name":"pot","price":"1.50"}`)}
	_, err := p.Writer.Write(t.Context(), generation, []target.Document{wider})
	if err == nil || !strings.Contains(err.Error(), `no column "price"`) {
		t.Fatalf("got %v, want an error about the column", err)
	}

	p.exec("ALTER TABLE products ADD price numeric")
	p.write(wider)
	p.requireResult("SELECT price FROM products WHERE id = 2", "1.50")
	p.requirePassRequested(true, "a new column")
}

func TestWatch_NoticesReplacedColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE TABLE products (note text, id int PRIMARY KEY, name text)", "integer")
	p.exec("UPDATE " + route.BookkeepingTableNamePrefix("public", "products") +
		"_fill SET identity = split_part(identity, ' ', 1)")
	p.requirePassRequested(false, "an upgrade")
	p.exec("ALTER TABLE products DROP note, ADD note text")
	p.requirePassRequested(false, "a change to the user's own column")
	p.exec("ALTER TABLE products DROP name, ADD name text")
	p.requirePassRequested(true, "a dropped and added column")
	p.exec("ALTER TABLE products RENAME name TO old; ALTER TABLE products RENAME note TO name")
	p.requirePassRequested(true, "a renamed column")
}

func TestTryWrite_NamesPartitionKeyOutsideQueryKey(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	dest := open(t, pgtable.Config{URL: db.url, Table: "public.t", Columns: columns(1, "id", "integer", "day", "date")})
	const create = "DROP TABLE IF EXISTS t; CREATE TABLE t (id int, day date) PARTITION BY "

	for _, by := range []string{
		"RANGE (day)",
		"LIST ((id % 2))",
		"RANGE (id); CREATE TABLE rest PARTITION OF t DEFAULT PARTITION BY RANGE (day)",
	} {
		db.exec(create + by)
		got := fmt.Sprint(dest.Writer.TryWrite(t.Context(), target.Document{}))
		if !strings.Contains(got, "is partitioned by") || strings.Contains(got, "ALTER") {
			t.Errorf("%s: got %s, want the partition key, and no SQL", by, got)
		}
	}

	db.exec(create + "RANGE (id)")
	db.applyFix(dest, "the primary key must be")
}

func TestReader_DetectsRowsEditedByHand(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, `CREATE TABLE products (id int PRIMARY KEY, name text) PARTITION BY HASH (id);
		CREATE TABLE even PARTITION OF products FOR VALUES WITH (MODULUS 2, REMAINDER 0);
		CREATE TABLE odd PARTITION OF products FOR VALUES WITH (MODULUS 2, REMAINDER 1)`, "integer")
	kept := product("1", 5, "cup")
	p.write(kept, product("2", 5, "pot"), product("3", 5, "pan"))
	p.exec("UPDATE products SET name = 'edited' WHERE id = 2; DELETE FROM products WHERE id = 3; " +
		"INSERT INTO products VALUES (4, 'added')")

	hashes, err := p.Reader.DocumentHashes(t.Context(), generation, []string{"1", "2", "3", "4"})
	if want := map[string]uint64{"1": target.Hash(kept.Body), "2": 0, "4": 0}; err != nil || !maps.Equal(hashes, want) {
		t.Errorf("got %v and %v, want %v", hashes, err, want)
	}
	if ids, _, err := p.Reader.List(t.Context(), generation, 5, ""); err != nil || !slices.Equal(ids, []string{"4"}) {
		t.Errorf("got %q and %v, want the added row", ids, err)
	}
	docs, err := p.Reader.Get(t.Context(), generation, []string{"3"})
	if err != nil || len(docs) != 1 || docs[0].Body != nil {
		t.Errorf("got %v and %v, want the deleted row without a body", docs, err)
	}

	p.write(product("2", 5, "pot"), product("3", 5, "pan"), product("4", 5, ""))
	p.requireResult(allProducts, "1 cup, 2 pot, 3 pan")

	p.requirePassRequested(false, "edits")
	p.exec("TRUNCATE odd")
	failed := errors.New("no leader")
	if err := p.Watcher.Watch(t.Context(), generation, func(string) error { return failed }); !errors.Is(err, failed) {
		t.Errorf("got %v, want the error of the request", err)
	}
	p.requirePassRequested(true, "a TRUNCATE of a partition")
	p.exec("DROP TABLE products")
	p.applyFix(p.Target, "the table does not exist")
	p.requirePassRequested(true, "a new table")

	p.exec("DROP SCHEMA kafkasync CASCADE; INSERT INTO products VALUES (1, 'restored')")
	if _, err := p.Writer.Write(t.Context(), generation, []target.Document{kept}); !errors.Is(err, target.ErrDataLost) {
		t.Errorf("without the state: got %v, want ErrDataLost", err)
	}
	claims, err := p.Owners.ListOwners(t.Context())
	if err != nil || !slices.Equal(claims, []target.Ownership{{Live: true}}) {
		t.Errorf("got %v and %v, want the claim of another program", claims, err)
	}
}

// A column's type stands in for the server's start time: both are part of the identity.
func TestWatch_NoticesReturnToFirstServer(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE TABLE products (id int PRIMARY KEY, name text)", "integer")
	fill := route.BookkeepingTableNamePrefix("public", "products") + "_fill"
	first := p.queryText("SELECT identity FROM " + fill)

	p.exec("ALTER TABLE products ALTER name TYPE varchar")
	p.requirePassRequested(true, "a switchover")

	p.exec("ALTER TABLE products ALTER name TYPE text; UPDATE " + fill + " SET identity = '" + first + "'")
	p.requirePassRequested(true, "its rollback")
	p.requireResult("SELECT identity FROM "+fill, first)
}

func TestVersionsTable_ForgetsRowsDeletedOverAnHourAgo(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, "CREATE TABLE products (id int PRIMARY KEY, name text)", "integer")
	p.write(product("1", 1, "cup"), product("2", 1, ""), product("3", 1, ""))
	versions := route.BookkeepingTableNamePrefix("public", "products") + "_versions"
	p.exec("UPDATE " + versions + " SET deleted = deleted - interval '61 minutes' WHERE key < '3'")
	must(t, p.Marker.CheckAndRaiseDataLossCounter(t.Context(), generation, 0, 1))
	p.requireResult("SELECT array_agg(key ORDER BY key) FROM "+versions, "{1,3}")
}

func TestTryWrite_PrintsSQLThatFixesTableSchema(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	const fitting = "a int, b text, price numeric(10,2)"
	for schema, what := range map[string]string{
		"CREATE TABLE t (a int, b text, PRIMARY KEY (a, b))":                      `no column "price"`,
		"CREATE TABLE t (a int, b text, price numeric(10,1), PRIMARY KEY (a, b))": "has the type numeric(10,1)",
		"CREATE TABLE t (" + fitting + ")":                                        "the primary key must be",
		"CREATE TABLE t (" + fitting + ", PRIMARY KEY (b, a))":                    "the primary key must be",
		"CREATE TABLE t (" + fitting + ", PRIMARY KEY (a, b) DEFERRABLE)":         "not deferrable",
		"CREATE TABLE t (" + fitting + " UNIQUE, PRIMARY KEY (a, b))":             "exchange their values",
		"CREATE TABLE t (" + fitting + ", c int NOT NULL, PRIMARY KEY (a, b))":    "needs a value",

		"CREATE TABLE t (" + fitting + " GENERATED ALWAYS AS (1) STORED, PRIMARY KEY (a, b))":            "is generated",
		"CREATE TABLE t (" + fitting + ", PRIMARY KEY (a, b)); CREATE UNIQUE INDEX ON t (a) INCLUDE (b)": "exchange their values",
		"CREATE TABLE t (" + fitting + ", PRIMARY KEY (a, b)); CREATE TABLE r (a int, b text, FOREIGN KEY (a, " +
			"b) REFERENCES t)": "foreign key",
	} {
		db.exec("DROP TABLE IF EXISTS t, r; " + schema + "; CREATE UNIQUE INDEX harmless ON t (b, a)")
		dest := open(t, pgtable.Config{
			URL:     db.url,
			Table:   "public.t",
			Columns: columns(2, "a", "integer", "b", "text", "price", "numeric(10,2)"),
		})
		db.applyFix(dest, what)
	}

	db.exec("DROP TABLE t; CREATE DOMAIN code AS varchar(3); " +
		"CREATE TABLE t (a bigint PRIMARY KEY, b code, c numeric, d boolean, e uuid, f text)")
	must(t, open(t, pgtable.Config{
		URL: db.url, Table: "public.t",
		Columns: columns(1, "a", "integer", "b", "text", "c", "numeric(10,2)",
			"d", "smallint", "e", "text", "f", "public.absent[]"),
	}).Writer.TryWrite(t.Context(), target.Document{}))
}

// The role has only the printed grants. Its search_path begins with a schema whose functions and
// operators fail, and the names and values contain everything that ends a quoted text.
func TestTarget_QuotesNamesAndIgnoresSearchPath(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	role := db.queryText("current_database()") + "_writer"
	db.exec(fmt.Sprintf(`CREATE ROLE %[1]q LOGIN PASSWORD 'secret'; ALTER ROLE %[1]q SET search_path = trap, pg_catalog;
		ALTER ROLE %[1]q SET default_transaction_isolation = serializable;
		CREATE SCHEMA trap; GRANT USAGE ON SCHEMA trap TO PUBLIC;
		CREATE FUNCTION trap.fail(text, text) RETURNS boolean LANGUAGE plpgsql AS 'BEGIN RAISE ''trapped''; END';
		CREATE OPERATOR trap.= (LEFTARG = text, RIGHTARG = text, FUNCTION = trap.fail);
		CREATE FUNCTION trap.hashtextextended(text, int) RETURNS bigint LANGUAGE plpgsql
			AS 'BEGIN RAISE ''trapped''; END'`, role))

	address, err := url.Parse(db.url)
	must(t, err)
	address.User = url.User(role)
	const odd = `x"'; $$ $1 \ %s {table} --`
	table := `"a.b"."` + strings.ReplaceAll(odd, `"`, `""`) + `"`
	p := products{db, open(t, pgtable.Config{
		URL: address.String(), Password: "secret", Table: table,
		Columns: columns(2, odd, "text", "gone", "bytea", "f", "text", "t", "text", "d", "text", "floor", "text"),
	})}

	db.applyFix(p.Target, "the table does not exist")
	must(t, p.Marker.Create(t.Context(), generation, target.Owner{}))

	doc := target.Document{
		ID:      fmt.Sprintf(`[%q,"00ff"]`, odd),
		Version: 1,
		Body:    fmt.Appendf(nil, `{%q:%[1]q,"f":%[1]q}`, odd),
	}
	p.write(doc)
	db.requireResult("SELECT f || gone::text FROM "+table, odd+`\x00ff`)
	ids, _, err := p.Reader.List(t.Context(), generation, math.MaxInt64, "")
	if err != nil || !slices.Equal(ids, []string{doc.ID}) {
		t.Errorf("got %q and %v, want %q", ids, err, doc.ID)
	}

	must(t, p.Writer.DeleteBelowVersion(t.Context(), generation, 2))
	db.requireResult("SELECT count(*) FROM "+table, "0")
	db.requireResult("SELECT ROW(prosecdef, proconfig[1]) FROM pg_proc WHERE pronamespace = 'kafkasync'::regnamespace",
		`(f,"search_path=pg_catalog, pg_temp")`)

	db.exec(fmt.Sprintf("REVOKE DELETE ON %s FROM %q", table, role))
	db.applyFix(p.Target, "lacks privileges")
}

// The first and last documents of each batch are new, so the write begins without ON CONFLICT.
func TestWrite_LargeBatchRespectsExistingKeys(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, createProducts+"INSERT INTO products VALUES (250, 'foreign'), (360, 'foreign')", "integer")
	p.write(product("50", 9, "newer"), product("150", 9, ""))

	for batch := range 4 {
		var docs []target.Document
		for n := range 100 {
			docs = append(docs, product(strconv.Itoa(100*batch+n), 5, "loaded"))
		}
		docs[60].Body = nil
		p.write(docs...)
	}

	p.requireResult(allProducts+" WHERE id % 100 IN (50, 60)", "50 newer, 250 loaded, 350 loaded")
	p.requireResult("SELECT count(*) FROM products", "395")
}

func TestList_SkipsTableOnlyIfAllRowsAreCurrent(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, createProducts, "integer")
	var docs []target.Document
	for n := range 300 {
		docs = append(docs, product(strconv.Itoa(n), 5, strings.Repeat("x", 1000)))
	}
	p.write(docs...)

	if ids, next, err := p.Reader.List(t.Context(), generation, 5, ""); len(ids) > 0 || next != "" || err != nil {
		t.Errorf("got %q, the cursor %q and %v, want one empty page", ids, next, err)
	}

	p.exec("UPDATE products SET id = 300 WHERE id = 299") // the number of rows stays
	must(t, p.Writer.DeleteBelowVersion(t.Context(), generation, 5))
	p.requireResult("SELECT max(id) FROM products", "298")

	p.write(docs[299])
	must(t, p.Writer.DeleteBelowVersion(t.Context(), generation, 6))
	p.requireResult("SELECT count(*) FROM products", "0")
}

func TestReader_DetectsRoundedValues(t *testing.T) {
	tier.Set(t, tier.Integration)
	for sqlType, values := range map[string][2]string{
		"numeric(8,2)": {"1.2300", "1.2345"}, "numeric(8,2)[]": {"{1.2}", "{1.234}"},
		"timestamp(0) without time zone": {"2026-11-21 10:30:00", "2026-11-21 10:30:00.25"},
	} {
		p := newDatabase(t).openProducts(sqlType)
		p.applyFix(p.Target, "the table does not exist")
		must(t, p.Marker.Create(t.Context(), generation, target.Owner{}))
		exact := product("1", 1, values[0])
		p.write(exact, product("2", 1, values[1]))

		hashes, err := p.Reader.DocumentHashes(t.Context(), generation, []string{"1", "2"})
		if want := map[string]uint64{"1": target.Hash(exact.Body), "2": 0}; err != nil || !maps.Equal(hashes, want) {
			t.Errorf("%s: got %v and %v, want %v", sqlType, hashes, err, want)
		}
	}
}

func TestWrite_ReportsFailedCommit(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newProducts(t, createProducts+`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql
			AS 'BEGIN RAISE ''at commit''; END';
		CREATE CONSTRAINT TRIGGER late AFTER INSERT ON products INITIALLY DEFERRED
			FOR EACH ROW EXECUTE FUNCTION fail()`, "integer")
	rejected, err := p.Writer.Write(t.Context(), generation, []target.Document{product("1", 1, "cup")})
	if err != nil || fmt.Sprint(rejected["1"]) != "at commit" {
		t.Errorf("got %v and %v, want the trigger's rejection", rejected, err)
	}
}
