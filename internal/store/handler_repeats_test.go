package store

import (
	"testing"
	"time"
)

func TestRepeatedDocument_IsLoadedWithinBudget(t *testing.T) {
	withPassFixture(t, 2, func(t *testing.T, r *passFixture) {
		r.nextReport()
		r.generation.store.cfg.Budgets.SetRepeatShare(0.05)
		r.loading = 50 * time.Millisecond
		time.AfterFunc(30*time.Second, func() {
			r.generation.handler.smallTxns.add(new(singleRowMessage(1, 1<<20)))
		})
		for began, offset := time.Now(), int64(0); time.Since(began) < time.Minute; offset++ {
			m := singleRowMessage(0, offset)
			m.Committed = time.Now()
			r.handle(m)
		}
		if r.loads < 60 || r.loads > 70 {
			t.Errorf("got %d loads in a minute, want those of 5%% of the time and the burst", r.loads)
		}
		if r.docs[key(1)].Version == 2 {
			t.Error("another document has not overtaken the pauses")
		}
	})
}
