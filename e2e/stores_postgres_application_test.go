package e2e_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// sharePool starts a PgBouncer in transaction mode, and returns its URL. Until the test ends, an
// application uses the same pool, and fails the test if one of its settings changes.
func sharePool(t *testing.T, server *devstack.Postgres, database string) string {
	t.Helper()
	devtest.InstallComponents(t, devstack.ComponentPgBouncer)
	pooler, err := devstack.StartPgBouncer(t.Context(), server, devstack.PgBouncerConfig{Mode: "transaction"})
	must(t, err)

	settings := func(ctx context.Context) (all map[string]string, err error) {
		conn, err := pgx.Connect(ctx, pooler.URL(database))
		if err != nil {
			return nil, err
		}
		defer func() { _ = conn.Close(ctx) }()
		err = conn.QueryRow(ctx, "SELECT json_object_agg(name, setting) FROM pg_settings",
			pgx.QueryExecModeExec).Scan(&all)
		return all, err
	}

	var application sync.WaitGroup
	t.Cleanup(func() {
		application.Wait()
		noError(t, pooler.Close())
	})
	want, err := settings(t.Context())
	must(t, err)

	application.Go(func() {
		samples := 0
		for wait.For(t.Context(), 250*time.Millisecond) {
			got, err := settings(t.Context())
			if err != nil { // tests crash the server
				continue
			}
			samples++
			for name := range want {
				if got[name] != want[name] {
					t.Errorf("the application got %s = %q, want %q", name, got[name], want[name])
					return
				}
			}
		}

		if samples == 0 {
			t.Error("got no reading of the application's settings, want at least one")
		}
	})
	return pooler.URL(database)
}

const (
	pricesStore = "\n  - {name: prices, table: public.products, query: 'SELECT id, price FROM products', " +
		"postgres: {url: %q, table: public.prices}}"
	doubledStore = "\n  - {name: doubled, table: public.products, " +
		"query: 'SELECT p.id, 2 * s.price AS price FROM products p JOIN prices s USING (id)', " +
		"postgres: {url: %q, table: public.doubled}}"
)

// newPricesFixture has a config file that ends with an empty stores section.
func newPricesFixture(t *testing.T, program string) *tableFixture {
	s := &tableFixture{t: t, database: devtest.Database(t), query: "SELECT id, price FROM products"}
	s.sandbox = &sandbox{binary: program, dir: t.TempDir(), http: devtest.FreeAddress(t)}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	execute(t, s.database, `CREATE TABLE products (id int PRIMARY KEY, price numeric(8,2));
		CREATE TABLE prices (LIKE products INCLUDING ALL);
		CREATE TABLE doubled (id int PRIMARY KEY, price numeric);
		INSERT INTO products SELECT generate_series(1, 500), 1.5`)
	s.write(t, fmt.Sprintf("kafka: embedded\nhttp: {listen: %q, token: %s}\n"+
		"pipelines:\n  - {name: shop, source: {postgres: {url: %q, slot: %s}}}\nstores:",
		s.http, operatorToken, s.database, query[string](t, s.database, "SELECT current_database()")))
	return s
}

func (f *tableFixture) waitStrictly(store string) {
	f.t.Helper()
	f.mustRun(f.t, "store", "wait", store, "--strict", "--timeout", "3m")
	if n := f.countDifferingRows("prices", "id, price"); n > 0 {
		f.t.Fatalf("after 'store wait': got %d differing rows, want none", n)
	}
}

