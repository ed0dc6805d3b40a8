// Package examples_test runs each example as a user would, against real Postgres and Kafka servers
// and a kafkasync node.
package examples_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestMain(m *testing.M) { devtest.Main(m) }

// sqliteExample is an example that keeps a SQLite file equal to the table.
type sqliteExample struct {
	name, store string
	line        []string
	running     *devstack.Program
}

func TestExamples_StayInSyncWithSourceTable(t *testing.T) {
	tier.Set(t, tier.Examples)
	w := newFixture(t)
	python, modules := installPackages(t)
	dir := t.TempDir()
	index := filepath.Join(dir, "index")
	entries := w.startRedis(t)
	sqliteExamples := []*sqliteExample{
		{name: "python", line: []string{python, absPath(t, "python/consumer.py")}},
		{name: "node", line: []string{"node", filepath.Join(modules, "consumer.js")}},
		{
			name: "ruby",
			line: []string{"ruby", "-W0", "-I", absPath(t, "testdata/ruby"), absPath(t, "ruby/consumer.rb")},
		},
	}

	w.exec(t, insertSome, 2000)
	searchindex := w.startExample(t, "searchindex", 1, index, filepath.Join(w.bin, "searchindex"))
	for _, f := range sqliteExamples {
		f.store = filepath.Join(dir, f.name+".db")
		f.running = w.startExample(t, f.name, 0, f.store, f.line...)
	}
	cache := w.startExample(t, "cache", 1, entries.Options().Addr, filepath.Join(w.bin, "cache"))

	seed := tier.Seed(t)
	w.runLoad(t, seed,
		"UPDATE products SET price = price * 0.9",
		"DELETE FROM products WHERE id % 10 = 0",
		"UPDATE products SET id = id + 1000000 WHERE id % 7 = 0")
	w.fillCache(t, cache)

	// Every store must hold rows for the truncate to remove.
	w.awaitConsumed(t, "searchindex", "python", "node", "ruby", "cache")
	w.exec(t, "TRUNCATE products")
	w.exec(t, insertSome, 3000)

	// Read only after the truncate is handled: it has no delay message to evict a row that a reader
	// puts back.
	w.awaitConsumed(t, "cache")
	reading := make(chan struct{})
	go func() {
		defer close(reading)
		w.fillCache(t, cache)
	}()
	w.runLoad(t, seed+1,
		"UPDATE products SET name = name || ' new' WHERE id % 2 = 0",
		"UPDATE products SET price = price + 0.05",
		"DELETE FROM products WHERE id % 10 = 0")
	<-reading

	w.exec(t, "INSERT INTO products (name, price) VALUES ('umbrella', 1)")
	w.awaitConsumed(t, "searchindex", "python", "node", "ruby", "cache")
	w.changeRelated(t)

	for _, f := range sqliteExamples {
		w.terminate(t, f.running)
		plantStaleRow(t, python, f.store)
		f.running = w.startExample(t, f.name, 0, f.store, f.line...)
	}
	w.backfill(t)
	w.awaitLastSweep(t)
	w.backfill(t, "--for", "somebody", "--new")
	foreign := w.awaitSweep(t, "somebody")
	w.awaitConsumed(t, "searchindex", "python", "node", "ruby", "cache")

	w.checkSearch(t, searchindex, "umbrella")
	w.eventually(t, func() string {
		_, body, err := get(t.Context(), "http://"+searchindex.Addr()+"/categories?q=rain")
		return problem(err, strings.Count(string(body), `"`) == 2, "got the categories %s, want one", body)
	})

	w.terminate(t, searchindex) // the test compares the index that it leaves on disk
	want := w.table(t)
	if len(want) < 1000 {
		t.Errorf("got %d rows in the table, want enough to compare", len(want))
	}
	if wrong := differences(w.documents(t), readIndex(t, filepath.Join(index, "products"))); wrong != "" {
		t.Errorf("searchindex: %s", wrong)
	}

	for _, f := range sqliteExamples {
		w.terminate(t, f.running)
		got, newest := readSQLite(t, python, f.store)
		if wrong := differences(want, got); wrong != "" {
			t.Errorf("%s: %s", f.name, wrong)
		}
		if newest >= 2*foreign.Seq {
			t.Errorf("%s: got the version %d, want the backfill for another consumer ignored", f.name, newest)
		}
	}

	w.checkCacheEviction(t, cache, entries)
	w.terminate(t, cache)
}

// changeRelated gives the products categories and variants, changes these, and waits until the
// search index has caught up.
func (f *fixture) changeRelated(t *testing.T) {
	t.Helper()
	for _, sql := range []string{
		"UPDATE products SET category_id = id % 5",
		"INSERT INTO categories SELECT n, 'category ' || n FROM generate_series(0, 4) n",
		"INSERT INTO variants (product_id, name) " +
			"SELECT id, 'size ' || n FROM products, generate_series(1, 1 + id % 3) n",
		"UPDATE variants SET product_id = product_id + 1 WHERE id % 10 = 0",
		"DELETE FROM variants WHERE id % 10 = 1",
		"UPDATE categories SET name = 'rain' WHERE id = (SELECT category_id FROM products WHERE name = 'umbrella')",
	} {
		f.exec(t, sql)
	}
	f.awaitConsumed(t, "searchindex")
	f.awaitTouches(t)
	f.awaitConsumed(t, "searchindex")
}

