package dependency_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// renameCategory changes a category in a transaction of its own, and lets the given time pass.
func (f *trackerFixture) renameCategory(id int, then time.Duration) {
	f.change(tableOf(categories), kafkasync.Updated, fmt.Sprint(id, " 0 0 0"), fmt.Sprint(id, " 0 1 0"),
		fmt.Sprint(id, time.Now()))
	f.advance(then)
}

// deferRow overdraws the budget for over three minutes, and defers category 1.
func (f *trackerFixture) deferRow() {
	f.t.Helper()
	f.load.DocumentCost = 5500 * time.Millisecond
	f.start()

	for range 3 {
		f.renameCategory(1, time.Second)
	}
	f.wantList("messages", &f.sent, "101 for a", "101 for a")
	f.locked(func() { f.sent = nil })
}

func TestRepeats_CostTheSameAtAnyRate(t *testing.T) {
	const cost, rows, lasts = 50 * time.Millisecond, 5, 2 * time.Minute
	for name, tt := range map[string]struct {
		every  time.Duration
		stores int
	}{
		"the base":           {200 * time.Millisecond, 1},
		"ten times the rate": {20 * time.Millisecond, 1},
		"20 stores":          {200 * time.Millisecond, 20},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.addGenerations(tt.stores - 1)
				r.load.DocumentCost = cost / 2 // a delay message loads the document again
				r.start()

				for n := range int(lasts / tt.every) {
					r.renameCategory(n%rows, tt.every)
					if _, age := r.Deferred("a"); age > time.Duration(tt.stores)*12*time.Second ||
						r.OldestQueuedChangeAge() > 2*time.Second {
						t.Fatalf("got rows that are %s stale and a checkpoint that is %s old, want both bounded",
							age, r.OldestQueuedChangeAge())
					}
				}

				r.locked(func() {
					// 5% of two minutes, a second of burst, and each store's last lookup.
					spent := time.Duration(len(r.sent)+len(r.delayed)-2*rows*tt.stores) * cost / 2
					limit := 7*time.Second + time.Duration(tt.stores)*rows*cost
					if spent < 6*time.Second || spent > limit || len(r.passes) > 0 {
						t.Errorf("got repeats for %s and the passes %q, want about 7s and none", spent, r.passes)
					}
				})
			})
		})
	}
}

func TestBusyRow_GetsDelayMessagesWithItsLastTurn(t *testing.T) {
	for _, restart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newTrackerFixture(t)
			r.load.DocumentCost = time.Second // a turn takes 20 seconds of the budget
			r.start()

			for n := range 295 {
				r.renameCategory(1, time.Second)
				if n%40 == 0 {
					r.renameCategory(2, 0)
				}
			}

			r.advance(50 * time.Second)
			if restart {
				r.stop()
				r.start()
			}
			r.advance(10 * time.Minute)

			if _, age := r.Deferred("a"); age > 0 {
				t.Errorf("got a row that is deferred for %s, want none", age)
			}
			r.stop()

			skipped, lastDelayed := map[string]int{}, map[string]bool{}
			for i, m := range r.sent {
				lastDelayed[m] = slices.Contains(r.delayed, i)
				if !lastDelayed[m] {
					skipped[m]++
				}
			}

			if skipped["101 for a"] < 3 || skipped["102 for a"] > 0 || !lastDelayed["101 for a"] {
				t.Errorf("got the messages %q with delays at %v, want none only for the busy row's middle turns",
					r.sent, r.delayed)
			}
		})
	}
}

func TestRepeats_OfExpensiveStoreDoNotStarveSlowStore(t *testing.T) {
	tier.Set(t, tier.Stores)
	// Store a has one turn for each row, and then lags. A turn of t1 costs 40 seconds of the budget.
	const rows = 20
	for name, tt := range map[string]struct{ lags, staleA, staleT1 time.Duration }{
		"for seconds": {3 * time.Second, 4 * time.Minute, 2 * time.Minute},
		"for good":    {time.Hour, time.Hour, 2 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.addGenerations(1)

				r.finds = map[string]int{}
				for id := range rows {
					r.finds[fmt.Sprint(products, " ", id)] = 1500
				}
				r.loadOf = func(group string) (load dependency.StoreLoad) {
					if group != "a" {
						load.DocumentCost = time.Second / rows
					} else if time.Since(r.lastSent[group]) < tt.lags {
						load.Backlog = 1
					}
					return load
				}
				r.start()

				for n := range 1200 {
					r.renameCategory(n%rows, time.Second/2)
					_, a := r.Deferred("a")
					if _, t1 := r.Deferred("t1"); a > tt.staleA || t1 > tt.staleT1 {
						t.Fatalf("got rows that are %s and %s stale, want at most %s and %s",
							a, t1, tt.staleA, tt.staleT1)
					}
				}
			})
		})
	}
}

