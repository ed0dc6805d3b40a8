package e2e_test

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// uncleanStop is the warning about a store that could not drain.
const uncleanStop = "the next start reconciles"

// stop sends SIGTERM to the node and its store process at once, as systemd does.
func (f *embeddedFixture) stop() {
	f.t.Helper()
	noError(f.t, syscall.Kill(-f.node.PID(), syscall.SIGTERM))
	if code := f.node.exit(f.t); code != 0 || strings.Contains(f.node.Log(), uncleanStop) {
		f.t.Fatalf("got exit status %d, want 0 and stores that have drained:\n%s", code, f.node.Tail(20))
	}
}

// resume starts the node, and returns once its HTTP API responds.
func (f *embeddedFixture) resume() {
	f.node = f.sandbox.start(f.t)
	f.sandbox.awaitStores(f.t, "a status", func([]api.Store) bool { return true })
}

// checkEqualAfterStoreWait compares the targets once, right after 'store wait'.
func (f *embeddedFixture) checkEqualAfterStoreWait(after string) {
	f.t.Helper()
	for _, name := range []string{"search", "cache", "app"} {
		f.sandbox.mustRun(f.t, "store", "wait", name)
	}
	if problem := f.difference(); problem != "" {
		f.t.Fatalf("after %s, %s", after, problem)
	}
}

// writesDuring returns how many documents the index and the HTTP receiver get during do.
func (f *embeddedFixture) writesDuring(do func()) (index, app int) {
	f.t.Helper()
	count := func() (int, map[string]int64) {
		n, err := f.search.writes(f.t.Context())
		noError(f.t, err)
		f.app.mu.Lock()
		defer f.app.mu.Unlock()
		return n, maps.Clone(f.app.versions)
	}

	indexBefore, before := count()
	do()
	index, after := count()

	maps.DeleteFunc(after, func(id string, version int64) bool { return before[id] == version })
	return index - indexBefore, len(after)
}

// E2E_RESTARTS sets the number of restarts. Neither delay messages nor background passes can hide a
// lost change.
func TestEmbeddedBroker_NoChangeIsLostWhenNodeIsStoppedOrKilled(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	w.sandbox.write(t, withoutBackgroundPasses(w.sandbox.text(t)))
	w.db.exec("DELETE FROM products WHERE id >= 1200")
	w.load()

	underLoad := func(d time.Duration) {
		end := time.Now().Add(d)
		for time.Now().Before(end) && w.node.alive() {
			w.change(5)
			sleep(t, 50*time.Millisecond)
		}
	}
	randomDuration := func(ms int) time.Duration { return time.Duration(w.r.IntN(ms)) * time.Millisecond }
	targetDown := func() {
		w.refusing.Store(http.StatusServiceUnavailable)
		underLoad(500 * time.Millisecond)
	}
	terminate := func(within time.Duration) {
		w.node.signal(t, syscall.SIGTERM)
		underLoad(within)
	}

	stops := []struct {
		name string
		do   func()
	}{
		{"SIGTERM", func() { terminate(time.Minute) }},
		{"kill -9 with a target down", targetDown},
		{"SIGTERM with a target down", func() { targetDown(); terminate(time.Minute) }},
		{"kill -9", func() {}},
		{"a kill during the drain of a target that is down", func() { targetDown(); terminate(randomDuration(3000)) }},
		{"a kill during the drain", func() { terminate(randomDuration(200)) }},
	}

	restarts := envInt(t, "E2E_RESTARTS", len(stops))
	for round := range restarts {
		stop := stops[round%len(stops)]
		if round >= len(stops) {
			stop = stops[w.r.IntN(len(stops))]
		}

		underLoad(randomDuration(1000))
		stop.do()
		w.node.kill(t)
		w.refusing.Store(0)
		w.change(5)

		w.resume()
		underLoad(randomDuration(1000))
		t.Logf("restart %d: %s", round+1, stop.name)
		// Otherwise the next stop interrupts the recovery from this one.
		if round < len(stops) || round == restarts-1 || w.r.IntN(3) > 0 {
			w.checkEqualAfterStoreWait(stop.name)
		}
	}
}

func TestEmbeddedBroker_RestartRewritesOnlyChangedDocuments(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	w.load()
	restart := func(after string) func() {
		return func() {
			w.resume()
			w.checkEqualAfterStoreWait(after)
		}
	}

	w.checkEqualAfterStoreWait("the initial load")
	w.stop()
	w.db.exec("UPDATE products SET name = 'during the downtime' WHERE id BETWEEN 1000 AND 1039")
	if index, app := w.writesDuring(restart("a clean stop")); index != 40 || app != 40 {
		t.Errorf("after a clean stop: got %d writes to the index and %d to the receiver, want 40 each", index, app)
	}

	w.refusing.Store(http.StatusServiceUnavailable)
	w.db.exec("UPDATE products SET name = 'lost' WHERE id BETWEEN 1000 AND 1029")
	w.lose("id = 2999")
	if index, app := w.writesDuring(restart("a kill")); index != 30 || app < 2000 {
		t.Errorf("after a kill: got %d writes to the index and %d to the receiver, want 30 and all rows", index, app)
	}
}

func TestEmbeddedBroker_LostDelayMessagesTriggerPass(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	w.sandbox.write(t, withoutBackgroundPasses(strings.ReplaceAll(w.sandbox.text(t), "delay: 0", "delay: 10m")))
	w.load()

	w.db.exec("UPDATE products SET name = 'delayed' WHERE id = 1000")
	w.checkEqualAfterStoreWait("a change")
	w.stop()

	index, app := w.writesDuring(func() {
		w.resume()
		w.sandbox.awaitStores(t, "a pass of the stores that can be read back", func(all []api.Store) bool {
			return len(all) == 3 && !slices.ContainsFunc(all, func(s api.Store) bool {
				passed := s.Reconciliation != nil && s.Reconciliation.AgeSeconds >= 0
				return s.State != api.StoreFollowing || passed != (s.Name != "app")
			})
		})
		w.checkEqualAfterStoreWait("the pass")
	})

	if index != 0 || app != 0 {
		t.Errorf("got %d writes to the index and %d to the receiver, want none", index, app)
	}

	w.stop()
	if strings.Contains(w.node.Log(), "created again") {
		t.Errorf("got a warning about a recreated topic, want none:\n%s", w.node.Tail(20))
	}
}

func TestEmbeddedBroker_UpgradeNeedsNoReindex(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	w := newEmbeddedFixture(t, raceBuild)
	old := release(t, "445db8a8")
	current := w.sandbox.binary
	w.sandbox.binary = old
	w.load()
	name := w.indexName()

	w.refusing.Store(http.StatusServiceUnavailable)
	w.db.exec("UPDATE products SET name = 'lost' WHERE id = 1000")
	w.withhold("DELETE FROM products WHERE id = 2000")

	w.node.terminate(t)
	w.refusing.Store(0)
	w.sandbox.binary = current
	writes, _ := w.writesDuring(func() {
		w.resume()
		w.checkEqualAfterStoreWait("the upgrade")
	})
	if got := w.indexName(); got != name || writes != 1 {
		t.Errorf("got %d writes and the index %s, want one write to %s", writes, got, name)
	}
}
