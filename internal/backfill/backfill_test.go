package backfill_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/patch"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestAGapIsClosedBehindEveryRowAndTheSweep(t *testing.T) {
	for name, rows := range map[string]int{
		"one page":                        3,
		"a last page that is just full":   500 + 1000 + 2000,
		"many pages":                      30_000,
		"no row: the sweep needs a blank": 0,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(rows)
				w.view.Gaps = []source.Gap{gap(items), {Table: items, From: "10", Cause: "it still lasts"}}
				end := w.run(t, nil)
				defer end()
				limit := time.Minute
				if rows == 0 { // its sweep waits
					limit = 2 * time.Hour
				}
				w.until(t, limit, "the gap is closed", func() bool { return len(w.closed) > 0 })
				if err := w.complete(0); err != nil {
					t.Error(err)
				}
				if view := w.View(); len(view.Gaps) != 1 || view.Gaps[0].To != "" || len(view.Backfills) != 1 || !view.Backfills[0].Recorded() || view.Backfills[0].Rows != int64(rows) {
					t.Errorf("got %+v, want the gap that lasts, and the record of %d rows", view, rows)
				}
				if want := max(rows, 1) + 1; w.came() > want {
					t.Errorf("got %d messages, want each row once and the sweep: %d", w.came(), want)
				}
			})
		})
	}
}

func TestAFirstFillIsNotLoggedAsAGap(t *testing.T) {
	for cause, want := range map[string]string{source.Existing: `"the initial load is complete" table=` + items + " rows=3\n", "a lost slot": "why=gap gaps=1\n"} {
		synctest.Test(t, func(t *testing.T) {
			w, one := newWorld(3), gap(items)
			one.Cause = cause
			w.view.Gaps = []source.Gap{one}
			var log strings.Builder
			end := w.run(t, func(c *backfill.Config) { c.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
			w.until(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) > 0 })
			end()
			if !strings.HasSuffix(log.String(), want) {
				t.Errorf("got %s, want %s", &log, want)
			}
		})
	}
}

func TestAPageOfLargeRowsIsNotTheLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(200)
		w.view.Gaps, w.large = []source.Gap{gap(items)}, 30
		end := w.run(t, nil)
		defer end()
		w.until(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) > 0 })
		if err := w.complete(0); err != nil {
			t.Error(err)
		}
		if w.thrown > 200 {
			t.Errorf("%d rows were sent in vain, want only those of the first page", w.thrown)
		}
	})
}

// The rows of the last turn may be published again, and none may be left out.
func TestAFailoverGoesOnWhereTheLastNodeWas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(20_000)
		w.view.Gaps = []source.Gap{gap(items)}
		slow := func(c *backfill.Config) { c.Rate = 1000 }
		for nodes := 0; len(w.View().Gaps) > 0; nodes++ {
			if nodes > 10 {
				t.Fatalf("after %d failovers, %d messages: %+v", nodes, w.came(), w.View())
			}
			end := w.run(t, slow)
			pass(5 * time.Second)
			end()
		}
		if err := w.complete(0); err != nil {
			t.Error(err)
		}
		if w.came() > 27_000 {
			t.Errorf("got %d messages for 20000 rows, want no more than a second of each node twice", w.came())
		}
	})
}

func TestAGapWaitsForTransactionsThatWereOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.unsettle = time.Hour
		end := w.run(t, nil)
		defer end()
		pass(59 * time.Minute)
		if w.came() != 0 {
			t.Errorf("got %d messages while a transaction was open that may belong to the gap", w.came())
		}
		if all := w.View().Backfills; len(all) != 1 || !strings.Contains(all[0].Error, "the backfill is waiting for a long-running transaction to end") {
			t.Errorf("got %+v, want a backfill that says what it waits for", all)
		}
		w.until(t, 2*time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })
	})
}

func TestAnOperatorStopsABackfillThatWaitsForATransaction(t *testing.T) {
	for _, state := range []backfill.State{backfill.Paused, backfill.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(10)
			w.view.Gaps = []source.Gap{gap(items)}
			w.unsettle = time.Hour
			defer w.run(t, nil)()
			w.until(t, time.Hour, "it says what it waits for", func() bool { return len(w.view.Backfills) == 1 })
			w.steer(t, state)
			if pass(3 * time.Hour); w.came() != 0 || len(w.View().Backfills) != 1 {
				t.Errorf("got %d messages and %+v, want only the backfill that is %s", w.came(), w.View().Backfills, state)
			}
		})
	}
}

