package backfill_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestBackfill_ObeysRateLimitAndSlowsDownWhileReplicationLags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10_000)
		w.view.Gaps = []source.Gap{gap(items)}

		began := time.Now()
		end := w.run(t, func(c *backfill.Config) { c.Rate = 1000 })
		defer end()
		w.waitFor(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })

		if took := time.Since(began); took < 9*time.Second || took > 13*time.Second {
			t.Errorf("got %s for 10000 rows at 1000 a second, want 9s to 13s", took)
		}

		w.mu.Lock()
		w.behind, w.view.Gaps = time.Minute, []source.Gap{gap(lines), gap(items)}
		w.counts[lines] = source.RowCount{} // so that the empty table is read again and again
		before := w.pages
		w.mu.Unlock()
		advance(time.Minute)
		if got := w.reads() - before; got < 2 || got > 14 {
			t.Errorf("got %d pages in a minute in which changes waited, want about one in 5 s", got)
		}
	})
}

// Each page costs one round trip, so smaller pages would only add round trips.
func TestThrottle_UsesLargePagesOnHighLatency(t *testing.T) {
	for _, distance := range []time.Duration{25 * time.Millisecond, 150 * time.Millisecond, 250 * time.Millisecond} {
		t.Run(distance.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(50_000)
				w.view.Gaps = []source.Gap{gap(items)}
				w.readTime = func(int) time.Duration { return distance + time.Duration(w.pages%3)*distance/20 }

				end := w.run(t, nil)
				defer end()
				w.waitFor(t, 10*time.Second, "the gap is closed", func() bool { return len(w.closed) == 1 })

				if got := w.reads(); got > 30 {
					t.Errorf("got %d pages for 50000 rows, want at most 30", got)
				}
			})
		})
	}
}

func TestThrottle_UsesSmallPagesOnBusyDatabase(t *testing.T) {
	for _, distance := range []time.Duration{0, 30 * time.Millisecond} {
		t.Run(distance.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(10_000)
				w.view.Gaps = []source.Gap{gap(items)}
				var sizes []int
				w.readTime = func(rows int) time.Duration {
					sizes = append(sizes, rows)
					return distance + time.Duration(rows)*200*time.Microsecond
				}

				end := w.run(t, nil)
				defer end()
				w.waitFor(t, time.Minute, "the gap is closed", func() bool { return len(w.closed) == 1 })

				if maxSeen := slices.Max(sizes[5:]); maxSeen > 200 {
					t.Errorf("got pages of up to %d rows, whose rows take %v, want about 20 ms",
						maxSeen, time.Duration(maxSeen)*200*time.Microsecond)
				}
			})
		})
	}
}

// A page may be slow regardless of its size.
func TestThrottle_PausesAfterSlowPages(t *testing.T) {
	for _, kind := range []backfill.Kind{backfill.Filtered, backfill.Touch} {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(3000)
				w.view.Backfills = []backfill.Backfill{{
					ID: 1, Revision: 1, Table: items, Where: "(category = 5)",
					Kind: kind, State: backfill.Running,
				}}
				const each = 5 * time.Second
				w.readTime = func(int) time.Duration { return each }

				began := time.Now()
				end := w.run(t, nil)
				defer end()
				w.waitFor(t, time.Hour, "the rows have come", func() bool { return len(w.messages) == 3000 })

				if took, busy := time.Since(began), time.Duration(w.pages)*each; took < busy*3/2 {
					t.Errorf("got a database that was busy for %s of %s, want at most two thirds", busy, took)
				}
				if kind == backfill.Touch && w.pages > 3 {
					t.Errorf("got %d queries, want at most 3 large pages", w.pages)
				}
			})
		})
	}
}

// Each touch starts another backfill. Without an index, the server scans the whole table each time.
func TestThrottle_LimitsSlowTouchQueriesToHalfOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(100)
		const each, all = 20 * time.Second, 10 * time.Minute
		w.readTime = func(int) time.Duration { return each }

		end := w.run(t, nil)
		defer end()
		for range all / time.Second {
			w.touch(t, "(category = 5)")
			advance(time.Second)
		}

		if busy := time.Duration(w.reads()) * each; busy < all/4 || busy > all*2/3 {
			t.Errorf("got a database that was busy for %s of %s, want about half", busy, all)
		}
	})
}

// A topic with tombstones rejects a page that was read too long ago.
func TestRateLimit_LowLimitDoesNotStallBackfills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(1500)
		w.maxAge = 15 * time.Second

		end := w.run(t, func(c *backfill.Config) {
			refreshEvery(3 * time.Minute)(c)
			c.Rate = 50
		})
		defer end()
		w.waitFor(t, 3*time.Minute, "the refresh has begun", func() bool { return len(w.messages) > 0 })

		w.touch(t, "(category = 5)")
		w.waitFor(t, 3*time.Second, "a touched row comes", func() bool {
			return slices.ContainsFunc(w.messages, func(m kafkasync.Message) bool { return m.Op == kafkasync.Updated })
		})

		w.waitFor(t, 5*time.Minute, "the refresh ends", func() bool { return w.messages[len(w.messages)-1].Sweep > 0 })
		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
	})
}

