package e2e_test

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const (
	createCopy = "CREATE SCHEMA search; CREATE TABLE search.products (id bigint PRIMARY KEY, text text)"
	// publishedTargets lists the captured tables outside the application's schema.
	publishedTargets = "SELECT coalesce(string_agg(schemaname || '.' || tablename, ' '), '') " +
		"FROM pg_publication_tables WHERE schemaname <> 'public'"
)

// addTableStores adds the store named "table", whose target has its own server behind a pooler. On
// Postgres it also adds the store "twin", whose target is in the captured database. It returns the
// fault of the target's server.
func (c *storeCluster) addTableStores() storeFault {
	t := c.t
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{})
	must(t, err)
	t.Cleanup(func() { noError(t, server.Close()) })

	c.tables = map[string]string{"table": server.URL("postgres")}
	if c.db.url != "" {
		c.tables["twin"] = c.db.url
	}

	for name, url := range c.tables {
		execute(t, url, createCopy)
		if name == "table" {
			url = sharePool(t, server, "postgres")
		}
		// The pass after a crash must not delay the test.
		c.text += fmt.Sprintf("- name: %s\n  table: %s.products\n  query: |\n%s\n"+
			"  postgres: {url: %q, table: search.products}\n  reconcile_share: 100%%\n",
			name, c.db.schema, indent(indent(storeQuery)), url)
	}

	return storeFault{"a crashed target database", func() func() {
		noError(t, server.Kill())
		return func() { noError(t, server.Start(t.Context())) }
	}}
}

// tableDifference returns a difference between the tables and the query's rows, or "".
func (c *storeCluster) tableDifference(want map[int64]string) string {
	for name, url := range c.tables {
		got, err := (&pgClient{url: url}).rows(c.t.Context(), "SELECT id, text FROM search.products")
		if err != nil {
			return err.Error()
		}
		if problem := diffTexts(got, want); problem != "" {
			return "store " + name + ": " + problem
		}
	}
	return ""
}

// tableFixture is a node with the embedded broker, whose store writes to the captured database.
type tableFixture struct {
	*sandbox
	t        *testing.T
	database string
	query    string // that the table should equal
}

func (f *tableFixture) expectOutput(wantCode int, args []string, want ...string) string {
	f.t.Helper()
	out, errs, code := f.command(f.t, args...)
	if problem := missingText("the output of "+args[0], out+errs, want...); problem != "" || code != wantCode {
		f.t.Fatalf("got exit status %d, want %d: %s", code, wantCode, cmp.Or(problem, out+errs))
	}
	return out + errs
}

// runPrintedSQL runs the statements that a command has printed.
func (f *tableFixture) runPrintedSQL(output string) {
	f.t.Helper()
	printed := regexp.MustCompile(`(?m)^ +((?:CREATE|ALTER|GRANT) .*;)$`)
	for _, statement := range printed.FindAllStringSubmatch(output, -1) {
		execute(f.t, f.database, statement[1])
	}
}

func (f *tableFixture) edit(old, instead string) {
	f.t.Helper()
	f.editFile(f.file, old, instead)
}

func (f *tableFixture) editQuery(old, instead string) {
	f.t.Helper()
	f.editFile(filepath.Join(f.dir, "products.sql"), old, instead)
}

func (f *tableFixture) editFile(file, old, instead string) {
	f.t.Helper()
	text, err := os.ReadFile(file)
	must(f.t, err)
	if !strings.Contains(string(text), old) {
		f.t.Fatalf("got no %q in\n%s", old, text)
	}
	must(f.t, os.WriteFile(file, []byte(strings.Replace(string(text), old, instead, 1)), 0o600))
}

func (f *tableFixture) countDifferingRows(table, columns string) int64 {
	rows := "SELECT ROW(" + columns + ")::text FROM "
	const sql = "SELECT count(*) FROM " +
		"((%[1]s(%[2]s\n) q EXCEPT %[1]s%[3]s) UNION ALL (%[1]s%[3]s EXCEPT %[1]s(%[2]s\n) q)) d"
	return query[int64](f.t, f.database, fmt.Sprintf(sql, rows, f.query, table))
}

