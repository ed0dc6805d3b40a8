package e2e_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestStorePause_SurvivesRestartWithDeferredRows(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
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
			s.node = s.start(t)
			if after := awaitPausedWithDeferredRows(); after != before {
				t.Errorf("got the fill %s, want %s", after, before)
			}
			s.mustRun(t, "store", "resume", "cache")
			s.requireEqualAfterWait()
		})
	}
}