// Under many deletes, the pipeline remembers only the last moment's tombstones.
func TestBackfill_ShrinksPageThatMustBeReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(1500)
		w.perRow = 10 * time.Millisecond
		w.maxAge = 2 * time.Second

		defer w.run(t, refreshEvery(time.Hour))()
		w.waitFor(t, 2*time.Hour, "the refresh ends", func() bool { return w.swept > 0 })
	})
}

// A backfill of one table may be slower than the pipeline.
func TestRateLimitedBackfill_DoesNotSlowOtherBackfills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(200)
		w.tables[lines] = []int64{1001, 1002}
		w.lastID = 1
		w.view.Backfills = []backfill.Backfill{{
			ID: 1, Revision: 1, Table: items, Kind: backfill.Resend,
			State: backfill.Running, Rate: 1,
		}}

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, time.Minute, "the backfill has begun", func() bool { return len(w.messages) >= 50 })

		w.requestBackfill(t, lines)
		w.waitFor(t, 2*time.Second, "another table is sent meanwhile", func() bool {
			return w.view.Backfills[1].State == backfill.Done
		})

		advance(time.Minute)
		if got := w.publishedCount(); got < 100 || got > 160 {
			t.Errorf("got %d messages, want about one a second after the first page", got)
		}
	})
}

func refreshEvery(every time.Duration) func(*backfill.Config) {
	return func(c *backfill.Config) {
		c.Refresh = func(table string) time.Duration { return map[string]time.Duration{items: every}[table] }
	}
}

func TestPeriodicBackfill_SpreadsPagesOverTheInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(10_000)
		const every = 7 * time.Hour

		for range 7 { // nodes
			end := w.run(t, refreshEvery(every))
			advance(every / 7)
			end()
		}
		end := w.run(t, refreshEvery(every))
		advance(time.Minute)
		end()

		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
		if got := w.publishedCount(); got < 10_001 || got > 12_001 {
			t.Errorf("got %d messages in one round, want each row once", got)
		}

		maxSeen := 0
		for i, at := range w.times {
			n := 0
			for _, other := range w.times[i:] {
				if other.Sub(at) > every/20 {
					break
				}
				n++
			}
			maxSeen = max(maxSeen, n)
		}
		if maxSeen > 2001 {
			t.Errorf("got %d rows within a twentieth of the time, want them spread evenly", maxSeen)
		}
	})
}

// The next round of a small table is planned when the one before ends.
func TestPeriodicBackfill_ShorterIntervalAppliesImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(3)
		w.lastID = 1
		w.view.Backfills = []backfill.Backfill{{
			ID: 1, Revision: 1, Table: items, Kind: backfill.Refresh,
			State: backfill.Running, Total: 3, Began: time.Now().Add(20 * 24 * time.Hour),
		}}

		for range 7 {
			// A new run does not postpone the round that the previous run scheduled.
			end := w.run(t, refreshEvery(time.Hour))
			advance(10 * time.Minute)
			end()
		}

		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
	})
}

func TestPeriodicBackfill_CancelStopsOnlyCurrentRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(5000)
		end := w.run(t, refreshEvery(time.Hour))
		defer end()
		w.waitFor(t, time.Hour, "a round is under way", func() bool { return len(w.messages) > 2000 })

		w.setState(t, backfill.Canceled)
		advance(time.Second)
		before := w.publishedCount()
		advance(10 * time.Minute)
		if got := w.publishedCount(); got != before || w.View().Backfills[0].State != backfill.Running {
			t.Errorf("got %d more messages and %+v, want none, and a running refresh", got-before, w.View().Backfills)
		}

		w.waitFor(t, 2*time.Hour, "the next round ends", func() bool { return w.messages[len(w.messages)-1].Sweep > 0 })
		if err := w.checkAllRowsThenSweep(before); err != nil {
			t.Error(err)
		}
	})
}

func TestPage_ShrinksAfterTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(200)
		w.view.Gaps = []source.Gap{gap(items)}
		w.timesOut = func(p source.Page) bool { return p.Limit > 60 }
		w.readTime = func(rows int) time.Duration { return time.Duration(rows) * time.Second }

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, time.Hour, "the gap is closed", func() bool { return len(w.closed) == 1 })

		if err := w.checkAllRowsThenSweep(0); err != nil {
			t.Error(err)
		}
		if w.timeouts != 1 {
			t.Errorf("got %d pages that took too long, want none after the first", w.timeouts)
		}
	})
}