func TestDeferredRow_IsNeverLost(t *testing.T) {
	restart := func(r *trackerFixture) {
		r.stop()
		r.start()
	}
	fail := func(r *trackerFixture, err error) {
		r.locked(func() { r.lookupErr = err })
		r.advance(5 * time.Minute)
	}
	outage := func(r *trackerFixture) {
		fail(r, errors.New("connection refused"))
		fail(r, nil)
	}

	for name, tt := range map[string]struct {
		then         func(*trackerFixture)
		sent, passes int
	}{
		"it waits":       {func(*trackerFixture) {}, 1, 0},
		"a restart":      {restart, 1, 0},
		"an outage":      {outage, 1, 0},
		"a failed query": {func(r *trackerFixture) { fail(r, source.ErrLookupFailed) }, 0, 1},
		"a changed query": {func(r *trackerFixture) {
			trace := shopTrace()
			trace.Tables[0].Lookups[0].SQL = "another"
			r.locked(func() { r.generations[0].Trace = trace })
		}, 0, 1},
		"a reindex": {func(r *trackerFixture) { r.locked(func() { r.generations[0].Group = "b" }) }, 0, 0},
		"a change during its lookup": {func(r *trackerFixture) {
			r.locked(func() { r.lookupTime = 10 * time.Second })
			r.HasDeferredRows("a", time.Now(), true)
			r.advance(time.Second)
			r.renameCategory(1, time.Second)
		}, 2, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.deferRow()

				tt.then(r)
				r.advance(5 * time.Minute)

				r.stop()
				if len(r.sent) != tt.sent || len(r.passes) != tt.passes || r.saved != "" {
					t.Errorf("got %q, the passes %q and %d saved bytes, want %d, %d and none",
						r.sent, r.passes, len(r.saved), tt.sent, tt.passes)
				}
			})
		})
	}
}

func TestDeferredRow_HoldsCheckpointOnlyUntilSaved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.saveTime = 5 * time.Second
		r.deferRow()

		early := r.JobsDoneUpTo(r.LastQueuedJobID())
		r.renameCategory(2, 5*time.Second)
		r.wantList("messages of a first change", &r.sent, "102 for a")

		want := dependency.Deferred{Rows: 1, Column: "name", Age: 6 * time.Second}
		if got, _ := r.Deferred("a"); early || !r.JobsDoneUpTo(r.LastQueuedJobID()) || got[categories] != want ||
			r.Usage("search", categories).Updates != 3 {
			t.Errorf("got done early %t, %+v and %+v, want done once saved, %+v and 3 updates",
				early, got, r.Usage("search", categories), want)
		}
	})
}

func TestDeferredRow_IsReleasedOnceByItsOwnStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.deferRow()

		asked := time.Now()
		if r.HasDeferredRows("b", asked, true) || !r.HasDeferredRows("a", asked, false) {
			t.Error("got a deferred row for store b or none for store a, want one only for a")
		}

		r.advance(time.Second)
		r.wantList("messages before the release", &r.sent)

		for range 3 {
			r.HasDeferredRows("a", asked, true)
			r.advance(time.Second)
			r.renameCategory(1, time.Second)
		}
		r.wantList("messages", &r.sent, "101 for a")
	})
}

func TestRepeats_WaitForStore(t *testing.T) {
	for name, tt := range map[string]struct {
		load                     dependency.StoreLoad
		documents, during, after int
	}{
		"no backlog":               {documents: 1, during: 5, after: 5},
		"a backlog":                {load: dependency.StoreLoad{Backlog: 1}, documents: 1, during: 2, after: 3},
		"a pause":                  {load: dependency.StoreLoad{Paused: true}, documents: 1, after: 1},
		"a throttled edit":         {load: dependency.StoreLoad{Throttled: true}, documents: 1, during: 5, after: 5},
		"a throttled large lookup": {load: dependency.StoreLoad{Throttled: true}, documents: 1000, after: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.load, r.finds = tt.load, map[string]int{"1": tt.documents}
				r.start()

				for range 5 {
					r.renameCategory(1, 2*time.Second)
				}

				var during int
				r.locked(func() { during, r.load = r.sends, dependency.StoreLoad{} })
				r.advance(time.Second)

				r.stop()
				if during != tt.during || r.sends != tt.after {
					t.Errorf("got %d and then %d lookups, want %d and %d", during, r.sends, tt.during, tt.after)
				}
			})
		})
	}
}

