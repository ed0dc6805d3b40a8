package backfill_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestInitialLoad_IsNotLoggedAsMissedChanges(t *testing.T) {
	for kind, want := range map[source.GapKind]string{
		source.GapInitial: `"the initial load is complete" table=` + items + " rows=3\n",
		source.GapMissed:  "why=gap gaps=1\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newSimulation(3)
			missed := gap(items)
			missed.Kind = kind
			w.view.Gaps = []source.Gap{missed}

			var log strings.Builder
			end := w.run(t, func(c *backfill.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
			w.waitFor(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) > 0 })
			end()

			if !strings.HasSuffix(log.String(), want) {
				t.Errorf("got %s, want %s", &log, want)
			}
		})
	}
}

func TestBackfill_ContinuesAfterPageHitsSizeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(200)
		w.view.Gaps, w.pageLimit = []source.Gap{gap(items)}, 30

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) > 0 })

		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
		if w.discarded > 200 {
			t.Errorf("got %d discarded rows, want only those of the first page", w.discarded)
		}
	})
}

// The rows of the last turn may be published twice, but none may be skipped.
func TestRunner_ResumesAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(20_000)
		w.view.Gaps = []source.Gap{gap(items)}

		slow := func(c *backfill.Config) { c.Rate = 1000 }
		for nodes := 0; len(w.View().Gaps) > 0; nodes++ {
			if nodes > 10 {
				t.Fatalf("got an open gap after %d failovers and %d messages, want it closed: %+v",
					nodes, w.publishedCount(), w.View())
			}
			end := w.run(t, slow)
			advance(5 * time.Second)
			end()
		}

		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
		if w.publishedCount() > 27_000 {
			t.Errorf("got %d messages for 20000 rows, want no more than a second of each node twice",
				w.publishedCount())
		}
	})
}

func TestBackfill_PublishesNothingIfStoppedBeforeStart(t *testing.T) {
	for _, state := range []backfill.State{backfill.Paused, backfill.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			w := newSimulation(10)
			w.view.Gaps = []source.Gap{gap(items)}
			w.openFor = time.Hour

			defer w.run(t, nil)()
			w.waitFor(t, time.Hour, "it says what it waits for", func() bool { return len(w.view.Backfills) == 1 })
			w.setState(t, state)

			advance(3 * time.Hour)
			if w.publishedCount() != 0 || len(w.View().Backfills) != 1 {
				t.Errorf("got %d messages and %+v, want only the backfill that is %s",
					w.publishedCount(), w.View().Backfills, state)
			}
		})
	}
}

// New rows have messages of their own.
func TestBackfill_FinishesEvenIfRowsAreInsertedFasterThanItsRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const existing, growth = 2000, 600
		w := newSimulation(existing)
		w.view.Gaps = []source.Gap{gap(items)}

		defer w.run(t, func(c *backfill.Config) { c.Rate = 500 })()
		for second := 0; len(w.View().Gaps) > 0; second++ {
			if second == 20 {
				t.Fatalf("got an open gap after %d messages, want it closed", w.publishedCount())
			}
			advance(time.Second)
			w.mu.Lock()
			for range growth {
				w.tables[items] = append(w.tables[items], int64(len(w.tables[items])+1))
			}
			w.mu.Unlock()
		}

		w.tables[items] = w.tables[items][:existing]
		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
	})
}

func TestRunner_PausesAndCancels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(20_000)
		w.view.Gaps = []source.Gap{gap(items)}

		end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
		defer end()
		w.waitFor(t, time.Minute, "the backfill has begun", func() bool {
			return len(w.view.Backfills) == 1 && len(w.messages) > 2000
		})

		w.setState(t, backfill.Paused)
		advance(3 * time.Second)
		before := w.publishedCount()
		advance(time.Minute)
		if got := w.publishedCount(); got != before {
			t.Errorf("got %d messages while paused, want none", got-before)
		}

		w.setState(t, backfill.Running)
		w.waitFor(t, time.Minute, "it continues", func() bool { return len(w.messages) > before+2000 })

		w.setState(t, backfill.Canceled)
		advance(3 * time.Second)
		before = w.publishedCount()
		advance(time.Minute)
		if got := w.View(); w.publishedCount() != before || len(got.Gaps) != 1 ||
			got.Backfills[0].State != backfill.Canceled {
			t.Errorf("got %d more messages and %+v, want none, a canceled backfill and an open gap",
				w.publishedCount()-before, got)
		}
	})
}