func TestBackfill_BacksOffAndReportsErrorIfItsQueryKeepsTimingOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(200)
		w.view.Backfills = []backfill.Backfill{{
			ID: 1, Revision: 1, Table: items, Where: "slow(id)",
			Kind: backfill.Filtered, State: backfill.Running,
		}}
		w.timesOut = func(source.Page) bool { return true }

		end := w.run(t, nil)
		defer end()
		w.waitFor(t, 10*time.Minute, "the reason is stored", func() bool {
			return strings.Contains(w.view.Backfills[0].Error, "the backfill's query for 50 rows") &&
				strings.Contains(w.view.Backfills[0].Error, "kafkasync backfill cancel 1")
		})

		advance(6 * time.Hour)
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.timeouts > 15 {
			t.Errorf("got %d minutes of timeouts in 6 hours, want at most 15", w.timeouts)
		}
	})
}

// Each attempt takes the locks that other sessions need.
func TestBackfill_BacksOffAndReportsWhenDatabaseIsOutOfResources(t *testing.T) {
	tier.Set(t, tier.Repair)
	for _, kind := range []backfill.Kind{backfill.Filtered, backfill.Touch} {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(200)
				w.lastID = 1
				w.view.Backfills = []backfill.Backfill{{
					ID: 1, Revision: 1, Table: items, Where: "(category = 5)",
					Kind: kind, State: backfill.Running,
				}}
				w.readErr = &kafkasync.Fault{Class: kafkasync.Wait, What: "no room for locks", Err: source.ErrExhausted}

				end := w.run(t, nil)
				defer end()
				w.waitFor(t, time.Minute, "the reason is stored", func() bool {
					return strings.Contains(w.view.Backfills[0].Error, "no room for locks")
				})

				for range 6 * 6 {
					advance(10 * time.Minute)
					w.touch(t, "(category = 6)")
				}
				if got := w.reads(); got > 15 {
					t.Errorf("got %d attempts in 6 hours, want at most 15", got)
				}

				w.mu.Lock()
				w.readErr = nil
				w.mu.Unlock()
				w.waitFor(t, 2*time.Hour, "the rows come once it has room", func() bool {
					return len(w.messages) >= 200
				})
			})
		})
	}
}

// This happens on a corrupt block, or on a value that cannot be decoded.
func TestBackfill_BacksOffAndReportsRepeatedReadErrors(t *testing.T) {
	tier.Set(t, tier.Repair)
	for _, kind := range []backfill.Kind{backfill.Filtered, backfill.Touch} {
		t.Run(string(kind), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newSimulation(200)
				w.tables[lines] = []int64{1001, 1002}
				w.lastID = 1
				w.view.Backfills = []backfill.Backfill{{
					ID: 1, Revision: 1, Table: items, Where: "(category = 5)",
					Kind: kind, State: backfill.Running,
				}}
				w.readErr = errors.New("invalid page in block 7")

				end := w.run(t, nil)
				defer end()
				advance(2100 * time.Millisecond)

				w.requestBackfill(t, lines)
				w.waitFor(t, 600*time.Millisecond, "another table is sent meanwhile", func() bool {
					return w.view.Backfills[1].State == backfill.Done
				})
				w.waitFor(t, time.Minute, "the reason is stored", func() bool {
					return strings.Contains(w.view.Backfills[0].Error,
						"cannot read the first rows of public.items: invalid page in block 7")
				})

				advance(6 * time.Hour)
				if got := w.reads(); got > 30 {
					t.Errorf("got %d attempts in 6 hours, want at most 30", got)
				}

				w.mu.Lock()
				w.readErr = nil
				w.mu.Unlock()
				w.waitFor(t, 2*time.Hour, "the rows come once they can be read", func() bool {
					return len(w.messages) >= 200
				})
			})
		})
	}
}

// Without an index, each query for touched rows scans the whole table.
func TestBackfill_SendsWholeTableIfSelectingOnlyAffectedRowsTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(200)
		w.timesOut = func(p source.Page) bool { return p.Where != "" }

		end := w.run(t, nil)
		defer end()
		for range 60 {
			w.touch(t, "(category = 5)")
			advance(time.Minute)
		}

		w.mu.Lock()
		last, slowed := w.seq, w.timeouts
		w.mu.Unlock()
		if slowed > 12 {
			t.Errorf("got %d minutes of timeouts in an hour, want at most 12", slowed)
		}

		w.touch(t, "(category = 5)")
		w.waitFor(t, 10*time.Minute, "all rows have come after the last touch", func() bool {
			published := map[string]bool{}
			for _, m := range w.messages {
				if m.Seq >= last {
					published[string(m.Key)] = true
				}
			}
			return len(published) == 200
		})

		advance(time.Second)
		all := w.View().Backfills
		if last := all[len(all)-1]; last.State != backfill.Failed ||
			!strings.Contains(last.Error, "to fix: create an index on public.items") {
			t.Errorf("got %+v, want the index that helps", all)
		}
	})
}
