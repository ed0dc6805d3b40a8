package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// randomBusyChange changes a column that storeQuery does not read, or gives a category one of a few
// names, so that names change back. The long ones are in TOAST.
func randomBusyChange(r *rand.Rand) string {
	set := []string{
		"visits = visits + 1", "visits = visits + 1", "name = 'a'", "name = 'b'", "name = REPEAT('a ', 1500)",
		"name = REPEAT('b ', 1500)",
	}
	return fmt.Sprintf("BEGIN; UPDATE categories SET %s WHERE id = %d; COMMIT", set[r.IntN(len(set))], r.IntN(12))
}

func TestStores_MatchQueryWithBusyRowsUnderFaults(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			w := newStoreCluster(t, start(t))
			for _, s := range w.sandboxes {
				s.binary = binary(t,
					hurriedBuild.with("testdata/frequent_passes.patch").with("testdata/no_burst.patch"))
			}

			widen := "MODIFY name VARCHAR(4000)"
			rewrite := "DROP name, ADD name VARCHAR(4000) DEFAULT 'rewritten'"
			if name == "postgres" {
				widen = "ALTER name TYPE text, ALTER name SET STORAGE EXTERNAL, REPLICA IDENTITY DEFAULT"
				rewrite = "ALTER name TYPE text USING 'rewritten', ALTER name SET STORAGE EXTERNAL"
			}
			w.db.exec("ALTER TABLE categories ADD visits INT DEFAULT 0, " + widen)

			faults := append(w.faults(), storeFault{"DDL that an update takes back", func() func() {
				return func() {
					w.db.exec("UPDATE categories SET name = 'a'")
					w.db.exec("ALTER TABLE categories " + rewrite)
					w.awaitEqual("DDL")
					w.db.exec("UPDATE categories SET name = 'a'")
				}
			}})

			for _, share := range []string{"off", "100%"} {
				w.busy = true
				w.keys = "\n  repeat_share: 1%\n  background_share: " + share
				w.startAll()
				for _, i := range w.r.Perm(len(faults)) {
					w.runFault(faults[i], 150)
					w.checkNoDrift(faults[i].name)
				}
				for _, p := range w.storeProcs {
					p.kill(t)
				}
			}
		})
	}
}

// busyFixture is a node with a cache of 1,000 products in two categories, which nothing but the
// pipeline keeps current.
type busyFixture struct {
	*storeFixture
	db   *sourceDB
	read func() map[int64]string
}

// busyQuery joins by a column that is not the key, and does not read the key. Its condition is
// slow, so that deferred rows wait long for their turn.
const busyQuery = "SELECT p.id, c.name AS text FROM products p LEFT JOIN categories c ON c.code = p.category" +
	" WHERE CHAR_LENGTH(REVERSE(REPEAT(CONCAT(p.id), 4000))) > 0"

func newBusyFixture(t *testing.T, db *sourceDB, partitions string) *busyFixture {
	db.exec(`CREATE TABLE categories (pk BIGINT PRIMARY KEY, code INT, name TEXT, visits INT) ` + partitions + `;
		CREATE INDEX by_code ON categories (code);
		CREATE TABLE products (id BIGINT PRIMARY KEY, category INT); CREATE INDEX of_category ON products (category);
		INSERT INTO categories VALUES (0, 0, 'old', 0), (1, 1, 'old', 0);
		INSERT INTO products VALUES ` + thousandRows(func(id int) string { return strconv.Itoa(id % 2) }))

	cache, target := startDedicatedCache(t)
	s := &busyFixture{newStoreFixtureOn(t, "embedded", db, productsRule), db, func() map[int64]string {
		return cachedTexts(t, cache, "p:", 1000)
	}}

	s.baseConfig = withPipelineKey(withoutBackgroundPasses(s.baseConfig), "repeat_share: 0.1%")
	s.run(busyQuery, map[string]string{"cache": target})
	s.requireEqualAfterWait()
	return s
}