func (f *tableFixture) awaitEqual(after string) {
	f.t.Helper()
	eventually(f.t, 3*time.Minute, func() string {
		sleep(f.t, 200*time.Millisecond)
		if n := f.countDifferingRows("search.products", "id, name, price, tags, category, skus"); n > 0 {
			return fmt.Sprintf("after %s: got %d differing rows, want none", after, n)
		}
		return ""
	})
}

func (f *tableFixture) awaitError(parts ...string) {
	f.t.Helper()
	f.awaitStores(f.t, fmt.Sprint(parts), func(all []api.Store) bool {
		return slices.ContainsFunc(all, func(one api.Store) bool {
			return missingText("", fmt.Sprint(health.SingleStoreProblems(&one)), parts...) == ""
		})
	})
}

func TestStore_KeepsPostgresTableEqualToQuery(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	server := devtest.Postgres(t)
	s := &tableFixture{t: t, database: devtest.DatabaseOnPostgres(t, server), query: shopQuery}
	s.sandbox = &sandbox{binary: binary(t, raceBuild), dir: t.TempDir(), http: devtest.FreeAddress(t)}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	execute(t, s.database, shopSchema)
	must(t, os.WriteFile(filepath.Join(s.dir, "products.sql"), []byte(shopQuery), 0o600))

	target := []string{"init", "--store", "postgres=" + s.database, "--table"}
	s.runPrintedSQL(s.expectOutput(0, slices.Concat(target, []string{
		"products", "--query", "products.sql", "--database", s.database,
		"--brokers", "embedded", "--listen", s.http, "--tables", "*.*",
	}), `CREATE TABLE "search"."products"`))

	s.expectOutput(0, []string{"check"}, "the postgres target responds, and accepts the sample document")
	s.expectOutput(0, append(target, "variants"), "Add to the stores section", `CREATE TABLE "search"."variants"`)
	// With the default topic, a store could not read search.products beside public.products.
	s.edit(`- match: "*.*"`, "- topic: '{schema}.{table}'\n        match: '*.*'")
	s.edit("  token: ", "  token: "+operatorToken+" # instead of ")
	s.edit("    postgres:\n      url: ", "    reconcile_share: 100%\n    postgres:\n      url: ")

	// Rows of another program are replaced only by 'store adopt'.
	execute(t, s.database, "INSERT INTO search.products (id) VALUES (9000)",
		"ALTER TABLE search.products ADD note text DEFAULT 'mine'")

	s.start(t)
	s.awaitError("rows that kafkasync has not written", "store adopt products")
	s.mustRun(t, "store", "adopt", "products", "--yes")
	s.awaitFollowing(t)

	execute(t, s.database, "UPDATE categories SET name = 'cups' WHERE id = 8", "DELETE FROM products WHERE id = 9")
	s.mustRun(t, "store", "wait", "products", "--strict")
	if n := s.countDifferingRows("search.products", "id, name, price, tags, category, skus"); n > 0 {
		t.Fatalf("after 'store wait': got %d differing rows, want none", n)
	}
	if got := query[string](t, s.database, publishedTargets); got != "" {
		t.Errorf("got the captured tables %s, want neither the target nor its state", got)
	}

	execute(t, s.database, "ALTER TABLE search.products ADD CONSTRAINT cheap CHECK (price < 1000)",
		"UPDATE products SET price = 1000 WHERE id = 7")
	s.awaitStores(t, "a rejected row", func(all []api.Store) bool { return len(all[0].Rejected) > 0 })
	if out, _, _ := s.command(t, "store", "list"); !strings.Contains(out, "cheap") { // the reason needs the token
		t.Errorf("got\n%s\nwant the violated constraint", out)
	}
	execute(t, s.database, "UPDATE products SET price = 1 WHERE id = 7")
	s.awaitFollowing(t)

	s.checkTargetIsRepaired(server)
	s.checkQueryChange()
	s.checkFeedsAnotherStore()
}

