package backfill_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/source"
)

// newShrunkTable returns a simulation whose table had 100 rows at its last backfill, and by its count.
func newShrunkTable(left int) *simulation {
	w := newSimulation(left)
	w.setCount(measured(100))
	w.lastID = 1
	w.view.Backfills = []backfill.Backfill{{
		ID: 1, Revision: 1, Table: items, Kind: backfill.Summary, State: backfill.Done, Rows: 100,
	}}
	return w
}

// order stores a backfill of all items.
func (s *simulation) order(t *testing.T, kind backfill.Kind) {
	t.Helper()
	one := backfill.Backfill{Kind: kind, Table: items, State: backfill.Running}
	if kind == backfill.Rebuild || kind == backfill.AutoRebuild || kind == backfill.Load {
		one.For = "indexer"
	}

	if _, err := s.Save(t.Context(), one, nil); err != nil {
		t.Fatal(err)
	}
}

func (s *simulation) checkSweepIsWithheld(t *testing.T) {
	t.Helper()
	asks := func(b backfill.Backfill) bool { return strings.Contains(b.Error, "has shrunk from 100") }
	if view := s.View(); s.sweeps() != 0 || !slices.ContainsFunc(view.Backfills, asks) {
		t.Errorf("got %d sweeps and %+v, want none, and a backfill that asks an operator", s.sweeps(), view)
	}
}

func TestDeleteGuard_WaitsForNobodyIfTheCauseWasSeen(t *testing.T) {
	for _, kind := range []source.GapKind{source.GapColumns, source.GapPartition, source.GapCascade, source.GapUnfollowed} {
		for _, left := range []int{40, 0} {
			t.Run(fmt.Sprint(kind, " ", left), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newShrunkTable(left)
					w.logLag = 5 * time.Second
					w.record(items, kind)

					defer w.run(t, nil)()
					w.waitFor(t, 20*time.Second, "the gap is closed", w.gapsClosed)
					if err := w.checkAllRowsThenSweep(0); err != nil || w.publishedCount() != left+1 {
						t.Errorf("got %d messages and %v, want each row once, and the sweep", w.publishedCount(), err)
					}
				})
			})
		}
	}
}

func TestDeleteGuard_FailedRestoreEmptiesNothingWhateverComesOnTop(t *testing.T) {
	const restore = source.GapRecreated
	for _, kinds := range [][]source.GapKind{
		{restore, source.GapColumns, source.GapCascade},
		{restore, source.GapPartition},
		{source.GapPartition, restore},
		{source.GapMissed, source.GapColumns, source.GapUnfollowed},
		{source.GapMigration, source.GapCascade},
		{"a kind of a later release", source.GapCascade},
	} {
		t.Run(fmt.Sprint(kinds), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShrunkTable(100)
				w.view.Backfills[0].LastRoutine = backfill.RoutineRepair{Sent: time.Now()}

				for _, kind := range kinds {
					w.record(items, kind)
					if (source.Gap{Kind: kind}).Guarded() {
						w.setRows(1, 3)
					}
					w.lead(t, 10*time.Minute, nil)
				}

				advance(2 * time.Hour)
				w.lead(t, time.Minute, nil)
				w.checkSweepIsWithheld(t)
			})
		})
	}
}

// The restore has begun before the repair read the table, but the stream shows it only afterwards.
func TestDeleteGuard_DecidesOnceTheLogIsPublished(t *testing.T) {
	for name, reveal := range map[string]func(w *simulation){
		"a gap": func(w *simulation) { w.record(items, source.GapMissed) },
		"an interruption": func(w *simulation) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.view.Covered = []source.Coverage{{Table: items, Until: "7"}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShrunkTable(3)
				w.logLag = time.Minute
				w.record(items, source.GapColumns)

				defer w.run(t, nil)()
				w.waitFor(t, 2*time.Minute, "the rows are sent", func() bool { return len(w.messages) >= 3 })
				advance(w.logLag - 2*time.Second)
				reveal(w)

				advance(10 * time.Minute)
				if w.sweeps() != 0 || w.gapsClosed() {
					t.Errorf("got %d sweeps and the gaps %+v, want none, and an open gap", w.sweeps(), w.View().Gaps)
				}
			})
		})
	}
}