// The connection of the log stays open when a password is changed, so nothing else fails.
func TestAGapSaysThatTheDatabaseRefusesTheLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.login = &kafkasync.Fault{Class: kafkasync.Wait, What: "the password is refused", Fix: "correct it"}
		end := w.run(t, nil)
		pass(time.Minute)
		if all := w.View().Backfills; len(all) != 1 || all[0].Error != w.login.Error() {
			t.Errorf("got %+v, want one backfill that waits for the password", all)
		}
		end()

		w.login, w.unsettle = nil, time.Minute // a node that has the new password
		defer w.run(t, nil)()
		w.until(t, 2*time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })
		if err := w.complete(0); err != nil || w.came() != 10+1 {
			t.Errorf("got %d messages and %v, want each row once and the sweep", w.came(), err)
		}
	})
}

// A loss of log is a gap of every table, also of a join table without a key.
func TestTheGapOfATableWithoutMessagesIsClosedWithoutReadingIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.view.Gaps, w.unread = []source.Gap{gap(items)}, &kafkasync.Fault{Class: kafkasync.Wait, What: "it has no key"}
		router, err := route.New("shop", []route.Rule{{Match: items, Unpublished: true}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}
		defer w.run(t, func(c *backfill.Config) { c.Router = router })()
		w.until(t, 5*time.Second, "the gap is closed", w.healed)
	})
}

// New rows have messages of their own.
func TestABackfillEndsAlthoughItsTableGrowsFasterThanTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const existing, growth = 2000, 600
		w := newWorld(existing)
		w.view.Gaps = []source.Gap{gap(items)}
		defer w.run(t, func(c *backfill.Config) { c.Rate = 500 })()
		for second := 0; len(w.View().Gaps) > 0; second++ {
			if second == 20 {
				t.Fatalf("the gap is open after %d messages", w.came())
			}
			pass(time.Second)
			w.mu.Lock()
			for range growth {
				w.tables[items] = append(w.tables[items], int64(len(w.tables[items])+1))
			}
			w.mu.Unlock()
		}
		w.tables[items] = w.tables[items][:existing]
		if err := w.complete(0); err != nil {
			t.Error(err)
		}
	})
}

func TestTheModeSaysWhichGapsAreClosed(t *testing.T) {
	existing := source.Gap{Table: lines, To: "1", Cause: source.Existing}
	for mode, left := range map[backfill.Mode]int{backfill.All: 0, backfill.Gaps: 1, backfill.Off: 2} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(10)
				w.view.Gaps = []source.Gap{gap(items), existing}
				end := w.run(t, func(c *backfill.Config) { c.Mode = mode })
				defer end()
				pass(time.Minute)
				if got := w.View().Gaps; len(got) != left {
					t.Errorf("got the gaps %+v, want %d", got, left)
				}
				for _, table := range []string{items, lines} { // in every mode, a backfill that an operator orders closes them
					if _, err := w.Save(t.Context(), backfill.Backfill{Table: table, Why: backfill.Ordered, State: backfill.Running}, nil); err != nil {
						t.Fatal(err)
					}
				}
				pass(time.Minute)
				if got := w.View(); len(got.Gaps) != 0 || got.Backfills[0].State != backfill.Done || got.Backfills[1].State != backfill.Done {
					t.Errorf("got %+v, want no gap and two backfills that are done", got)
				}
			})
		})
	}
}

func TestABackfillEndsThatTheModeWouldNotBegin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(20_000)
		w.view.Gaps = []source.Gap{gap(items)}
		run := func(mode backfill.Mode) (end func()) {
			return w.run(t, func(c *backfill.Config) { c.Mode, c.Rate = mode, 1000 })
		}
		end := run(backfill.Gaps)
		w.until(t, time.Minute, "it has begun", func() bool { return len(w.view.Backfills) == 1 })
		end()
		before := w.came()
		end = run(backfill.Off)
		defer end()
		pass(time.Minute)
		if got := w.View(); w.came() != before || len(got.Backfills) != 0 || len(got.Gaps) != 1 {
			t.Errorf("got %d more messages and %+v, want no backfill and the gap", w.came()-before, got)
		}
	})
}

