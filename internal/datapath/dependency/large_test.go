package dependency_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// many is the number of documents of a large row. At slowRate, they take five minutes.
	many, slowRate = 30_000, 100
	// pageKeys is the size of a page, and so the most that a restart sends again.
	pageKeys = 5000
)

// largeLookups is the fixture's database for List and Walk. The large row 7 has the documents
// 7000000, 7000001 and so on.
type largeLookups struct {
	attempts, lists, walks int // attempts counts the calls of Find that were large
	listTime               time.Duration
	listErr                error // after the first key
	maxWalk                int   // a longer page times out; 0 for no limit
	padding                int   // lengthens the listed keys
}

func largeKey(category []source.Value, n int) string {
	return fmt.Sprintf("%s%06d", category[0].Bytes, n)
}

// List returns each row's keys backwards, and one of them twice.
func (f *trackerFixture) List(
	ctx context.Context, _ string, _ *source.Lookup, rows [][]source.Value,
	timeout time.Duration, add func([]source.Value) error,
) error {
	var db largeLookups
	f.locked(func() {
		f.large.lists++
		db = f.large
	})

	for _, one := range rows {
		documents := max(1, f.finds[string(one[0].Bytes)])
		for n := documents; n >= 0; n-- {
			if err := add(row(largeKey(one, n%documents) + strings.Repeat("0", db.padding))); err != nil {
				return err
			}
			if db.listErr != nil {
				return db.listErr
			}
		}
	}

	wait.For(ctx, min(db.listTime, timeout))
	if db.listTime > timeout {
		return source.ErrLookupLarge
	}
	return context.Cause(ctx)
}

// Walk reads a table in which every other row is affected.
func (f *trackerFixture) Walk(_ context.Context, w source.Walk) (keys [][]source.Value, next string, _ error) {
	f.locked(func() { f.large.walks++ })
	if f.large.maxWalk > 0 && w.Limit > f.large.maxWalk {
		return nil, "", source.ErrLookupLarge
	}

	from, _ := strconv.Atoi(w.After)
	rows := 2 * f.finds[string(w.Rows[0][0].Bytes)]
	for n := from; n < min(from+w.Limit, rows); n++ {
		if n%2 == 0 {
			keys = append(keys, row(largeKey(w.Rows[0], n/2)))
		}
	}

	if from+w.Limit < rows {
		next = strconv.Itoa(from + w.Limit)
	}
	return keys, next, nil
}

// newLargeFixture returns a fixture in which category 1 has many documents.
func newLargeFixture(t *testing.T, rate float64) *trackerFixture {
	r := newTrackerFixture(t)
	r.newTracker(rate, t.TempDir())
	r.finds = map[string]int{"1": many}
	return r
}

// crash keeps only what Raft has.
func (f *trackerFixture) crash() {
	f.stop()
	f.newTracker(slowRate, f.t.TempDir())
	f.start()
}

func (f *trackerFixture) countSent() (n int) {
	f.locked(func() { n = len(f.sent) })
	return n
}

// wantAllSentSince checks that each document of category 1 is among the messages from an index on,
// and that nothing is left.
func (f *trackerFixture) wantAllSentSince(from, maxMessages int) {
	f.t.Helper()
	f.advance(time.Hour)
	f.stop()

	keys := slices.Compact(slices.Sorted(slices.Values(f.sent[from:])))
	if len(keys) != many || len(f.sent) > maxMessages || len(f.passes) > 0 || f.saved != "" {
		f.t.Errorf("got %d documents, %d messages, the passes %q and %d saved bytes, "+
			"want %d, at most %d, none and none",
			len(keys), len(f.sent), f.passes, len(f.saved), many, maxMessages)
	}
}

