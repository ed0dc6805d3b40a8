package backfill_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/source"
)

// 'backfill start --watch' polls once a second. The backfills of many small tables may all finish
// between two polls, and the command must still see a failure.
func TestPrune_KeepsFinishedManualBackfillsForAtLeastAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const started, kept = 50, 20
		w := newSimulation(10)
		w.refused = "no_such_column"
		for id := uint64(1); id <= started; id++ {
			w.view.Backfills = append(w.view.Backfills,
				backfill.Backfill{
					ID: id, Revision: 1, Table: items, Kind: backfill.Filtered, State: backfill.Running,
					Where: "id < 5",
				})
		}
		w.view.Backfills[0].Where, w.lastID = w.refused, started

		defer w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })()
		w.waitFor(t, time.Minute, "all have ended", func() bool {
			return !slices.ContainsFunc(w.view.Backfills, func(one backfill.Backfill) bool {
				return one.State == backfill.Running
			})
		})

		advance(5 * time.Second)
		if got := w.View().Backfills; len(got) != started || got[0].State != backfill.Failed {
			t.Errorf("got %d backfills, the first %+v, want all %d, the first failed", len(got), got[0], started)
		}

		w.waitFor(t, 2*time.Minute, "the older ones are forgotten", func() bool {
			return len(w.view.Backfills) == kept
		})
	})
}

func TestPrune_SummaryLastsAsLongAsEntryOfDroppedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.view.Covered = append(w.view.Covered, source.Coverage{Table: "dropped"}.WithTableDropped(time.Now(), "1"))
		for _, table := range []string{"dropped", "forgotten"} {
			w.lastID++
			w.view.Backfills = append(w.view.Backfills,
				backfill.Backfill{ID: w.lastID, Revision: 1, Table: table, Kind: backfill.Summary, State: backfill.Done})
		}

		defer w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })()
		advance(time.Minute)

		if got := w.View().Backfills; len(got) != 1 || got[0].Table != "dropped" {
			t.Errorf("got %+v, want only the summary of the table that has an entry", got)
		}
	})
}
