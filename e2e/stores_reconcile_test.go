package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// storeSite is a single node whose stores the test configures.
type storeSite struct {
	*site
	t     *testing.T
	table string
	plain string // the config file without stores
	node  *node
}

func newStoreSite(t *testing.T, db *sourceDB) *storeSite {
	return newStoreSiteOn(t, fmt.Sprintf("brokers: [%s]\ntopics: {partitions: 2}", devtest.Kafka(t).Brokers()), db, productsRule)
}

func newStoreSiteOn(t *testing.T, kafka string, db *sourceDB, rules string) *storeSite {
	s := &storeSite{t: t, table: db.schema + ".products"}
	s.site = newSite(t, raced, kafka, strings.Replace(db.pipeline(fmt.Sprintf(rules, db.schema, devtest.Topic(t))), "backfill: off", "backfill: all", 1))
	s.addToken(t)
	text, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}
	s.plain = string(text)
	return s
}

// run restarts the node with one store of the query per target. targets is keyed by store name.
func (s *storeSite) run(query string, targets map[string]string) {
	if s.node != nil {
		s.node.kill(s.t)
	}
	var text strings.Builder
	for name, target := range targets {
		fmt.Fprintf(&text, "- {name: %s, table: %s, query: %q, reconcile_share: 50%%, %s}\n", name, s.table, query, target)
	}
	s.write(s.t, s.plain+"stores:\n"+text.String())
	s.node = s.start(s.t)
}

func ownCache(t *testing.T) (cache *goredis.Client, target string) {
	server := devtest.StartDedicatedRedis(t, devstack.RedisConfig{})
	cache = goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	t.Cleanup(func() { noError(t, cache.Close()) })
	return cache, fmt.Sprintf("redis: {url: %q, prefix: 'p:'}", server.URL())
}

const productsRule = "- {match: %s.products, topic: '%s', delay: 0}"

func TestStore_StaysInSyncWithMaterializedView(t *testing.T) {
	tier.Set(t, tier.Stores)
	// in simulated time: TestStore_PicksUpMaterializedViewRefresh
	tier.Set(t, tier.Soak)
	t.Parallel()
	db := newPostgresDB(t)
	db.exec(`CREATE TABLE products (id BIGINT PRIMARY KEY, stock INT); INSERT INTO products SELECT n, 1 FROM generate_series(1, 200) n;
		CREATE MATERIALIZED VIEW stocked AS SELECT id, stock FROM products WHERE stock > 0; CREATE INDEX ON stocked (id)`)
	cache, target := ownCache(t)
	s := newStoreSite(t, db)
	s.run("SELECT p.id, v.stock FROM products p JOIN stocked v ON v.id = p.id", map[string]string{"cache": target})
	has := func(documents int, first string) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			if n, got := len(cache.Keys(t.Context(), "p:[0-9]*").Val()), cache.Get(t.Context(), "p:1").Val(); n != documents || got != first {
				return fmt.Sprintf("got %d documents and %s, want %d and %s", n, got, documents, first)
			}
			return ""
		})
	}
	refresh := func(update string) {
		db.exec(update)
		s.mustRun(t, "store", "wait", "cache") // so that no pending message picks up the refresh
		db.exec("REFRESH MATERIALIZED VIEW stocked")
	}
	has(200, `{"id":1,"stock":1}`)
	refresh("UPDATE products SET stock = CASE id WHEN 1 THEN 5 ELSE 0 END WHERE id <= 11")
	has(190, `{"id":1,"stock":5}`)

	refresh("UPDATE products SET stock = 0 WHERE id > 1")
	s.awaitStores(t, "that it holds the deletes", func(all []api.Store) bool {
		return all[0].Reconciliation != nil && all[0].Reconciliation.HeldDeletes == 189
	})
	has(190, `{"id":1,"stock":5}`)
	s.mustRun(t, "store", "verify", "cache", "--repair")
	has(1, `{"id":1,"stock":5}`)
}

func TestStore_QueryChangeCannotMassDeleteFromRedisOrHTTPTarget(t *testing.T) {
	tier.Set(t, tier.Soak) // in simulated time: TestStore_NewQueryThatDropsMostDocumentsWaitsForOperatorApproval
	t.Parallel()
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, active BOOL); INSERT INTO products SELECT n, n > 1 FROM generate_series(1, 100) n")
	cache, target := ownCache(t)
	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)
	targets := map[string]string{"cache": target, "app": fmt.Sprintf("http: {url: %q}", server.URL)}
	have := func(documents int) {
		t.Helper()
		eventually(t, time.Minute, func() string {
			app.mu.Lock()
			defer app.mu.Unlock()
			if n := len(cache.Keys(t.Context(), "p:[0-9]*").Val()); n != documents || len(app.docs) != documents {
				return fmt.Sprintf("got %d documents in Redis and %d in the receiver, want %d", n, len(app.docs), documents)
			}
			return ""
		})
	}
	s := newStoreSite(t, db)
	s.run("SELECT id FROM products WHERE active", targets)
	s.awaitFollowing(t)
	have(99)

	s.run("SELECT id FROM products WHERE NOT active", targets)
	s.awaitStores(t, "that both wait for adopt", func(all []api.Store) bool {
		return strings.Contains(all[0].Error, "store adopt app") && strings.Contains(all[1].Error, "store adopt cache")
	})
	if code, _, said := s.post(t, "/api/stores/cache/wait", "{}"); code != http.StatusConflict {
		t.Errorf("store wait: got %d %s, want that it fails at once", code, said)
	}
	db.exec("INSERT INTO products VALUES (101, true)") // the previous query is still maintained
	have(100)
	s.mustRun(t, "store", "adopt", "app", "--yes")
	s.mustRun(t, "store", "adopt", "cache", "--yes")
	have(1)
}