func TestLargeLookup_HoldsNoCheckpointAndHasNoDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, slowRate)
		r.start()
		r.renameCategory(1, 2*time.Second)
		asked := time.Now()

		got, _ := r.Deferred("a")
		want := dependency.Deferred{Rows: 1, Column: "name", Age: 2 * time.Second, Large: true, Unsent: many - pageKeys}
		if !r.JobsDoneUpTo(r.LastQueuedJobID()) || got[categories] != want {
			t.Errorf("got %+v, want a free checkpoint and %+v", got[categories], want)
		}

		for range 4 {
			r.advance(time.Minute)
			if _, deferred := r.OldestWork(); !r.HasDeferredRows("a", asked, false) ||
				deferred["a"].NextStep.Before(time.Now()) {
				t.Errorf("got %+v, want a row that a wait awaits, and that is on schedule", deferred)
			}
		}

		r.wantAllSentSince(0, many)
		if r.large.attempts != 1 || r.large.lists != 1 || len(r.delayed) != many ||
			r.Usage("search", categories).Updates != many {
			t.Errorf("got %+v and %d delay messages, want one attempt, one listing, and a delay for each",
				r.large, len(r.delayed))
		}
	})
}

func TestLargeLookup_ResumesAfterCrash(t *testing.T) {
	for name, listTime := range map[string]time.Duration{"listed": 0, "walked": time.Hour} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLargeFixture(t, slowRate)
				r.large.listTime = listTime
				r.sendTime = 45 * time.Second // so that a crash loses a page
				r.start()
				r.renameCategory(1, 3*time.Minute+30*time.Second)

				r.crash()
				r.advance(time.Minute)
				r.locked(func() { r.large.listTime = time.Hour }) // a listed run becomes a walk
				r.crash()

				r.wantAllSentSince(0, many)
				if r.large.walks == 0 || listTime > 0 && r.large.lists != 1 {
					t.Errorf("got %+v, want a walk, and no listing after it has begun", r.large)
				}
			})
		})
	}
}

func TestLargeLookup_RunsOnceMoreAfterFurtherChanges(t *testing.T) {
	tier.Set(t, tier.Stores)
	for _, crashAfter := range []time.Duration{time.Hour, 0, 2 * time.Second, 4 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			r := newLargeFixture(t, slowRate)
			r.start()
			r.renameCategory(1, 70*time.Second)
			r.renameCategory(1, 2*time.Minute+time.Second) // the next one is no repeat

			stale := r.countSent()
			r.renameCategory(1, 0)
			r.advance(crashAfter)
			if !r.JobsDoneUpTo(r.LastQueuedJobID()) {
				t.Fatal("got a held checkpoint, want it free")
			}
			r.crash()

			r.wantAllSentSince(stale, 2*many)
			if r.large.attempts != 1 || stale == 0 || stale >= many || len(r.delayed) > many+2*pageKeys {
				t.Errorf("got %+v, a change after %d messages, and %d delays, want one attempt, a change in mid-run, "+
					"and no delays in a superseded run", r.large, stale, len(r.delayed))
			}
		})
	}
}

func TestLargeLookup_ChangeDuringListingGetsAnotherRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, 0)
		r.large.listTime = 30 * time.Second
		r.start()
		r.renameCategory(1, time.Second)
		r.renameCategory(1, time.Second)

		r.wantAllSentSince(many, 2*many)
	})
}

// Saved rows may have only these fields.
func TestLargeLookup_StartsOverIfSavedRowsHaveNoCursor(t *testing.T) {
	tier.Set(t, tier.Stores)
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, slowRate)
		r.start()
		r.renameCategory(1, 2*time.Minute)
		r.stop()

		var sets []struct {
			Group, Table, Column string
			Hash                 uint64
			Changed              time.Time
			Rows                 [][]byte
		}
		var rewritten bytes.Buffer
		in, err := gzip.NewReader(strings.NewReader(r.saved))
		out := gzip.NewWriter(&rewritten)
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(json.NewDecoder(in).Decode(&sets), json.NewEncoder(out).Encode(sets), out.Close())
		if err != nil {
			t.Fatalf("rewriting the saved rows: %v", err)
		}

		sent := len(r.sent)
		r.saved = rewritten.String()
		r.start()
		r.wantAllSentSince(sent, 2*many)
	})
}