func TestBackfill_StartsOverFromFirstRowAfterTableIsAltered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10_000)
		w.view.Gaps = []source.Gap{gap(items)}

		end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
		defer end()
		w.waitFor(t, time.Minute, "the backfill has begun", func() bool { return len(w.messages) > 2000 })

		w.mu.Lock()
		w.columns = []string{"id", "name"}
		from := len(w.messages)
		w.mu.Unlock()

		w.waitFor(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })
		if err := w.checkAllRowsThenSweep(from); err != nil {
			t.Errorf("after the table was altered: %v", err)
		}
	})
}

// Later touches are merged into the next backfill, which waits only if the running one has no
// error.
func TestTouchBackfill_KeepsWhereClauseWhileTableIsLocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.readErr = &kafkasync.Fault{Class: kafkasync.Wait, What: "public.items is locked", Err: source.ErrLocked}
		w.touch(t, "(category = 5)")

		for range 2 {
			end := w.run(t, nil)
			advance(3 * time.Second)
			end()
		}

		if all := w.View().Backfills; len(all) != 1 || all[0].Where != "(category = 5)" || all[0].Error != "" {
			t.Errorf("got %+v, want the same condition", all)
		}
	})
}

// A sweep needs a row that is not being deleted and created again all the time.
func TestBackfill_FailedSweepDoesNotBlockOtherTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.tables[lines] = []int64{1, 2}
		w.view.Gaps = []source.Gap{gap(items), gap(lines)}
		w.noSweep = true

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, time.Minute, "the rows of both tables come", func() bool { return len(w.messages) >= 12 })

		w.mu.Lock()
		w.noSweep = false
		w.mu.Unlock()
		w.waitFor(t, time.Minute, "both gaps are closed", func() bool { return len(w.closed) == 2 })
	})
}

func TestPeriodicBackfill_ReportsMissingPrivilege(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.readErr = &kafkasync.Fault{
			Class: kafkasync.Wait, What: "public.items may not be read",
			Fix: "GRANT SELECT ON public.items TO cdc",
		}

		end := w.run(t, refreshEvery(time.Hour))
		defer end()
		w.waitFor(t, time.Minute, "the reason is stored", func() bool {
			return len(w.view.Backfills) == 1 && w.view.Backfills[0].Error == w.readErr.Error()
		})
	})
}

// A store with versions rejects the delayed message of a change that is older than a backfill's
// message.
func TestBackfill_SchedulesDelayMessageOnlyForRecentlyChangedRows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.lastID = 1
		w.view.Backfills = []backfill.Backfill{{
			ID: 1, Revision: 1, Table: items, Kind: backfill.Resend,
			State: backfill.Running,
		}}
		router, err := route.New("shop", []route.Rule{{Match: "public.*", Delay: time.Minute}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		end := w.run(t, func(c *backfill.Config) { c.Router = router })
		defer end()
		w.waitFor(t, time.Minute, "the backfill is done", func() bool {
			return w.view.Backfills[0].State == backfill.Done
		})

		for _, m := range w.messages {
			if got, want := m.Delay > 0, string(m.Key) == recentKey; got != want {
				t.Errorf("row %s: got a delay message: %t, want %t", m.Key, got, want)
			}
		}

		w.mu.Lock()
		w.tables[items] = []int64{7, 8}
		w.mu.Unlock()
		w.requestBackfill(t, items)
		w.waitFor(t, time.Minute, "the second is done", func() bool {
			return w.view.Backfills[1].State == backfill.Done
		})

		if last := w.messages[len(w.messages)-1]; string(last.Key) != recentKey || last.Sweep != 0 || last.Delay == 0 {
			t.Errorf("got %+v last, want a message with a delay message after the sweep, which is about the same row",
				last)
		}
	})
}

// A page that failed to publish is read again, instead of being skipped.
func TestBackfill_RereadsPageAfterPublishFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(20_000)
		w.view.Gaps = []source.Gap{gap(items)}
		w.failEvery = 7

		end := w.run(t, func(c *backfill.Config) { c.Rate = 5000 })
		defer end()
		w.waitFor(t, 10*time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })

		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
	})
}
