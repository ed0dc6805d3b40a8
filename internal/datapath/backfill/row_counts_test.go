package backfill_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/source"
)

func measured(rows int64) source.RowCount { return source.RowCount{Rows: rows, Measured: true} }

// setCount sets the row count of items, as the pipeline would.
func (s *simulation) setCount(count source.RowCount) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[items] = count
}

// runFor runs a Runner for some time.
func (s *simulation) runFor(t *testing.T, d time.Duration) {
	t.Helper()
	defer s.run(t, nil)()
	advance(d)
}

func (s *simulation) checkCount(t *testing.T, want source.RowCount) {
	t.Helper()
	if got := (outlet{s}).RowCount(items); got != want {
		t.Errorf("got the count %+v, want %+v", got, want)
	}
}

func TestRowCount_RestartsOnlyAtBackfillForAllConsumers(t *testing.T) {
	for kind, want := range map[backfill.Kind]int64{
		backfill.Resend: 80, backfill.Rebuild: 100, backfill.AutoRebuild: 100, backfill.Load: 100, backfill.TouchAll: 100,
	} {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShrunkTable(80)
				w.order(t, kind)

				w.runFor(t, time.Minute)
				w.checkCount(t, measured(want))
			})
		})
	}
}

func TestRowCount_KeepsLoggedChangesThatBackfillHasPassed(t *testing.T) {
	for name, tt := range map[string]struct{ from, to int64 }{
		"a purge":                   {4001, 6000},
		"inserts behind the cursor": {-20_000, 6000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(6000)
				w.setCount(measured(6000))
				w.record(items, source.GapInitial)

				defer w.run(t, func(c *backfill.Config) { c.Rate = 100 })()
				w.waitFor(t, time.Minute, "most rows are sent", func() bool { return len(w.messages) > 4000 })

				size := tt.to - tt.from + 1
				w.setRows(tt.from, tt.to)
				w.setCount(measured(size))

				w.waitFor(t, time.Minute, "the gap is closed", w.gapsClosed)
				w.checkCount(t, measured(size))
			})
		})
	}
}

func TestEstimate_ReplacesCountThatIsNotMeasured(t *testing.T) {
	for _, rows := range []int{0, 40, 2000} {
		synctest.Test(t, func(t *testing.T) {
			w := newSimulation(rows)
			w.setCount(source.RowCount{Rows: 100})

			w.runFor(t, time.Hour)
			w.checkCount(t, measured(int64(rows)))
			if w.reads() != 1 || w.publishedCount() != 0 {
				t.Errorf("got %d pages and %d messages, want one page in an hour, and no message", w.reads(), w.publishedCount())
			}
		})
	}
}

func TestEstimate_AsksOnceForUnreadableTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		w.setCount(source.RowCount{Rows: 100})
		w.readErr = &kafkasync.Fault{Class: kafkasync.Wait, What: "permission denied"}

		w.runFor(t, time.Hour)
		w.checkCount(t, measured(100))
		if got := w.reads(); got != 1 {
			t.Errorf("got %d attempts, want 1", got)
		}
	})
}

// The stream shows the restore only after the estimate was read.
func TestEstimate_IsDiscardedAfterFailedRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		w.setCount(source.RowCount{Rows: 100})
		w.logLag = time.Minute

		defer w.run(t, nil)()
		w.waitFor(t, 2*time.Minute, "the estimate is read", func() bool { return w.pages == 1 })
		advance(time.Second)
		w.record(items, source.GapMissed)

		advance(time.Hour)
		w.checkSweepIsWithheld(t)
	})
}

func TestEstimate_DoesNotReleaseWithheldSweep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShrunkTable(3)
		w.order(t, backfill.AutoRebuild)
		w.runFor(t, time.Minute)

		w.setCount(source.RowCount{Rows: 100})
		w.runFor(t, time.Hour)
		w.checkSweepIsWithheld(t)
	})
}