// A backfill of some rows, or for one consumer, does not close the gap for all consumers.
func TestAPartClosesNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.view.Backfills = []backfill.Backfill{
			{ID: 1, Revision: 1, Table: items, Why: backfill.Ordered, State: backfill.Running, Where: "id < 5"},
			{ID: 2, Revision: 1, Table: items, Why: backfill.Ordered, State: backfill.Running, For: "search"},
		}
		w.lastID = 2
		end := w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })
		defer end()
		w.until(t, time.Minute, "both are done", func() bool {
			return w.view.Backfills[0].State == backfill.Done && w.view.Backfills[1].State == backfill.Done
		})
		if len(w.View().Gaps) != 1 {
			t.Error("the gap was closed")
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

func TestAnOperatorPausesAndCancels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(20_000)
		w.view.Gaps = []source.Gap{gap(items)}
		end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
		defer end()
		w.until(t, time.Minute, "it has begun", func() bool { return len(w.view.Backfills) == 1 && len(w.messages) > 2000 })
		w.steer(t, backfill.Paused)
		pass(3 * time.Second)
		before := w.came()
		pass(time.Minute)
		if got := w.came(); got != before {
			t.Errorf("got %d messages while it was paused", got-before)
		}
		w.steer(t, backfill.Running)
		w.until(t, time.Minute, "it goes on", func() bool { return len(w.messages) > before+2000 })
		w.steer(t, backfill.Canceled)
		pass(3 * time.Second)
		before = w.came()
		pass(time.Minute)
		if got := w.View(); w.came() != before || len(got.Gaps) != 1 || got.Backfills[0].State != backfill.Canceled {
			t.Errorf("got %d more messages and %+v, want it to be over and the gap open", w.came()-before, got)
		}
	})
}

func TestATableThatMayNotBeReadKeepsItsGapAndSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.view.Gaps = []source.Gap{gap(items)}
		w.unread = &kafkasync.Fault{Class: kafkasync.Wait, What: "public.items may not be read", Fix: "GRANT SELECT ON public.items TO cdc"}
		end := w.run(t, nil)
		defer end()
		w.until(t, time.Minute, "the reason is stored", func() bool { return len(w.view.Backfills) == 1 })
		if got := w.View().Backfills[0]; got.Error != w.unread.Error() || got.State != backfill.Running {
			t.Errorf("got %+v, want the fault", got)
		}
		w.mu.Lock()
		w.unread = nil
		w.mu.Unlock()
		w.until(t, time.Minute, "the gap is closed after the GRANT", func() bool { return len(w.view.Gaps) == 0 && w.view.Backfills[0].Recorded() })
	})
}

func TestATableThatIsAlteredIsReadFromTheBeginning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10_000)
		w.view.Gaps = []source.Gap{gap(items)}
		end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
		defer end()
		w.until(t, time.Minute, "it has begun", func() bool { return len(w.messages) > 2000 })
		w.mu.Lock()
		w.columns = []string{"id", "name"}
		from := len(w.messages)
		w.mu.Unlock()
		w.until(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })
		if err := w.complete(from); err != nil {
			t.Errorf("after the table was altered: %v", err)
		}
	})
}

// The touches of meanwhile are collected in the next backfill, which begins only if the one before has no error.
func TestALockLeavesTouchedRowsAsTheyAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.unread = &kafkasync.Fault{Class: kafkasync.Wait, What: "public.items is locked", Err: source.ErrLocked}
		w.touch(t, "(category = 5)")
		for range 2 {
			end := w.run(t, nil)
			pass(3 * time.Second)
			end()
		}
		if all := w.View().Backfills; len(all) != 1 || all[0].Where != "(category = 5)" || all[0].Error != "" {
			t.Errorf("got %+v, want the same condition", all)
		}
	})
}

// A sweep needs a row that is not being deleted and created again all the time.
func TestASweepThatWaitsHoldsUpNoOtherTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.tables[lines] = []int64{1, 2}
		w.view.Gaps = []source.Gap{gap(items), gap(lines)}
		w.noSweep = true
		end := w.run(t, nil)
		defer end()
		w.until(t, time.Minute, "the rows of both tables come", func() bool { return len(w.messages) >= 12 })
		w.mu.Lock()
		w.noSweep = false
		w.mu.Unlock()
		w.until(t, time.Minute, "both gaps are closed", func() bool { return len(w.closed) == 2 })
	})
}

