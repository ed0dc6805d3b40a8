package backfill_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestGap_ClosesAfterAllRowsAndSweepAreSent(t *testing.T) {
	for name, rows := range map[string]int{
		"one page":                        3,
		"a last page that is just full":   500 + 1000 + 2000,
		"many pages":                      30_000,
		"no row: the sweep needs a blank": 0,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(rows)
				w.view.Gaps = []source.Gap{gap(items), {Table: items, From: "10", Cause: "it still lasts"}}

				end := w.run(t, nil)
				defer end()
				limit := time.Minute
				if rows == 0 { // the sweep is postponed
					limit = 2 * time.Hour
				}
				w.waitFor(t, limit, "the gap is closed", func() bool { return len(w.closed) > 0 })

				if err := w.checkAllRowsThenSweep(0); err != nil {
					t.Error(err)
				}
				view := w.View()
				if len(view.Gaps) != 1 || view.Gaps[0].To != "" ||
					len(view.Backfills) != 1 || view.Backfills[0].Kind != backfill.Summary ||
					view.Backfills[0].Rows != int64(rows) {
					t.Errorf("got %+v, want the gap that lasts, and the record of %d rows", view, rows)
				}
				if want := max(rows, 1) + 1; w.publishedCount() > want {
					t.Errorf("got %d messages, want each row once and the sweep: %d", w.publishedCount(), want)
				}
			})
		})
	}
}

func TestMissedChanges_BackfillWaitsForOpenTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.openFor = time.Hour

		end := w.run(t, nil)
		defer end()
		advance(59 * time.Minute)
		if w.publishedCount() != 0 {
			t.Errorf("got %d messages, want none while a transaction of the gap may be open", w.publishedCount())
		}

		if all := w.View().Backfills; len(all) != 1 ||
			!strings.Contains(all[0].Error, "the backfill is waiting for a long-running transaction to end") {
			t.Errorf("got %+v, want a backfill that says what it waits for", all)
		}
		w.waitFor(t, 2*time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })
	})
}

// The replication connection stays open after a password change, so nothing else fails.
func TestAutomaticBackfill_ReportsRejectedPasswordAndResumesOnceFixed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.connectErr = &kafkasync.Fault{Class: kafkasync.Wait, What: "the password is refused", Fix: "correct it"}

		end := w.run(t, nil)
		advance(time.Minute)
		if all := w.View().Backfills; len(all) != 1 || all[0].Error != w.connectErr.Error() {
			t.Errorf("got %+v, want one backfill that waits for the password", all)
		}
		end()

		w.connectErr, w.openFor = nil, time.Minute // a node that has the new password
		defer w.run(t, nil)()
		w.waitFor(t, 2*time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })

		if err := w.checkAllRowsThenSweep(0); err != nil || w.publishedCount() != 10+1 {
			t.Errorf("got %d messages and %v, want each row once and the sweep", w.publishedCount(), err)
		}
	})
}

// Lost WAL or binlog is a gap in every table, including a join table without a key.
func TestGapRepair_DoesNotReadUnpublishedTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.view.Gaps, w.readErr = []source.Gap{gap(items)},
			&kafkasync.Fault{Class: kafkasync.Wait, What: "it has no key"}
		router, err := route.New("shop", []route.Rule{{Match: items, Unpublished: true}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		defer w.run(t, func(c *backfill.Config) { c.Router = router })()
		w.waitFor(t, 5*time.Second, "the gap is closed", w.gapsClosed)
	})
}

func TestAutoStartMode_SelectsWhichBackfillsStart(t *testing.T) {
	existing := source.Gap{Table: lines, To: "1", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot}
	for mode, left := range map[backfill.AutoStartMode]int{backfill.All: 0, backfill.Gaps: 1, backfill.Off: 2} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10)
				w.view.Gaps = []source.Gap{gap(items), existing}

				end := w.run(t, func(c *backfill.Config) { c.Mode = mode })
				defer end()
				advance(time.Minute)
				if got := w.View().Gaps; len(got) != left {
					t.Errorf("got the gaps %+v, want %d", got, left)
				}

				for _, table := range []string{items, lines} {
					// In every mode, a backfill that an operator requests closes the gaps.
					w.requestBackfill(t, table)
				}

				advance(time.Minute)
				if got := w.View(); len(got.Gaps) != 0 || got.Backfills[0].State != backfill.Done ||
					got.Backfills[1].State != backfill.Done {
					t.Errorf("got %+v, want no gap and two backfills that are done", got)
				}
			})
		})
	}
}

func TestAutomaticBackfill_IsRemovedWhenAutoStartIsTurnedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(20_000)
		w.view.Gaps = []source.Gap{gap(items)}
		run := func(mode backfill.AutoStartMode) (end func()) {
			return w.run(t, func(c *backfill.Config) { c.Mode, c.Rate = mode, 1000 })
		}

		end := run(backfill.Gaps)
		w.waitFor(t, time.Minute, "the backfill has begun", func() bool { return len(w.view.Backfills) == 1 })
		end()

		before := w.publishedCount()
		end = run(backfill.Off)
		defer end()
		advance(time.Minute)

		if got := w.View(); w.publishedCount() != before || len(got.Backfills) != 0 || len(got.Gaps) != 1 {
			t.Errorf("got %d more messages and %+v, want no backfill and the gap", w.publishedCount()-before, got)
		}
	})
}

