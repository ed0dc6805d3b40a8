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

// newShrunkTable returns a simulation whose table had 100 rows at its last backfill.
func newShrunkTable(left int) *simulation {
	w := newSimulation(left)
	w.lastID = 1
	w.view.Backfills = []backfill.Backfill{{
		ID: 1, Revision: 1, Table: items, Why: backfill.GapRepair, State: backfill.Done, Rows: 100,
	}}
	return w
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