// installPackages installs the dependencies of the examples in other languages. It returns the
// Python interpreter and the directory of the Node script.
func installPackages(t *testing.T) (python, modules string) {
	t.Helper()
	if err := devstack.Install(t.Context(), t.Output(), devstack.ComponentRuby); err != nil {
		t.Fatal(err)
	}

	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "example-python",
		readFile(t, "python/requirements.txt"))
	if err != nil {
		t.Fatal(err)
	}

	installed, err := devstack.InstallNodePackages(t.Context(), t.Output(), "example-node",
		readFile(t, "node/package.json"), readFile(t, "node/package-lock.json"))
	if err != nil {
		t.Fatal(err)
	}

	// Node resolves packages relative to the script's real path.
	modules = t.TempDir()
	for _, name := range []string{"consumer.js", "package.json"} {
		if err := os.WriteFile(filepath.Join(modules, name), readFile(t, "node/"+name), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Symlink(filepath.Join(installed, "node_modules"), filepath.Join(modules, "node_modules")); err != nil {
		t.Fatal(err)
	}
	return python, modules
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func absPath(t *testing.T, path string) string {
	t.Helper()
	path, err := filepath.Abs(path)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// startRedis starts a Redis and returns a client for it.
func (f *fixture) startRedis(t *testing.T) *redis.Client {
	t.Helper()
	if err := devstack.Install(t.Context(), t.Output(), devstack.ComponentRedis); err != nil {
		t.Fatal(err)
	}
	server := f.run(t, "redis", 1, func(_ string, ports []int) []string {
		return []string{"redis-server", "--bind", "127.0.0.1", "--port", strconv.Itoa(ports[0]), "--save", ""}
	}, func(ctx context.Context, ports []int) bool {
		client := redis.NewClient(&redis.Options{Addr: net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0]))})
		defer client.Close()
		return client.Ping(ctx).Err() == nil
	})

	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	})
	return client
}

// fillCache requests some products, which puts them in the cache.
func (f *fixture) fillCache(t *testing.T, cache *devstack.Program) {
	t.Helper()
	var ids []int64
	const query = "SELECT array_agg(id) FROM (SELECT id FROM products LIMIT 500) few"
	if err := f.primary.QueryRow(t.Context(), query).Scan(&ids); err != nil {
		t.Error(err)
	}
	for _, id := range ids {
		code, body, err := get(t.Context(), fmt.Sprintf("http://%s/products/%d", cache.Addr(), id))
		if err != nil || code >= 500 {
			t.Errorf("product %d: got %d, %s (%v)", id, code, body, err)
		}
	}
}

// checkSearch checks that a search finds the product with the given name.
func (f *fixture) checkSearch(t *testing.T, searchindex *devstack.Program, word string) {
	t.Helper()
	var want string
	if err := f.primary.QueryRow(t.Context(), "SELECT id FROM products WHERE name = $1", word).Scan(&want); err != nil {
		t.Fatal(err)
	}

	_, body, err := get(t.Context(), "http://"+searchindex.Addr()+"/?q="+word)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	if err := json.Unmarshal(body, &got); err != nil || !slices.Equal(got, []string{want}) {
		t.Errorf("searching for %s: got %s (%v), want %s", word, body, err, want)
	}
}

// checkCacheEviction checks that no stale row stays in the cache, even if a slow reader puts one
// back.
func (f *fixture) checkCacheEviction(t *testing.T, cache *devstack.Program, entries *redis.Client) {
	t.Helper()
	var id int64
	if err := f.primary.QueryRow(t.Context(), "SELECT max(id) FROM products").Scan(&id); err != nil {
		t.Fatal(err)
	}

	page := fmt.Sprintf("http://%s/products/%d", cache.Addr(), id)
	key := fmt.Sprintf("product:%d", id)

	var old []byte
	f.eventually(t, func() string {
		var err error
		if _, old, err = get(t.Context(), page); err != nil {
			t.Fatal(err)
		}

		began := time.Now()
		f.exec(t, "UPDATE products SET name = name || ' again' WHERE id = $1", id)
		f.eventually(t, func() string {
			n, err := entries.Exists(t.Context(), key).Result()
			return problem(err, n == 0, "got %s in the cache after its change, want it evicted", key)
		})

		// Act as a slow reader that loaded the row before the change.
		if err := entries.Set(t.Context(), key, old, 0).Err(); err != nil {
			t.Fatal(err)
		}
		// On a stalled machine the write may come after the delay message. The attempt is then
		// repeated with another change.
		took := time.Since(began)
		return problem(nil, took < delay,
			"got the old row back %s after the change, want it before the delay message", took)
	})

	f.eventually(t, func() string {
		_, body, err := get(t.Context(), page)
		return problem(err, string(body) != string(old), "got the old row %s from the cache, want the new one", body)
	})

	f.fillCache(t, cache)
	f.eventually(t, func() string {
		wrong, count := f.findStaleEntry(t.Context(), entries)
		if count < 400 { // delay messages have just evicted the others
			f.fillCache(t, cache)
			return fmt.Sprintf("got %d cache entries, want at least 400 to compare", count)
		}
		return wrong
	})
}
