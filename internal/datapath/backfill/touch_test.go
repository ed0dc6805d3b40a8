package backfill_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
)

// A row that was read before the second touch may have a message that is older than the touch.
func TestTouchBackfill_ResendsRowsIfTriggeredAgainMidway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(2000)
		w.perRow = time.Millisecond

		w.touch(t, "(category = 5)")
		w.touch(t, "(category = 5)")
		if all := w.View().Backfills; len(all) != 1 || all[0].Where != "(category = 5)" {
			t.Errorf("got %+v, want one backfill for two touches", all)
		}

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, time.Minute, "some rows have come", func() bool { return len(w.messages) > 500 })
		w.mu.Lock()
		second := w.seq
		w.mu.Unlock()

		w.touch(t, "(category = 5)")
		w.waitFor(t, time.Minute, "the rows were looked up", func() bool { return len(w.view.Backfills) == 0 })

		published := map[string]bool{}
		for _, m := range w.messages {
			if m.Op != kafkasync.Updated || m.Sweep != 0 {
				t.Fatalf("got %+v, want an update", m)
			}
			published[string(m.Key)] = published[string(m.Key)] || m.Seq >= second
		}

		for _, id := range w.tables[items] {
			if !published[strconv.FormatInt(id, 10)] {
				t.Fatalf("got no message for row %d after the second touch, want one", id)
			}
		}
	})
}

func TestTouchBackfill_StartsOnWakeSignalWithoutWaitingForNextPoll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, wake := newSimulation(3), make(chan struct{}, 1)
		end := w.run(t, func(c *backfill.Config) { c.Wake = wake })
		defer end()
		advance(10*time.Second + time.Millisecond) // just after a poll

		w.touch(t, "(category = 5)")
		wake <- struct{}{}
		w.waitFor(t, 100*time.Millisecond, "the rows were looked up", func() bool { return len(w.messages) == 3 })
	})
}

// A counter that is updated all the time touches the same rows again and again.
func TestTouchBackfill_FinishesEvenIfTriggeredAgainContinuously(t *testing.T) {
	for name, where := range map[string]string{"some rows": "(category = 5)", "all rows": ""} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(1500)
				// Make the backfill take several turns.
				end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
				defer end()

				maxBackfills := 0
				for range 30 { // 6 s
					w.touch(t, where)
					maxBackfills = max(maxBackfills, len(w.View().Backfills))
					advance(200 * time.Millisecond)
				}

				if maxBackfills != 2 {
					t.Errorf("got %d backfills at once, want one that runs and one that collects", maxBackfills)
				}

				w.mu.Lock()
				defer w.mu.Unlock()
				if !slices.ContainsFunc(w.messages, func(m kafkasync.Message) bool { return string(m.Key) == "1500" }) {
					t.Error("got no message for the last row, want the backfill to finish despite the touches")
				}
			})
		})
	}
}

// One value that the server cannot compare makes it reject the whole condition, including the parts
// from other changes.
func TestTouchBackfill_SendsWholeTableIfWhereClauseIsInvalid(t *testing.T) {
	for name, refusal := range map[string]error{
		"refused": &kafkasync.Fault{Class: kafkasync.Stop, What: "no such column"},
		"failing": errors.New("raised by a function"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(3)
				w.refusal = refusal
				end := w.run(t, nil)
				defer end()

				for n := 1; n <= 2; n++ {
					w.mu.Lock()
					w.refused = fmt.Sprintf("(category = 5) OR (category = 'x%d')", n)
					w.mu.Unlock()
					w.touch(t, w.refused)
					w.waitFor(t, 10*time.Second, "all rows have come", func() bool {
						return len(w.messages) >= 3*n &&
							w.view.Backfills[len(w.view.Backfills)-1].State == backfill.Failed
					})
				}

				w.touch(t, "(category = 6)")
				w.waitFor(t, 2*time.Second, "the next touches are looked up", func() bool {
					return len(w.messages) >= 9
				})
				advance(time.Second)

				if all := w.View().Backfills; len(all) != 1 || all[0].Where != w.refused ||
					!strings.Contains(all[0].Error, "all rows of the table are resent") {
					t.Errorf("got %+v, want the last one that failed, with the reason", all)
				}
			})
		})
	}
}

func TestTouchBackfill_MissingPrivilegeIsNotReportedAsBadWhereClause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		w.refused = "(id IN (SELECT item FROM tags))"
		w.refusal = &kafkasync.Fault{
			Class: kafkasync.Wait, What: "the role may not read public.tags",
			Fix: "GRANT SELECT ON tags TO cdc;",
		}
		defer w.run(t, nil)()

		w.touch(t, w.refused)
		advance(10 * time.Second)

		if all := w.View().Backfills; w.publishedCount() != 3 || len(all) != 1 ||
			!strings.HasSuffix(all[0].Error, ") failed: "+w.refusal.Error()) {
			t.Errorf("got %d messages and %+v, want all rows, and the GRANT", w.publishedCount(), all)
		}
	})
}

func TestTouchBackfill_QueuesOneWholeTableBackfillIfTooManyArePending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		for range 20 {
			w.view.Backfills = append(w.view.Backfills,
				backfill.Backfill{ID: 100, Table: items, Where: "x", Kind: backfill.Touch, State: backfill.Canceled})
		}

		for n := range 20 {
			w.touch(t, fmt.Sprintf("(category = %0*d)", 20<<10, n))
		}

		selected, all := 0, 0
		for _, one := range w.View().Backfills {
			switch {
			case one.State != backfill.Running:
			case one.Where == "":
				all++
			default:
				selected++
			}
		}
		if selected != 8 || all != 1 {
			t.Errorf("got %d backfills of selected rows and %d of all rows, want 8 and 1", selected, all)
		}
	})
}

func TestTouchBackfill_MergesNewRequestsWhileTableIsUnreadable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		w.readErr = &kafkasync.Fault{Class: kafkasync.Wait, What: "public.items may not be read"}
		end := w.run(t, nil)
		defer end()

		for range 30 {
			w.touch(t, "")
			advance(time.Second)
		}

		if all := w.View().Backfills; len(all) != 2 {
			t.Errorf("got %d backfills, want the one that waits and one for the touches since then", len(all))
		}
	})
}

// For each page, the database searches all remaining rows. Switching to a scan relieves a busy
// server.
func TestTouchBackfill_SwitchesToTableScanOnceIndexScansTakeTooLong(t *testing.T) {
	for search, want := range map[time.Duration]int{
		40 * time.Second: 1, 4 * time.Second: 3, 10 * time.Millisecond: 11,
	} {
		t.Run(search.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(60_000)
				w.search = search
				var walked []int
				w.readTime = func(rows int) time.Duration {
					if w.searches < want {
						return 0
					}
					walked = append(walked, rows)
					return time.Duration(rows) * 200 * time.Microsecond
				}

				w.touch(t, "(category = 5)")
				end := w.run(t, nil)
				defer end()
				w.waitFor(t, 10*time.Minute, "the rows were looked up", func() bool {
					return len(w.view.Backfills) == 0
				})

				if w.searches != want {
					t.Errorf("got %d index scans in %d pages, want %d", w.searches, w.pages, want)
				}
				if len(walked) > 10 && slices.Max(walked[10:]) > 200 {
					t.Errorf("got pages of %d rows, want small ones", walked)
				}
				if got := w.publishedCount(); got != 60_000 {
					t.Errorf("got %d messages, want each row once", got)
				}
			})
		})
	}
}