func TestDeferredRows_OverflowRequestsPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.load.Paused = true
		r.start()

		for id := range 300 {
			r.change(tableOf(categories), kafkasync.Created, "", fmt.Sprintf("%01000d 0 0 0", id), "x")
		}
		r.advance(5 * time.Second)

		r.stop()
		if !strings.Contains(fmt.Sprint(r.passes), "than can be deferred") || !r.JobsDoneUpTo(r.LastQueuedJobID()) {
			t.Errorf("got the passes %q, want one for the overflow, and a free checkpoint", r.passes)
		}
	})
}

func TestDeferredRows_OfPausedStoreMakeRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.addGenerations(1)
		r.loadOf = func(group string) dependency.StoreLoad {
			return dependency.StoreLoad{Paused: group == "t1", Backlog: 1}
		}
		r.start()

		for id := range 260 { // leaves no room for another row
			r.change(tableOf(categories), kafkasync.Created, "", fmt.Sprintf("%01000d 0 0 0", id), "x")
		}
		r.advance(5 * time.Second)

		r.locked(func() { r.sent = nil })
		r.change(tableOf(categories), kafkasync.Deleted, fmt.Sprintf("%01000d 0 0 0", 1), "", "y")
		r.advance(5 * time.Second)

		paused, _ := r.Deferred("t1")
		r.stop()
		if len(r.sent) != 1 || len(r.passes) != 1 || paused[categories].Rows > 1 {
			t.Errorf("got %d messages, the passes %q and %+v, "+
				"want the repeat's message, and a pass instead of the paused rows",
				len(r.sent), r.passes, paused)
		}
	})
}

func TestDeferredRow_OfPausedStoreAwaitsVisibility(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.load.Paused, r.visibleAt = true, time.Now().Add(20*time.Second)
		r.start()

		r.renameCategory(1, 5*time.Second)
		r.locked(func() { r.load.Paused = false })
		r.advance(10 * time.Second)
		r.wantList("messages before the commit is visible", &r.sent)

		r.advance(10 * time.Second)
		r.wantList("messages", &r.sent, "101 for a")
	})
}

func TestRepeats_DoNotWaitForDebtOfAnotherStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.addGenerations(1)
		r.loadOf = func(group string) dependency.StoreLoad {
			return dependency.StoreLoad{DocumentCost: map[string]time.Duration{"t1": time.Minute}[group]}
		}
		r.start()

		for range 3 {
			r.renameCategory(1, time.Second)
		}

		r.locked(func() { r.sent = nil })
		r.renameCategory(1, time.Millisecond)
		r.wantList("messages", &r.sent, "101 for a")
	})
}

func TestRepeats_OfSmallRowDoNotWaitForLargeRow(t *testing.T) {
	for name, load := range map[string]dependency.StoreLoad{"its debt": {}, "its backlog": {Backlog: 1}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				r.load, r.finds = load, map[string]int{"1": 20_000}
				r.load.DocumentCost = time.Millisecond // a turn takes 800 seconds of the budget
				r.start()

				for range 300 {
					r.renameCategory(1, time.Second)
				}
				r.locked(func() {
					if len(r.sent) != 40_000 {
						t.Errorf("got %d messages for the large row, want those of its first change and one repeat",
							len(r.sent))
					}
					r.sent = nil
				})

				r.renameCategory(2, time.Second)
				r.renameCategory(1, 0)
				r.renameCategory(2, time.Second)
				r.wantList("messages", &r.sent, "102 for a", "102 for a")
			})
		})
	}
}

func TestEdit_IsNoRepeatOfUpdateWithUnknownOldValues(t *testing.T) {
	for name, vacuum := range map[string]bool{"after a start": false, "after a VACUUM": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, table := newTrackerFixture(t), withDefaultIdentity(categories)
				r.deferRow()

				for n, values := range []string{"2 0 0 0", "2 0 0 1", "2 0 1 1", "2 0 2 1"} { // touches, then edits
					if vacuum && n >= 2 {
						table = withDefaultIdentity(categories)
					}
					r.change(table, kafkasync.Updated, "", values, values)
					r.advance(time.Second)
				}

				r.wantList("messages of the first touch and the first edit", &r.sent, "102 for a", "102 for a")
			})
		})
	}
}