func TestTableTarget_FollowsMigrationsAndLeavesNothing(t *testing.T) {
	tier.Set(t, tier.Targets)
	t.Parallel()

	s := newPricesFixture(t, binary(t, raceBuild))
	pooled := sharePool(t, devtest.Postgres(t), query[string](t, s.database, "SELECT current_database()"))
	stores := fmt.Sprintf("stores:"+pricesStore+doubledStore, pooled, pooled)
	s.edit("stores:", stores)

	s.edit("SELECT id, price", "SELECT id, misspelled")
	checked := s.expectOutput(1, []string{"check"})
	if strings.Count(oneLine(checked), `"misspelled" does not exist`) != 1 {
		t.Errorf("got\n%s\nwant the query's error once", checked)
	}

	s.edit("misspelled", "price")
	s.start(t)
	s.waitStrictly("doubled")

	// A wait covers the store whose target the query reads.
	execute(t, s.database, `CREATE FUNCTION slowly() RETURNS trigger LANGUAGE plpgsql 
			AS 'BEGIN PERFORM pg_sleep(2); RETURN NEW; END';
		CREATE TRIGGER slowly BEFORE UPDATE ON prices FOR EACH ROW WHEN (NEW.price = 4) EXECUTE FUNCTION slowly()`)
	s.waitStrictly("doubled")
	execute(t, s.database, "UPDATE products SET price = 4 WHERE id = 1")
	s.waitStrictly("doubled")
	if got := query[string](t, s.database, "SELECT price::text FROM doubled WHERE id = 1"); got != "8.00" {
		t.Errorf("got the price %s, want 8.00", got)
	}

	execute(t, s.database, "DROP TRIGGER slowly ON prices; ALTER TABLE products ALTER price TYPE numeric",
		"UPDATE products SET price = 1.2345 WHERE id = 1")
	s.expectOutput(1, []string{"store", "wait", "prices", "--strict", "--timeout", "3m"}, "numeric(8,2)")
	s.expectOutput(0, []string{"store", "wait", "doubled", "--timeout", "3m"}, "Not included", "numeric(8,2)")
	s.awaitError(`ALTER COLUMN "price" TYPE numeric`)
	s.followFix(t, "prices", condition.Mismatch, fixByHand(t, `ALTER COLUMN "price" TYPE numeric`, func() {
		s.runPrintedSQL(s.expectOutput(1, []string{"check"}))
	}))
	s.waitStrictly("prices")

	execute(t, s.database, "TRUNCATE prices; ALTER TABLE prices ADD FOREIGN KEY (id) REFERENCES products")
	s.waitStrictly("prices")
	s.awaitError("prices_id_fkey")
	s.expectOutput(0, []string{"check"}, "DROP CONSTRAINT prices_id_fkey")

	s.edit(stores, "stores: []")
	s.mustRun(t, "reload")
	// The remaining commands need only the node's address. They get a copy of the file, because the
	// store process may not have reloaded it yet.
	text, err := os.ReadFile(s.file)
	must(t, err)
	s.file += ".copy"
	s.write(t, strings.Replace(string(text), "stores: []", "", 1))
	s.expectOutput(1, []string{"pipeline", "drop", "shop"}, "doubled")

	for _, name := range []string{"prices", "doubled"} {
		output := s.expectOutput(0, []string{"store", "drop", name, "--yes"}, "public."+name)
		execute(t, s.database, regexp.MustCompile(`(?m)^ +(DROP|DO) .*`).FindAllString(output, -1)...)
	}

	s.mustRun(t, "pipeline", "drop", "shop", "--yes")
	execute(t, s.database, "DROP SCHEMA kafkasync") // fails unless it is empty

	const leftovers = "SELECT EXISTS (TABLE pg_publication) " +
		"OR EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())"
	if query[bool](t, s.database, leftovers) {
		t.Error("got a slot or a publication, want neither")
	}
}

func TestTableTarget_IsNotReloadedAfterUpgrade(t *testing.T) {
	tier.Set(t, tier.Soak)

	s := newPricesFixture(t, release(t, "09dd229d"))
	s.edit("stores:", fmt.Sprintf("stores:"+pricesStore, s.database))
	execute(t, s.database, "ALTER TABLE prices ADD FOREIGN KEY (id) REFERENCES products") // a new store would wait

	old := s.start(t)
	s.waitStrictly("prices")
	old.terminate(t)

	versionsTable := query[string](t, s.database,
		"SELECT 'kafkasync.' || tablename FROM pg_tables WHERE tablename LIKE 'store%versions'")
	versions := "SELECT sum(version)::text FROM " + versionsTable + " WHERE key <> '1'"
	want := query[string](t, s.database, versions)

	s.binary = binary(t, raceBuild)
	s.start(t)
	execute(t, s.database, "UPDATE products SET price = 2 WHERE id = 1")
	s.waitStrictly("prices")
	s.mustRun(t, "store", "verify", "prices")
	if got := query[string](t, s.database, versions); got != want {
		t.Errorf("got versions that add up to %s, want the unchanged %s", got, want)
	}
}