func TestLargeLookup_WaitsForThrottlePauseAndStore(t *testing.T) {
	tier.Set(t, tier.Stores)
	for name, tt := range map[string]struct {
		load    dependency.StoreLoad
		maxSent int
	}{
		"a throttle": {dependency.StoreLoad{Throttled: true}, 15_000},
		"a pause":    {dependency.StoreLoad{Paused: true}, 15_000},
		"a backlog":  {dependency.StoreLoad{Backlog: 1}, 30_000},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLargeFixture(t, 10_000)
				r.finds["1"] = 50_000
				r.start()
				r.renameCategory(1, 900*time.Millisecond)

				r.locked(func() { r.load = tt.load })
				r.HasDeferredRows("a", time.Now(), true)
				r.advance(10 * time.Minute)
				if _, deferred := r.OldestWork(); r.countSent() > tt.maxSent ||
					time.Since(deferred["a"].NextStep) < 5*time.Minute {
					t.Errorf("got %d messages and %+v, want at most %d, and a run that is overdue",
						r.countSent(), deferred, tt.maxSent)
				}

				r.locked(func() { r.load = dependency.StoreLoad{} })
				r.advance(time.Second)
				r.stop()
				if len(r.sent) != 50_000 || r.large.lists != 1 || len(r.passes) > 0 {
					t.Errorf("got %d messages, %+v and the passes %q, want each message once from one listing",
						len(r.sent), r.large, r.passes)
				}
			})
		})
	}
}

func TestLargeLookup_OnlyRepeatsAreChargedToShare(t *testing.T) {
	tier.Set(t, tier.Stores)
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, 0)
		r.finds["2"] = many
		r.load.DocumentCost = time.Millisecond // a run takes 20 minutes of the budget
		r.start()

		for i, step := range []struct{ category, runs int }{{1, 1}, {1, 2}, {1, 2}, {2, 3}, {1, 3}} {
			r.renameCategory(step.category, 5*time.Second)
			if r.countSent() != step.runs*many {
				t.Fatalf("change %d: got %d messages, want those of %d runs", i, r.countSent(), step.runs)
			}
		}

		r.HasDeferredRows("a", time.Now(), true)
		r.advance(time.Second)
		if r.countSent() != 4*many {
			t.Errorf("got %d messages after a wait, want those of 4 runs", r.countSent())
		}
	})
}

func TestLargeLookup_HoldsUpNoSmallerOne(t *testing.T) {
	tier.Set(t, tier.Stores)
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, 10_000)
		r.finds = map[string]int{"2": 100_000, "5": 21_000}
		r.large.listTime = 2 * time.Second
		r.visibleAt = time.Now().Add(time.Millisecond) // 1, 2 and 3 collect in one job
		r.start()

		r.renameCategory(0, 0)
		for id := 1; id <= 3; id++ {
			r.renameCategory(id, 0)
		}
		r.advance(100 * time.Millisecond)
		r.renameCategory(4, 0)
		r.locked(func() { slices.Sort(r.sent) })
		r.wantList("messages of small rows", &r.sent, "100 for a", "101 for a", "103 for a", "104 for a")

		r.renameCategory(5, 9*time.Second)
		r.locked(func() {
			if !slices.Contains(r.sent, "5020999 for a") || slices.Contains(r.sent, "2099999 for a") {
				t.Errorf("got %d messages, want the smaller run to end first", len(r.sent))
			}
		})
	})
}

func TestLargeLookup_ItsBacklogHoldsUpOnlyManyRepeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, slowRate)
		r.finds["2"] = 100
		r.load.Backlog = 1
		r.start()
		r.renameCategory(1, time.Second)
		for range 10 {
			r.renameCategory(2, time.Second)
		}

		if got := r.countSent() - pageKeys; got != 400 {
			t.Errorf("got %d messages, want those of the first change and of three repeats", got)
		}
	})
}

