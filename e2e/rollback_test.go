package e2e_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// These tests follow docs/operations/upgrade.md.

func TestRollback_RollingRestartNeedsNoReindex(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()

	old := release(t, lastRelease)
	w := newStoreCluster(t, newPostgresDB(t))
	w.startAll()

	before := w.fills()
	w.upgrade(old)
	if after := w.fills(); !slices.Equal(after, before) {
		t.Errorf("got the fills %v, want those from before the rollback: %v", after, before)
	}
}

func TestRollback_KeepsPauseAndDeferredRows(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	old := release(t, lastRelease)
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newBusyFixture(t, start(t), "")

			awaitPausedWithDeferredRows := func() (generation string) {
				s.awaitStores(t, "a paused store", func(all []api.Store) bool {
					generation = all[0].Generation
					return all[0].PausedSince != nil
				})
				eventually(t, time.Minute, func() string { // the checkpoint passes the change meanwhile
					if d := s.categories().Deferred; d == nil || d.StaleSeconds < 6 {
						return fmt.Sprintf("got the deferred rows %+v, want some that are saved", d)
					}
					return ""
				})
				return generation
			}

			s.mustRun(t, "store", "pause", "cache")
			s.db.exec("UPDATE categories SET name = 'deferred' WHERE pk = 1")
			before := awaitPausedWithDeferredRows()

			s.node.terminate(t)
			s.db.exec("DELETE FROM products WHERE id = 2")
			s.binary = old
			s.node = s.start(t)
			if after := awaitPausedWithDeferredRows(); after != before {
				t.Errorf("got the fill %s, want %s", after, before)
			}
			s.mustRun(t, "store", "resume", "cache")
			s.requireEqualAfterWait()
		})
	}
}