// A backfill of some rows, or for one consumer, does not close the gap for all consumers.
func TestMissedChanges_AreNotRepairedByPartialBackfill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.view.Backfills = []backfill.Backfill{
			{ID: 1, Revision: 1, Table: items, Kind: backfill.Filtered, State: backfill.Running, Where: "id < 5"},
			{ID: 2, Revision: 1, Table: items, Kind: backfill.Rebuild, State: backfill.Running, For: "search"},
		}
		w.lastID = 2

		end := w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })
		defer end()
		w.waitFor(t, time.Minute, "both are done", func() bool {
			return w.view.Backfills[0].State == backfill.Done && w.view.Backfills[1].State == backfill.Done
		})

		if len(w.View().Gaps) != 1 {
			t.Error("got no single open gap, want the gap to stay open")
		}

		sweeps := map[string]int{}
		for _, m := range w.messages {
			if m.Sweep > 0 {
				sweeps[m.For]++
			}
		}
		if len(sweeps) != 1 || sweeps["search"] != 1 {
			t.Errorf("got the sweeps %v, want one for search, and none for a part of the table", sweeps)
		}
	})
}

func TestAutomaticBackfill_ReportsMissingPrivilegeAndFinishesAfterGrant(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.readErr = &kafkasync.Fault{
			Class: kafkasync.Wait, What: "public.items may not be read",
			Fix: "GRANT SELECT ON public.items TO cdc",
		}

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, time.Minute, "the reason is stored", func() bool { return len(w.view.Backfills) == 1 })
		if got := w.View().Backfills[0]; got.Error != w.readErr.Error() || got.State != backfill.Running {
			t.Errorf("got %+v, want the fault", got)
		}

		w.mu.Lock()
		w.readErr = nil
		w.mu.Unlock()
		w.waitFor(t, time.Minute, "the gap is closed after the GRANT", func() bool {
			return len(w.view.Gaps) == 0 && w.view.Backfills[0].Kind == backfill.Summary
		})
	})
}

// A page that is read too early may miss the rows of transactions that were open when the gap
// ended.
func TestManualBackfill_KeepsGapIfOldTransactionIsOpen(t *testing.T) {
	for open, left := range map[time.Duration]int{time.Second: 0, time.Hour: 1} {
		t.Run(open.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10)
				w.view.Gaps, w.openFor = []source.Gap{gap(items)}, open
				w.lastID = 1
				w.view.Backfills = []backfill.Backfill{{
					ID: 1, Revision: 1, Table: items, Kind: backfill.Resend,
					State: backfill.Running,
				}}

				end := w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })
				defer end()
				w.waitFor(t, time.Minute, "the backfill is done", func() bool {
					return w.view.Backfills[0].State == backfill.Done
				})

				if got := w.View().Gaps; len(got) != left {
					t.Errorf("got the gaps %+v with a transaction that stays open for %s, want %d", got, open, left)
				}
			})
		})
	}
}

// Changes that follow the repair have higher sequence numbers, so old values would win.
func TestRepair_DoesNotOvertakeOlderChanges(t *testing.T) {
	for _, mode := range []backfill.AutoStartMode{backfill.All, backfill.Off} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10)
				w.logLag = 20 * time.Minute
				w.record(items, source.GapMigration)
				if mode == backfill.Off {
					w.requestBackfill(t, items)
				}

				defer w.run(t, func(c *backfill.Config) { c.Mode = mode })()
				advance(19 * time.Minute)
				if got := w.publishedCount(); got != 0 || w.hasError() {
					t.Errorf("got %d messages and %+v, want none before the older changes, and no error", got, w.View())
				}

				w.waitFor(t, 2*time.Minute, "the gap is closed", w.gapsClosed)
			})
		})
	}
}

func TestInitialSnapshot_DoesNotWaitForTheStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.logLag = time.Hour
		w.record(items, source.GapInitial)

		defer w.run(t, nil)()
		w.waitFor(t, time.Minute, "the rows are sent", w.gapsClosed)
	})
}

// Each gap is replaced before the stream has reached it.
func TestRepair_StartsAlthoughGapsRecurFasterThanTheStream(t *testing.T) {
	for _, kind := range []source.GapKind{source.GapMissed, source.GapCascade} {
		t.Run("kind="+string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10)
				w.logLag = 5 * time.Second

				defer w.run(t, nil)()
				for range 20 {
					w.record(items, kind)
					advance(time.Second)
				}

				if err := w.checkAllRowsThenSweep(0); err != nil || len(w.View().Gaps) != 1 {
					t.Errorf("got %v and the gaps %+v, want a repair, and the newest gap open", err, w.View().Gaps)
				}
			})
		})
	}
}

func TestRepair_ServesGapThatReplacesAnotherDuringTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10)
		w.logLag = 5 * time.Second
		w.record(items, source.GapMigration)

		defer w.run(t, nil)()
		advance(time.Second)
		w.record(items, source.GapMigration)

		w.waitFor(t, time.Minute, "the gap is closed", w.gapsClosed)
		if got := w.sweeps(); got != 1 {
			t.Errorf("got %d resends, want one for both gaps", got)
		}
	})
}