func TestFirstTouches_StayWithinBudgetAndHoldUpNoEdit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, table := newTrackerFixture(t), withDefaultIdentity(categories)
		r.load.DocumentCost = 2 * time.Second // a turn takes 80 seconds of the budget
		r.start()

		for id := range 20 {
			r.change(tableOf(products), kafkasync.Updated, "", "1 0 0 1", fmt.Sprint(id))
			r.change(table, kafkasync.Updated, "", fmt.Sprint(id, " 0 0 1"), fmt.Sprint(id))
			r.advance(time.Second)
		}

		for _, edit := range []string{"5 0 1 1", "5 0 2 1", "99 0 1 0"} {
			r.change(table, kafkasync.Updated, "", edit, edit)
			r.advance(time.Second)
		}
		r.wantList("messages of one touch and all edits", &r.sent, "100 for a", "105 for a", "105 for a", "1099 for a")

		r.advance(30 * time.Minute)
		r.stop()
		if len(r.sent) != 23 {
			t.Errorf("got the messages %q, want one for each touch too", r.sent)
		}
	})
}

func TestRepeats_IncludeSkippedRowsAfterVacuum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, table := newTrackerFixture(t), withDefaultIdentity(categories)
		r.load.DocumentCost = time.Minute
		r.start()

		update := func(id, name int) {
			r.change(table, kafkasync.Updated, "", fmt.Sprint(id, " 0 ", name, " 0"), fmt.Sprint(time.Now()))
			r.advance(time.Second)
		}

		for n := range 300 {
			update(n%3, 0)
		}
		r.locked(func() { r.sent = nil })

		table = withDefaultIdentity(categories)
		for id := range 3 {
			update(id, 0)
		}
		r.wantList("messages within the budget", &r.sent, "100 for a")

		update(2, 1)
		r.wantList("messages after an edit", &r.sent, "100 for a", "102 for a")
	})
}

func TestQueue_EditOvertakesLargeLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.finds, r.sendTime = map[string]int{"1": 20_000, "3": 20_000}, time.Second
		r.start()

		r.renameCategory(1, time.Millisecond)
		r.renameCategory(3, time.Millisecond)
		r.renameCategory(2, 2*time.Second)

		r.locked(func() {
			if !slices.Contains(r.sent, "102 for a") || len(r.sent) > 10_000 {
				t.Errorf("got %d messages, want the edit's among the first", len(r.sent))
			}
		})

		r.advance(30 * time.Second)
		r.stop()
		if len(r.sent) != 40_001 || len(r.passes) > 0 {
			t.Errorf("got %d messages and the passes %q, want each message once", len(r.sent), r.passes)
		}
	})
}

func TestQueue_EditDoesNotWaitForRepeatOfLargeLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.finds, r.lookupTime = map[string]int{"1": 1000}, time.Second
		r.start()

		r.renameCategory(1, 2*time.Second)
		r.renameCategory(1, time.Millisecond)
		r.locked(func() { r.lookupTime = 0 })
		r.renameCategory(2, 10*time.Millisecond)

		r.locked(func() {
			if len(r.batches) != 3 || len(r.sent) != 1001 {
				t.Errorf("got %d lookups and %d messages, want the edit's message while the repeat's lookup runs",
					len(r.batches), len(r.sent))
			}
		})
	})
}

func TestRepeats_OfManyRowsAreDeferredDuringLargeLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.finds = map[string]int{"1": 20_000}
		r.start()

		renameMany := func(each time.Duration) {
			for id := range 500 {
				r.renameCategory(2+id, each)
			}
		}
		renameMany(time.Millisecond)

		r.locked(func() { r.sendTime = 4 * time.Second })
		r.renameCategory(1, time.Millisecond)
		r.locked(func() { r.visibleAt = time.Now().Add(time.Second) }) // the repeats collect in one job
		renameMany(time.Millisecond)
		r.advance(3 * time.Second)

		if deferred, _ := r.Deferred("a"); deferred[categories].Rows < 499 {
			t.Errorf("got %+v while the large lookup runs, want the repeats", deferred)
		}

		r.advance(time.Minute)
		r.locked(func() {
			n := len(slices.DeleteFunc(slices.Clone(r.sent), func(m string) bool { return m == "101 for a" }))
			if n != 1000 {
				t.Errorf("got %d messages besides those of the large lookup, want 1,000", n)
			}
		})
	})
}

func TestRepeats_OfScanningLookupStayWithinBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.generations[0].Trace.Tables[0].Lookups[0].Scans, r.lookupTime = true, 2*time.Second
		r.start()

		for range 1200 {
			r.renameCategory(1, time.Second)
		}

		r.locked(func() {
			if n := len(r.batches); n < 25 || n > 33 || len(r.passes) > 0 {
				t.Errorf("got %d scans of 2s in 20 minutes and the passes %q, want about 30 and none", n, r.passes)
			}
		})
	})
}
