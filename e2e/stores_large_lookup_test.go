package e2e_test

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStore_ResumesLargeLookupAfterKillAndSecondChange(t *testing.T) {
	tier.Set(t, tier.Stores)
	const query = "SELECT p.id, c.name AS text FROM products p JOIN categories c ON c.id = p.category"
	const products, inCategory, page = 50_000, 40_000, 5000

	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			db.exec(`CREATE TABLE categories (id BIGINT PRIMARY KEY, name TEXT);
				INSERT INTO categories VALUES (0, 'old'), (1, 'old');
				CREATE TABLE products (id BIGINT PRIMARY KEY, category BIGINT);
				CREATE INDEX of_category ON products (category);
				INSERT INTO products VALUES ` + thousandRows(func(id int) string { return strconv.Itoa(min(id%5, 1)) }))
			db.exec(fmt.Sprintf(`INSERT INTO products SELECT a.id + 1000 * b.id, a.category `+
				`FROM products a, products b WHERE b.id < %d`, products/1000))

			cache, target := startDedicatedCache(t)
			s := newStoreFixture(t, db)
			s.baseConfig = withoutBackgroundPasses(s.baseConfig)
			s.run(query, map[string]string{"cache": target})
			s.mustRun(t, "store", "wait", "cache", "--strict", "--timeout", "170s")

			s.baseConfig = withPipelineKey(s.baseConfig, "backfill_rate: 1000")
			s.run(query, map[string]string{"cache": target})
			s.awaitFollowing(t)

			awaitUnsent := func(atMost int) (unsent int) {
				s.awaitStores(t, "a large lookup in progress", func(all []api.Store) bool {
					for _, table := range all[0].Tables {
						if table.Deferred != nil {
							unsent = table.Deferred.Unsent
						}
					}
					return unsent > 0 && unsent <= atMost
				})
				return unsent
			}

			db.exec("UPDATE categories SET name = 'first' WHERE id = 1")
			awaitUnsent(inCategory - 3*page)
			s.run(query, map[string]string{"cache": target}) // kills the node
			if unsent := awaitUnsent(inCategory); unsent > inCategory-2*page {
				t.Errorf("got %d documents to go after the restart, want the lookup to resume", unsent)
			}

			db.exec("UPDATE categories SET name = 'second' WHERE id = 1")
			s.mustRun(t, "store", "wait", "cache", "--strict", "--timeout", "170s")

			want, err := db.rows(t.Context(), query)
			must(t, err)
			if problem := diffTexts(cachedTexts(t, cache, "p:", products), want); problem != "" {
				t.Error(problem)
			}

			status, err := s.fullStatus(t.Context())
			must(t, err)
			if r := status.Stores[0].Reconciliation; r != nil && (r.Checked > 0 || r.Pending != "") {
				t.Errorf("got %+v, want no pass", r)
			}
		})
	}
}