func TestDeleteGuard_WithheldSweepIsNotResentForEachRoutineGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShrunkTable(3)
		w.record(items, source.GapMissed)

		defer w.run(t, nil)()
		for range 5 {
			advance(2 * time.Minute)
			w.record(items, source.GapCascade)
		}

		w.checkSweepIsWithheld(t)
		if got := w.publishedCount(); got != 3 {
			t.Errorf("got %d messages, want the 3 rows once", got)
		}
	})
}

func TestDeleteGuard_GoesByTheCountAndNotByTheLastBackfill(t *testing.T) {
	for name, tt := range map[string]struct {
		lastBackfill, count int64
		left, wantSweeps    int
	}{
		"a failed restore of a table that has grown": {10, 2000, 20, 0},
		"a gap after a logged purge":                 {1000, 400, 395, 1},
		"a gap after a logged truncate":              {1000, 0, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShrunkTable(tt.left)
				w.view.Backfills[0].Rows = tt.lastBackfill
				w.setCount(measured(tt.count))
				w.record(items, source.GapMissed)

				w.runFor(t, 10*time.Minute)
				if got := w.sweeps(); got != tt.wantSweeps {
					t.Errorf("got %d sweeps, want %d", got, tt.wantSweeps)
				}
			})
		})
	}
}

func TestDeleteGuard_AsksNobodyAboutDeletesThatTheStreamHasYetToCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newShrunkTable(30)
		w.logLag = time.Minute
		w.order(t, backfill.AutoRebuild)

		defer w.run(t, nil)()
		advance(w.logLag - time.Second)
		if view := w.View(); len(view.WithheldTables()) > 0 || w.sweeps() > 0 {
			t.Errorf("got %d sweeps and %+v, want a backfill that waits for the stream", w.sweeps(), view)
		}

		w.setCount(measured(30))
		w.waitFor(t, 5*time.Second, "the sweep is sent", func() bool { return w.swept == 1 })
	})
}

func TestDeleteGuard_RebuildWithholdsItsSweepUntilTheDeletesAreApproved(t *testing.T) {
	for name, prepare := range map[string]func(t *testing.T, w *simulation){
		"beside a withheld repair": func(_ *testing.T, w *simulation) { w.record(items, source.GapMissed) },
		"beside a withheld rebuild": func(t *testing.T, w *simulation) {
			w.order(t, backfill.AutoRebuild)
		},
		"after a canceled repair": func(t *testing.T, w *simulation) {
			w.record(items, source.GapMissed)
			w.runFor(t, time.Minute)
			w.view.Backfills[1].State = backfill.Canceled
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newShrunkTable(3)
				prepare(t, w)
				w.runFor(t, time.Minute)

				w.order(t, backfill.Rebuild)
				w.runFor(t, time.Minute)
				w.checkSweepIsWithheld(t)

				w.view.Gaps = nil // as after 'gap close'
				w.runFor(t, 2*time.Hour)
				w.checkSweepIsWithheld(t)

				w.order(t, backfill.Resend)
				w.runFor(t, 5*time.Minute)

				isRunning := func(b backfill.Backfill) bool { return b.State == backfill.Running }
				if view := w.View(); w.sweeps() < 2 || slices.ContainsFunc(view.Backfills, isRunning) || len(view.WithheldTables()) > 0 {
					t.Errorf("got %d sweeps and %+v, want the rebuild's too, and nothing withheld", w.sweeps(), view)
				}
			})
		})
	}
}

// Without gaps, only unlogged deletes can have shrunk the table, and those are what it is for.
func TestDeleteGuard_WithholdsRebuildWithoutGapOnlyIfItIsAutomatic(t *testing.T) {
	for kind, want := range map[backfill.Kind]int{backfill.AutoRebuild: 0, backfill.Rebuild: 1} {
		synctest.Test(t, func(t *testing.T) {
			w := newShrunkTable(10)
			w.order(t, kind)

			w.runFor(t, 10*time.Minute)
			if got := w.sweeps(); got != want || w.publishedCount() < 10 {
				t.Errorf("%s: got %d sweeps after %d messages, want %d after all rows", kind, got, w.publishedCount(), want)
			}
		})
	}
}