func (f *tableFixture) checkTargetIsRepaired(server *devstack.Postgres) {
	t := f.t
	execute(t, f.database, "UPDATE search.products SET name = 'edited' WHERE id = 1",
		"DELETE FROM search.products WHERE id = 2",
		"INSERT INTO search.products (id) VALUES (9001)")
	f.mustRun(t, "store", "verify", "products", "--repair")
	f.awaitEqual("manual edits")

	execute(t, f.database, "TRUNCATE search.products")
	f.awaitEqual("a TRUNCATE")

	dump, err := server.Command(t.Context(), "pg_dump",
		"--schema", "search", "--schema", "kafkasync", "--format", "custom", f.database).Output()
	must(t, err)

	execute(t, f.database, "UPDATE products SET name = 'after the dump' WHERE id < 50",
		"DELETE FROM products WHERE id = 60")
	f.awaitEqual("a dump")

	restore := server.Command(t.Context(), "pg_restore", "--clean", "--single-transaction", "--dbname", f.database)
	restore.Stdin = bytes.NewReader(dump)
	if out, err := restore.CombinedOutput(); err != nil {
		t.Fatalf("pg_restore: %v\n%s", err, out)
	}
	f.awaitEqual("a restored dump")
	f.awaitFollowing(t)
}

func (f *tableFixture) checkQueryChange() {
	t := f.t
	f.editQuery("SELECT p.id,", "SELECT p.id, p.category_id,")
	const alter = `ALTER TABLE "search"."products" ADD COLUMN "category_id" bigint;`
	output := f.expectOutput(1, []string{"check"}, alter)
	f.mustRun(t, "reload")
	f.awaitError(alter)
	execute(t, f.database, "UPDATE products SET name = 'teapot' WHERE id = 1")
	f.awaitEqual("a query that does not fit the table")

	f.runPrintedSQL(output)
	f.query = strings.Replace(shopQuery, "p.id,", "p.id, p.category_id,", 1)
	devtest.Until(t, 3*time.Minute, "the new column is filled", func() bool {
		return f.countDifferingRows("search.products", "id, category_id") == 0
	})

	f.awaitFollowing(t)
	if !query[bool](t, f.database, "SELECT bool_and(note = 'mine') FROM search.products") {
		t.Error("got a changed note, want the store to leave alone a column that its query does not return")
	}

	f.editQuery("-- one row", "WHERE p.id < 10 -- one row")
	f.mustRun(t, "reload")
	f.awaitError("the previous query stays in use")
	f.editQuery("WHERE p.id < 10 -- one row", "-- one row")
}

// checkFeedsAnotherStore adds a store that reads the first store's target, and then closes the
// cycle.
func (f *tableFixture) checkFeedsAnotherStore() {
	t := f.t
	execute(t, f.database, "CREATE TABLE search.names (id bigint PRIMARY KEY, name text)")

	awaitPublished := func(want string) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			if got := query[string](t, f.database, publishedTargets); got != want {
				return fmt.Sprintf("got the captured tables %q, want %q", got, want)
			}
			return ""
		})
	}
	awaitPublished("search.names") // by the wildcard, as long as the table is no target

	const names = "\nstores:\n  - {name: names, table: search.products, " +
		"query: 'SELECT id, name FROM search.products', postgres: {url: %q, table: search.names}}\n"
	f.edit("\nstores:\n", fmt.Sprintf(names, f.database))
	f.mustRun(t, "reload")
	f.awaitStores(t, "two stores", func(all []api.Store) bool { return len(all) == 2 })
	f.awaitFollowing(t)

	execute(t, f.database, "UPDATE products SET name = 'kettle' WHERE id = 1")
	devtest.Until(t, 3*time.Minute, "the second table equals the query", func() bool {
		return f.countDifferingRows("search.names", "id, name") == 0
	})
	awaitPublished("search.products")

	f.editQuery("p.name,", "(SELECT n.name FROM search.names n WHERE n.id = p.id),")
	f.expectOutput(1, []string{"check"}, "the store depends on its own target",
		"search.names, the target of store names")
	f.mustRun(t, "reload")
	f.awaitError("the store depends on its own target")
}