func (f *busyFixture) requireEqualAfterWait() {
	f.t.Helper()
	f.mustRun(f.t, "store", "wait", "cache", "--strict", "--timeout", "110s")
	want, err := f.db.rows(f.t.Context(), "SELECT id, COALESCE(text, '') FROM ("+busyQuery+") q")
	must(f.t, err)
	if problem := diffTexts(f.read(), want); problem != "" {
		f.t.Fatal(problem)
	}
}

func (f *busyFixture) categories() (table api.StoreTable) {
	f.awaitStores(f.t, "the store's tables", func(all []api.Store) bool {
		at := slices.IndexFunc(all[0].Tables, func(t api.StoreTable) bool {
			return strings.HasSuffix(t.Name, ".categories")
		})
		if at >= 0 {
			table = all[0].Tables[at]
		}
		return at >= 0
	})
	return table
}

func TestStore_KeepsDeferredRowAcrossRestart(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBusyFixture(t, start(t), "")

			n := 0
			deferRows := func() {
				eventually(t, 3*time.Minute, func() string {
					n++
					s.db.exec(fmt.Sprintf("UPDATE categories SET name = 'name %d'", n))
					if d := s.categories().Deferred; d == nil || d.StaleSeconds < 3 || d.Column != "name" {
						return fmt.Sprintf("got the deferred rows %+v, want some for the column name", d)
					}
					return ""
				})
			}

			deferRows()
			s.requireEqualAfterWait()

			deferRows()
			eventually(t, time.Minute, func() string { // the checkpoint passes the last change meanwhile
				d := s.categories().Deferred
				if d == nil { // they have had their turn
					deferRows()
				}
				if d == nil || d.StaleSeconds < 6 {
					return "no row has been deferred for six seconds"
				}
				return ""
			})

			s.node.terminate(t)
			s.node = s.start(t)
			s.requireEqualAfterWait()
		})
	}
}

func TestStore_SkipsUnreadColumnWithDefaultIdentity(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	// Autovacuum would make Postgres describe the table again. So can the DDL of other tests on a
	// shared server, by overflowing the queue of cache invalidations.
	for name, partitions := range map[string]string{
		"a table": "WITH (autovacuum_enabled = off)",
		"partitions": `PARTITION BY LIST (pk);
			CREATE TABLE zero PARTITION OF categories FOR VALUES IN (0) WITH (autovacuum_enabled = off);
			CREATE TABLE rest PARTITION OF categories DEFAULT WITH (autovacuum_enabled = off)`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBusyFixture(t, newPostgresDBOn(t, startDedicatedPostgres(t, "")), partitions)

			const visit = "UPDATE categories SET visits = visits + 1"
			for _, step := range []struct {
				sql     string
				updates int // -1: any number
			}{
				{visit + "; " + visit, -1},
				{visit, 0},
				{
					"UPDATE categories SET name = (SELECT string_agg(md5(n::text), '') " +
						"FROM generate_series(1, 200) n) WHERE pk = 1",
					500,
				},
				{visit, 0},
				{"UPDATE categories SET name = 'old' WHERE pk = 1", 500},
				{"UPDATE categories SET code = 7 WHERE pk = 1", 500},
				{"ALTER TABLE categories ALTER name TYPE text USING 'rewritten'", -1},
				{"UPDATE categories SET name = 'old' WHERE pk = 0", 500},
			} {
				before := s.categories().Updates
				s.db.exec(step.sql)
				s.requireEqualAfterWait()
				if got := int(s.categories().Updates - before); step.updates >= 0 && got != step.updates {
					t.Errorf("%s: got %d updates, want %d", step.sql, got, step.updates)
				}
			}

			s.awaitMetrics(t, fmt.Sprintf(`kafkasync_store_updates_total{store="cache",table="public.categories"} %d`,
				s.categories().Updates))
		})
	}
}