// E2E_WAITS=1000 is the thorough run.
func TestWaitEndpoint_ReturnsOnlyOnceCommittedChangesAreSearchable(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			db := start(t)
			db.exec(storeSchema + "; INSERT INTO categories VALUES (1, 'first')")
			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			s := newStoreSiteOn(t, "embedded", db, storeRules) // as in the CI of an application
			s.run(storeQuery, map[string]string{"search": fmt.Sprintf("opensearch: {url: %q, index: %s}", search.url, search.alias)})
			s.awaitStores(t, "that the node leads", func([]api.Store) bool { return true })
			s.mustRun(t, "store", "wait", "search", "--timeout", "110s") // for the first fill
			search.must(t, http.MethodPut, "/_settings", `{"index.refresh_interval": "-1"}`)
			began, rounds := time.Now(), envInt(t, "E2E_WAITS", 6)
			for i := range rounds {
				word := fmt.Sprintf("word%d", i)
				if i%2 == 0 {
					db.exec(fmt.Sprintf("INSERT INTO products (id, name, category_id) VALUES (%d, '%s', 1)", i, word))
				} else {
					db.exec(fmt.Sprintf("UPDATE categories SET name = '%s'", word))
				}
				var callers sync.WaitGroup
				for range 1 + i%3 {
					callers.Go(func() {
						code, _, said := s.post(t, "/api/stores/search/wait", "{}")
						found, err := search.ask(t.Context(), http.MethodGet, "/_search?q=text:"+word, "")
						if code != http.StatusOK || err != nil || !strings.Contains(found, word) {
							t.Errorf("round %d: got %d %s, and then %s %v, want %s found", i, code, said, found, err, word)
						}
					})
				}
				callers.Wait()
			}
			t.Logf("%s a round", time.Since(began)/time.Duration(rounds))
		})
	}
}

func TestStore_BulkUpdateDoesNotDelaySingleEdit(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	const rows = 60_000
	db := newPostgresDB(t)
	db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name TEXT)")
	app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > 10_000 { // so the bulk takes at least a minute
			wait.For(t.Context(), 2*time.Second)
		}
		app.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s := newStoreSite(t, db)
	s.run("SELECT id, name FROM products", map[string]string{"app": fmt.Sprintf("http: {url: %q}", server.URL)})
	s.awaitFollowing(t)
	db.exec(fmt.Sprintf("INSERT INTO products SELECT n, 'bulk' FROM generate_series(1, %d) n", rows))
	received := 0
	eventually(t, 3*time.Minute, func() string {
		// the reader may start after the first
		db.exec("INSERT INTO products VALUES (0, 'edit') ON CONFLICT (id) DO UPDATE SET name = 'edit'")
		sleep(t, 200*time.Millisecond)
		app.mu.Lock()
		defer app.mu.Unlock()
		if received = len(app.docs); app.docs["0"] == nil {
			return "the edit has not arrived"
		}
		return ""
	})
	if received > rows*3/4 {
		t.Errorf("got the edit after %d documents, want it long before the end of the bulk of %d", received, rows)
	}
}

func TestStore_NewQueryUpdatesLiveIndexAfterColumnRename(t *testing.T) {
	tier.Set(t, tier.Stores)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			if name != "postgres" {
				// in simulated time:
				// TestReindex_KeepsOldIndexCurrentAfterColumnRename
				tier.Set(t, tier.Soak)
			}
			db := start(t)
			db.exec("CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(20)); INSERT INTO products VALUES (1, 'a'), (2, 'b'), (3, 'c')")
			search := searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
			targets := map[string]string{"search": fmt.Sprintf("opensearch: {url: %q, index: %s}", search.url, search.alias)}
			s := newStoreSite(t, db)
			s.run("SELECT id, name FROM products", targets)
			s.awaitFollowing(t)

			db.exec("ALTER TABLE products RENAME COLUMN name TO title; UPDATE products SET title = 'teapot' WHERE id = 1")
			// The new index has only a third of the documents and never goes live, so only the old
			// index can show the change.
			s.run("SELECT id, title AS name FROM products WHERE id = 1", targets)
			eventually(t, 2*time.Minute, func() string {
				sleep(t, 200*time.Millisecond)
				if all, err := search.all(t.Context()); err != nil || all["1"]["name"] != "teapot" {
					return fmt.Sprintf("got %v, %v, want the change in the former index", all, err)
				}
				return ""
			})
		})
	}
}