func TestLargeLookup_WalksIfItCannotList(t *testing.T) {
	tier.Set(t, tier.Stores)
	for name, prepare := range map[string]func(*trackerFixture){
		"a timeout":     func(r *trackerFixture) { r.large.listTime = time.Hour },
		"interruptions": func(r *trackerFixture) { r.large.listErr = source.ErrLocked },
		"slow pages":    func(r *trackerFixture) { r.large = largeLookups{listTime: time.Hour, maxWalk: 700} },
		"no disk": func(r *trackerFixture) {
			r.large.padding = 500
			r.newTracker(0, filepath.Join(r.t.TempDir(), "missing"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLargeFixture(t, 0)
				prepare(r)
				r.start()
				r.renameCategory(1, 0)

				r.wantAllSentSince(0, many)
				if r.large.walks == 0 || r.large.lists > 3 {
					t.Errorf("got %+v, want a walk after at most three listings", r.large)
				}
			})
		})
	}
}

func TestLargeLookup_RequestsPassIfItFails(t *testing.T) {
	tier.Set(t, tier.Stores)
	for name, tt := range map[string]struct {
		before, during func(*trackerFixture)
	}{
		"a rejected query": {before: func(r *trackerFixture) { r.large.listErr = source.ErrLookupFailed }},
		"a scan that times out": {before: func(r *trackerFixture) {
			r.generations[0].Trace.Tables[0].Lookups[0].Scans = true
			r.large.listTime = time.Hour
		}},
		"rejected messages": {before: func(r *trackerFixture) { r.rejected = "a" }},
		"a changed query": {during: func(r *trackerFixture) {
			r.generations[0].Trace = shopTrace()
			r.generations[0].Trace.Tables[0].Lookups[0].SQL = "another"
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLargeFixture(t, slowRate)
				if tt.before != nil {
					tt.before(r)
				}
				r.start()
				r.renameCategory(1, 10*time.Second)
				if tt.during != nil {
					r.locked(func() { tt.during(r) })
				}

				r.advance(2 * time.Minute)
				r.stop()
				if len(r.passes) != 1 || r.saved != "" || !r.JobsDoneUpTo(r.LastQueuedJobID()) {
					t.Errorf("got the passes %q and %d saved bytes, want one pass, and nothing left",
						r.passes, len(r.saved))
				}
			})
		})
	}
}

func TestLargeLookup_OfScanTakesAllRowsTogether(t *testing.T) {
	tier.Set(t, tier.Stores)
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, 0)
		r.generations[0].Trace.Tables[0].Lookups[0].Scans = true
		r.visibleAt = time.Now().Add(time.Second)
		r.start()
		r.renameCategory(0, 0)
		for id := 1; id <= 50; id++ {
			r.renameCategory(id, 0)
		}

		r.advance(time.Minute)
		r.stop()
		if len(r.sent) != many+50 || len(r.batches)+r.large.lists != 3 {
			t.Errorf("got %d messages from %v and %+v, want %d from three scans",
				len(r.sent), r.batches, r.large, many+50)
		}
	})
}

// The rows are too many to be deferred, and each thousand of them is large.
func TestBulkChange_WithManyDocumentsNeedsNoPass(t *testing.T) {
	tier.Set(t, tier.Stores)
	const rows, documents = 3000, 25
	synctest.Test(t, func(t *testing.T) {
		r := newLargeFixture(t, slowRate)
		for id := range rows {
			r.finds[fmt.Sprintf("1%099d", id)] = documents
		}
		r.start()
		for id := range rows {
			r.change(tableOf(categories), kafkasync.Created, "", fmt.Sprintf("1%099d 0 0 0", id), "bulk")
		}

		r.advance(time.Hour)
		r.stop()
		if len(r.sent) != rows*documents || len(r.passes) > 0 || r.large.lists > 0 {
			t.Errorf("got %d messages, %+v and the passes %q, want each message once, no run and no pass",
				len(r.sent), r.large, r.passes)
		}
	})
}
