package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const lastRelease = "1e3e50db5" // v0.12.0

// touchesRelease is the last release whose stores need touches, and touchRules are the rules that
// it needs for storeQuery.
const (
	touchesRelease = "ab875f55"
	touchRules     = `
- match: %[1]s.categories
  publish: false
  touches: [{%[1]s.products: {where: category_id = $id, changed: [name]}}]
- match: %[1]s.variants
  publish: false
  touches: [{%[1]s.products: {id: product_id}}]`
)

// release returns the binary of a commit. It is built from the git history once, into the cache
// directory.
func release(t *testing.T, commit string) string {
	t.Helper()
	tier.Claim(t, "binary of a release")

	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(cache, "kafkasync", "bin", "kafkasync-"+commit)
	if _, err := os.Stat(path); err == nil {
		return path
	}

	dir := t.TempDir()
	partial := fmt.Sprint(path, ".", os.Getpid())
	runInRepo(t, nil, "git", "archive", "--output", filepath.Join(dir, "source.tar"), commit)
	runInRepo(t, nil, "tar", "-C", dir, "-xf", filepath.Join(dir, "source.tar"))
	runInRepo(t, nil, "go", "-C", dir, "build", "-buildvcs=false", "-o", partial, "./cmd/kafkasync")
	if err := os.Rename(partial, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// fills identifies the fills of all stores: each has a consumer group, and that of the search store
// also has an index.
func (c *storeCluster) fills() []string {
	c.t.Helper()
	groups := kafka.NewGroups(kafka.Config{Brokers: []string{devtest.Kafka(c.t).Brokers()}})
	defer groups.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()

	prefix := c.sandboxes["a"].name + "-store-"
	found, err := groups.Find(ctx, kafka.GroupQuery{
		Topics: map[string]bool{c.topic: true},
		Skip:   func(name string) bool { return !strings.HasPrefix(name, prefix) },
	})
	if err != nil || !found.IsComplete() || len(found.Groups) == 0 {
		c.t.Fatalf("got the groups %v and %v, want those of the stores", found, err)
	}

	all := []string{c.search.mustRequest(c.t, http.MethodGet, "/_alias", "")}
	for _, g := range found.Groups {
		all = append(all, g.Name)
	}
	slices.Sort(all)
	return all
}

// upgrade stops all store processes and nodes while the tables change, and starts them with another
// program.
func (c *storeCluster) upgrade(program string) {
	c.runFault(storeFault{"the upgrade", func() func() {
		for _, storeProc := range c.storeProcs {
			storeProc.kill(c.t)
		}
		for _, id := range nodeIDs {
			c.terminate(c.t, id)
			c.sandboxes[id].binary = program
		}

		return func() {
			c.start(c.t, nodeIDs...)
			c.awaitHealthy(c.t)
			for i := range c.storeProcs {
				c.startStoreProc(i)
			}
		}
	}}, 150)
}

// reload gives all stores another query while the tables change.
func (c *storeCluster) reload(query string) {
	c.runFault(storeFault{"a reload", func() func() {
		c.text = strings.ReplaceAll(c.text, indent(indent(c.query)), indent(indent(query)))
		c.query = query
		for _, id := range nodeIDs {
			c.writeConfig(id)
			c.nodes[id].signal(c.t, syscall.SIGHUP)
		}
		for _, storeProc := range c.storeProcs {
			storeProc.signal(c.t, syscall.SIGHUP)
		}
		return func() {}
	}}, 150)
}

// awaitTracedTables waits until the stores follow exactly these tables, the pipeline captures no
// others, and the index has no pass pending.
func (c *storeCluster) awaitTracedTables(tables ...string) {
	c.t.Helper()
	for i := range tables {
		tables[i] = c.db.schema + "." + tables[i]
	}

	c.anyNode().awaitStores(c.t, fmt.Sprint("all following the tables ", tables), func(all []api.Store) bool {
		return len(all) == 3 && !slices.ContainsFunc(all, func(s api.Store) bool {
			var names []string
			for _, table := range s.Tables {
				names = append(names, table.Name)
			}
			slices.Sort(names)
			pending := s.Name == "search" && s.Reconciliation != nil && s.Reconciliation.Pending != ""
			return s.State != api.StoreFollowing || pending || !slices.Equal(names, tables)
		})
	})

	eventually(c.t, time.Minute, func() string {
		status, err := c.anyNode().status(c.t.Context())
		if err != nil {
			return err.Error()
		}
		if got := slices.Sorted(slices.Values(status.Pipelines[0].Tables)); !slices.Equal(got, tables) {
			return fmt.Sprintf("got the captured tables %v, want %v", got, tables)
		}
		return ""
	})
}

// The stored generations have no trace.
func TestUpgrade_StoresWithTouchesBeginToTrackJoinedTables(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	old := release(t, touchesRelease)
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			w := newStoreCluster(t, start(t))
			w.rules += fmt.Sprintf(touchRules, w.db.schema)
			// the old release does not know the key
			w.text = strings.Replace(w.text, "\n  reconcile_share: 100%", "", 1)

			program := w.sandboxes["a"].binary
			for _, s := range w.sandboxes {
				s.binary = old
			}

			w.startAll()
			before := w.fills()

			w.upgrade(program)
			w.awaitTracedTables("categories", "products", "variants")
			w.change(150)
			w.awaitEqual("the upgrade")
			if after := w.fills(); !slices.Equal(after, before) {
				t.Errorf("got the fills %v, want those from before the upgrade: %v", after, before)
			}

			// No rule mentions the table that the query gains.
			w.db.exec("CREATE TABLE aisles (id BIGINT PRIMARY KEY, name VARCHAR(20)); " +
				"INSERT INTO aisles VALUES (1, 'one'), (2, 'two')")
			w.reload(strings.NewReplacer("CONCAT(", "CONCAT(COALESCE(a.name, 'nowhere'), ': ', ",
				" WHERE p.name", " LEFT JOIN aisles a ON a.id = p.category_id WHERE p.name").Replace(storeQuery))
			w.awaitTracedTables("aisles", "categories", "products", "variants")
			w.db.exec("UPDATE aisles SET name = 'first' WHERE id = 1; DELETE FROM aisles WHERE id = 2; " +
				"INSERT INTO aisles VALUES (3, 'three')")
			w.awaitEqual("changes of the new table")

			w.reload(storeQuery)
			w.awaitTracedTables("categories", "products", "variants")
			w.db.exec("DROP TABLE aisles")
			w.runFault(w.faults()[0], 150)
		})
	}
}

func TestUpgrade_NeedsNoReindex(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	old := release(t, lastRelease)
	w := newStoreCluster(t, newPostgresDB(t))
	program := w.sandboxes["a"].binary
	for _, s := range w.sandboxes {
		s.binary = old
	}

	w.startAll()
	before := w.fills()

	w.upgrade(program)
	w.change(150)
	w.awaitEqual("the upgrade")

	upgraded := time.Now()
	w.anyNode().awaitStores(t, "a pass of the cache and the index", func(all []api.Store) bool {
		return !slices.ContainsFunc(all[1:], func(s api.Store) bool {
			return s.Reconciliation == nil || s.Reconciliation.AgeSeconds < 0 ||
				s.Reconciliation.AgeSeconds > time.Since(upgraded).Seconds()
		})
	})
	w.checkNoDrift("the upgrade")

	if after := w.fills(); !slices.Equal(after, before) {
		t.Errorf("got the fills %v, want those from before the upgrade: %v", after, before)
	}
}