// The rows that were open when the gap ended may be missing in a page that is read too early.
func TestABackfillThatWaitedForTheRunClosesTheGap(t *testing.T) {
	for open, left := range map[time.Duration]int{time.Second: 0, time.Hour: 1} {
		t.Run(open.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(10)
				w.view.Gaps, w.unsettle = []source.Gap{gap(items)}, open
				w.view.Backfills, w.lastID = []backfill.Backfill{{ID: 1, Revision: 1, Table: items, Why: backfill.Ordered, State: backfill.Running}}, 1
				end := w.run(t, func(c *backfill.Config) { c.Mode = backfill.Off })
				defer end()
				w.until(t, time.Minute, "it is done", func() bool { return w.view.Backfills[0].State == backfill.Done })
				if got := w.View().Gaps; len(got) != left {
					t.Errorf("got the gaps %+v with a transaction that stays open for %s, want %d", got, open, left)
				}
			})
		})
	}
}

func TestARefreshOfATableThatMayNotBeReadSaysWhy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.unread = &kafkasync.Fault{Class: kafkasync.Wait, What: "public.items may not be read", Fix: "GRANT SELECT ON public.items TO cdc"}
		end := w.run(t, refreshes(time.Hour))
		defer end()
		w.until(t, time.Minute, "the reason is stored", func() bool { return len(w.view.Backfills) == 1 && w.view.Backfills[0].Error == w.unread.Error() })
	})
}

// A store with versions refuses the delay message of a change that is older than the message of a backfill.
func TestOnlyARowThatWasChangedLatelyHasATwin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(10)
		w.view.Backfills, w.lastID = []backfill.Backfill{{ID: 1, Revision: 1, Table: items, Why: backfill.Ordered, State: backfill.Running}}, 1
		router, err := route.New("shop", []route.Rule{{Match: "public.*", Delay: time.Minute}}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}
		end := w.run(t, func(c *backfill.Config) { c.Router = router })
		defer end()
		w.until(t, time.Minute, "it is done", func() bool { return w.view.Backfills[0].State == backfill.Done })
		for _, m := range w.messages {
			if delayMessage := m.Delay > 0; delayMessage != (string(m.Key) == lately) {
				t.Errorf("row %s has a delay message: %t", m.Key, delayMessage)
			}
		}
		w.mu.Lock()
		w.tables[items] = []int64{7, 8}
		w.mu.Unlock()
		if _, err := w.Save(t.Context(), backfill.Backfill{Table: items, Why: backfill.Ordered, State: backfill.Running}, nil); err != nil {
			t.Fatal(err)
		}
		w.until(t, time.Minute, "the second is done", func() bool { return w.view.Backfills[1].State == backfill.Done })
		if last := w.messages[len(w.messages)-1]; string(last.Key) != lately || last.Sweep != 0 || last.Delay == 0 {
			t.Errorf("got %+v last, want a message with a delay message after the sweep, which is about the same row", last)
		}
	})
}

// A page that was not published is read again, and the backfill does not go on with the page after it.
func TestNoPageIsPassedOverThatWasNotPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(20_000)
		w.view.Gaps = []source.Gap{gap(items)}
		w.refuse = 7
		end := w.run(t, func(c *backfill.Config) { c.Rate = 5000 })
		defer end()
		w.until(t, 10*time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })
		if err := w.complete(0); err != nil {
			t.Error(err)
		}
	})
}

func TestPlantedBugsAreCaught(t *testing.T) {
	tier.Set(t, tier.Soak)
	for bug, found := range map[string]struct{ by, with string }{
		"progress_before_page": {"TestAFailoverGoesOnWhereTheLastNodeWas", "the sweep came, and row"},
		"number_after_read":    {"TestAGapIsClosedBehindEveryRowAndTheSweep", "was read before its number"},
		"sweep_after_a_loss":   {"TestNoSweepFollowsTheLossOfMostRows", "want none, and why"},
	} {
		if out := patch.Breaks(t, "testdata/"+bug+".patch", []string{"."}, found.by); !strings.Contains(out, found.with) {
			t.Errorf("%s: got\n%s\nwant %s to fail with %q", bug, out, found.by, found.with)
		}
	}
}
