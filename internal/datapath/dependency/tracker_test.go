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
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

func TestRowChange_RepublishesAffectedDocumentsOrRequestsFullIndexComparison(t *testing.T) {
	const c, u, d = kafkasync.Created, kafkasync.Updated, kafkasync.Deleted
	touch := func(changed ...string) []route.Rule {
		to := route.TouchRule{
			Table: products, Columns: []route.Column{{Name: "id", Source: "parent"}},
			Changed: changed,
		}
		return []route.Rule{{Match: products}, {Match: variants, Touches: []route.TouchRule{to}}}
	}
	where := func(condition string) []route.Rule {
		return []route.Rule{
			{Match: products},
			{
				Match:   categories,
				Touches: []route.TouchRule{{Table: products, Where: condition, Changed: []string{"name"}}},
			},
		}
	}

	for _, tt := range []struct {
		name     string
		rules    []route.Rule
		table    *source.Table
		op       kafkasync.Op
		old, now string // id, parent, name, counter
		want     string // the keys of the messages, and whether a pass is requested
	}{
		{"a new child", nil, tableOf(variants), c, "", "1 7 0 0", "7"},
		{"a child that moves", nil, tableOf(variants), u, "1 7 0 0", "1 8 0 0", "8 7"},
		{"a deleted child", nil, tableOf(variants), d, "1 7 0 0", "", "7"},
		{"a child without a parent", nil, tableOf(variants), c, "", "1 ~ 0 0", ""},
		{"a column that the query does not read", nil, tableOf(variants), u, "1 7 0 0", "1 7 0 1", ""},
		{"unchanged TOAST", nil, tableOf(variants), u, "1 7 0 0", "1 - 1 0", "7"},
		{"unchanged TOAST and nothing else", nil, tableOf(variants), u, "1 7 0 0", "1 7 - 1", ""},
		{"no old parent", nil, tableOf(variants, "parent", "name"), u, "", "1 7 0 0", "7 pass"},
		{"a partition that sends NULL for it", nil, tableOf(variants, "parent", "name"), d, "1 ~ ~ ~", "", "pass"},
		{"a parent that cannot be decoded", nil, tableOf(variants), c, "", "1 ? 0 0", "pass"},
		{"a name that cannot be compared", nil, tableOf(variants), u, "1 7 ? 0", "1 7 ? 0", "7"},
		{"a table without the column", nil, &source.Table{Name: variants, Columns: []string{"id"}}, c, "", "1", "pass"},
		{"a renamed parent", nil, tableOf(categories), u, "1 0 0 0", "1 0 1 0", "101"},
		{"a parent with only its key in the log", nil, tableOf(categories, "name"), u, "", "1 0 0 0", "101"},
		{"a parent with another key", nil, tableOf(categories, "name"), u, "1 - - -", "2 0 0 0", "101 102"},
		{"a truncate", nil, tableOf(categories), kafkasync.Truncated, "", "", "pass"},
		{"an untraced table", nil, tableOf(settings), u, "1 0 0 0", "1 0 1 0", "pass"},
		{"an unread column of it", nil, tableOf(settings), u, "1 0 0 0", "1 0 0 1", ""},
		{"the root table", nil, tableOf(products), c, "", "1 0 0 0", ""},
		{"an equal touch", touch(), tableOf(variants), c, "", "1 7 0 0", ""},
		{"a touch that compares too little", touch("counter"), tableOf(variants), u, "1 7 0 0", "1 7 1 0", "7"},
		{"an equal condition", where(`"category" = $id`), tableOf(categories), c, "", "1 0 0 0", ""},
		{"a narrower one", where("category = $id AND listed"), tableOf(categories), c, "", "1 0 0 0", "101"},
		{"tombstones", []route.Rule{{Match: products, Tombstones: true}}, tableOf(variants), c, "", "1 7 0 0", "pass"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t, tt.rules...)
				r.start()

				got := r.change(tt.table, tt.op, tt.old, tt.now, "x")
				synctest.Wait()

				// The lookups of an update's new and old row have no order: the worker may take the
				// first before the second is queued.
				r.locked(func() { slices.Sort(r.sent) })
				r.locked(func() { got = slices.Concat(got, r.sent, slices.Repeat([]string{"pass"}, len(r.passes))) })
				if text := strings.ReplaceAll(strings.Join(got, " "), " for a", ""); text != tt.want ||
					!r.JobsDoneUpTo(r.LastQueuedJobID()) {
					t.Errorf("got %q and done %t, want %q", text, r.JobsDoneUpTo(r.LastQueuedJobID()), tt.want)
				}
			})
		})
	}
}

func TestTracker_SendsUpdatesToNewlyAddedSearchIndexWithoutPipelineRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.start()

		r.locked(func() {
			r.generations = append(r.generations,
				dependency.Generation{Group: "b", Table: products, Trace: shopTrace()})
		})
		if trace, _ := r.TablesTrackedForGeneration("b"); trace != nil {
			t.Error("got a trace for the new generation, want none before the tracker has seen it")
		}

		r.advance(time.Second)
		direct := slices.Concat(
			r.change(tableOf(variants), kafkasync.Created, "", "1 7 0 0", "x"),
			r.change(tableOf(variants), kafkasync.Created, "", "2 7 0 0", "x"),
		)
		r.wantList("messages of a transaction", &direct, "7 for a", "7 for b")
		if trace, _ := r.TablesTrackedForGeneration("b"); trace == nil || len(r.ended) > 0 {
			t.Errorf("got the trace %v and %d ended runs, want a trace and no restart", trace, len(r.ended))
		}
	})
}

func TestQueue_SingleEditOvertakesBulkChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, table := newTrackerFixture(t), tableOf(categories)
		r.lookupTime, r.visibleAt = time.Second, time.Now().Add(time.Second)
		r.start()

		for id := range 20_000 {
			r.change(table, kafkasync.Created, "", fmt.Sprint(id/2+1, " 0 0 0"), "bulk")
		}
		bulk := r.LastQueuedJobID()
		r.advance(2500 * time.Millisecond)

		r.change(table, kafkasync.Created, "", "0 0 0 0", "edit")
		r.advance(3 * time.Second)
		r.locked(func() {
			if !slices.Contains(r.sent, "100 for a") || r.JobsDoneUpTo(bulk) {
				t.Errorf("got %d messages and done %t, "+
					"want that of the edit while the bulk change still holds the checkpoint",
					len(r.sent), r.JobsDoneUpTo(bulk))
			}
		})

		r.advance(20 * time.Second)
		r.locked(func() {
			// Ten full batches, the edit, and what each of the two workers took while the change was queued.
			keys := slices.Compact(slices.Sorted(slices.Values(r.sent)))
			if len(keys) != 10_001 || len(r.batches) > 13 || len(r.passes) > 0 || !r.JobsDoneUpTo(r.LastQueuedJobID()) {
				t.Errorf("got %d keys from the batches %v and the passes %q, want 10001 from full batches and no pass",
					len(keys), r.batches, r.passes)
			}
		})
	})
}

func TestCheckpoint_WaitsUntilAffectedDocumentsArePublishedOrQueryTimesOut(t *testing.T) {
	const late = "finding the documents affected by a change to public.categories took longer than 1m0s @y"
	invisibleFor := func(d time.Duration) func(*trackerFixture) {
		return func(r *trackerFixture) { r.visibleAt = time.Now().Add(d) }
	}
	outage := func(r *trackerFixture) { r.lookupErr = errors.New("connection refused") }

	for _, tt := range []struct {
		name         string
		prepare      func(r *trackerFixture)
		recovers     bool
		sent, passes []string
	}{
		{"a commit becomes visible", invisibleFor(30 * time.Second), false, []string{"101 for a", "102 for a"}, nil},
		{"a commit stays invisible", invisibleFor(time.Hour), false, nil, []string{late}},
		{"the database returns", outage, true, []string{"101 for a", "102 for a"}, nil},
		{"the database stays away", outage, false, nil, []string{late}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newTrackerFixture(t)
				tt.prepare(r)
				r.start()

				r.change(tableOf(categories), kafkasync.Created, "", "1 0 0 0", "x")
				first := r.LastQueuedJobID()
				r.advance(10 * time.Second)
				r.change(tableOf(categories), kafkasync.Created, "", "2 0 0 0", "y")
				if r.JobsDoneUpTo(first) || r.OldestQueuedChangeAge() != 10*time.Second {
					t.Errorf("got done %t and a lag of %s, want a pending lookup and 10s",
						r.JobsDoneUpTo(first), r.OldestQueuedChangeAge())
				}

				if tt.recovers {
					r.locked(func() { r.lookupErr = nil })
				}
				r.advance(65 * time.Second)

				r.locked(func() { slices.Sort(r.sent) })
				r.wantList("messages", &r.sent, tt.sent...)
				r.wantList("passes", &r.passes, tt.passes...)
				if !r.JobsDoneUpTo(r.LastQueuedJobID()) {
					t.Error("got a held checkpoint, want it free")
				}
			})
		})
	}
}

func TestAffectedDocumentsQuery_IsSuspendedForAMinuteAfterItFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.lookupErr = source.ErrLookupFailed
		r.start()

		for n := range 30 {
			r.change(tableOf(categories), kafkasync.Created, "", "1 0 0 0", fmt.Sprint(n))
			r.advance(100 * time.Millisecond)
		}
		r.advance(time.Minute)

		r.locked(func() {
			if len(r.batches) != 1 || len(r.passes) > 5 || !strings.HasSuffix(r.passes[len(r.passes)-1], "@29") {
				t.Errorf("got %d lookups and the passes %q, "+
					"want one lookup, and a request a second up to the last commit",
					len(r.batches), r.passes)
			}
			r.lookupErr = nil
		})

		r.change(tableOf(categories), kafkasync.Created, "", "1 0 0 0", "z")
		synctest.Wait()
		r.wantList("messages", &r.sent, "101 for a")
	})
}

func TestAffectedDocumentsQuery_IsThrottledIfItNeedsTableScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.generations[0].Trace.Tables[0].Lookups[0].Scans, r.lookupTime = true, 100*time.Millisecond
		r.start()

		for n := range 100 {
			r.change(tableOf(categories), kafkasync.Created, "", fmt.Sprint(n, " 0 0 0"), "x")
			r.advance(100 * time.Millisecond)
		}
		r.advance(3 * time.Second)

		r.locked(func() {
			if len(r.batches) > 7 || len(r.sent) != 100 {
				t.Errorf("got %d messages from the batches %v, want 100 from one batch every 2s",
					len(r.sent), r.batches)
			}
		})
	})
}

func TestQueue_RequestsPassWhenFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, table, large := newTrackerFixture(t), tableOf(categories), strings.Repeat("1", 1<<20)
		r.lookupErr = errors.New("connection refused")
		r.start()

		for n := range 66 {
			values := []source.Value{{Kind: source.Text, Bytes: fmt.Append(nil, n, large)}}
			r.AppendDocumentMessages(nil, &r.buf, &source.Change{Table: table, Op: kafkasync.Created, New: values})
		}
		synctest.Wait()

		r.locked(func() {
			if len(r.passes) == 0 || !strings.Contains(r.passes[0], "has changed faster than") {
				t.Errorf("got the passes %q, want one for the changes that the queue does not hold", r.passes)
			}
		})
	})
}

func TestTracker_CapturesTableWhileStoreNeedsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t, route.Rule{Match: settings, Skip: true})
		without := shopTrace()
		without.Tables = without.Tables[1:]

		step := func(trace *source.Trace, restarts bool) {
			t.Helper()
			r.locked(func() { r.generations[0].Trace = trace })
			r.advance(time.Second)
			if got := len(r.ended) > 0; got != restarts || got && !errors.Is(<-r.ended, source.ErrRestart) {
				t.Fatalf("got an ended run: %t, want a restart: %t", got, restarts)
			}
			if followed, _ := r.TablesTrackedForGeneration("a"); restarts && followed != nil {
				t.Error("got a trace between two runs, want none")
			}
			if restarts {
				r.start()
			}
		}

		r.generations[0].Trace = without
		r.start()
		topics, _ := r.router.Topics([]string{products, variants, categories, settings})
		if len(topics) != 1 || topics[0].Name != "ks.store.public.products" || r.router.Captures(settings) ||
			r.router.Captures(categories) {
			t.Errorf("got the topics %v, want one for the root table, and neither the skipped table nor the unread one",
				topics)
		}

		step(shopTrace(), true)
		observed := r.router.ColumnsReadByStores(categories, tableOf(categories).Columns)
		r.wantList("observed columns", &observed, "id", "name")

		r.covered = []source.Coverage{{Table: products}, {Table: variants}, {Table: categories}}
		step(nil, false) // a new generation is about to need the same tables
		step(without, true)
		if r.router.Captures(categories) || !r.router.AnyRuleMatches(categories) ||
			!r.router.IsNoLongerNeededByStores(categories) {
			t.Error("got categories still needed, want it released once the query no longer reads it")
		}
		r.wantList("remembered tables", &r.captured, categories, products, variants)

		r.covered = r.covered[:2]
		step(&source.Trace{}, true)
		r.wantList("remembered tables", &r.captured, products, variants)

		step(shopTrace(), true)
		step(without, true)
		if !r.router.IsNoLongerNeededByStores(categories) {
			t.Error("got categories still needed, want it released although it was never captured")
		}
	})
}

func TestTracker_RequestsPassIfJoinedTableMissedChanges(t *testing.T) {
	before := []source.Coverage{{Table: products}, {Table: variants}}
	for _, tt := range []struct {
		name       string
		gap        source.Gap
		started    bool
		kept, pass bool
	}{
		{"a dependency", source.Gap{Table: variants}, false, false, true},
		{"a dependency that is covered late", source.Gap{Table: settings}, true, false, true},
		{"the same before the fill starts", source.Gap{Table: settings}, false, false, false},
		{"a dependency with a rule", source.Gap{Table: categories}, true, true, true},
		{
			"its migration, which the store notices",
			source.Gap{Table: categories, Kind: source.GapMigration},
			true, true, false,
		},
		{"the root table", source.Gap{Table: products}, false, true, false},
		{
			"its existing rows, which the fill orders itself",
			source.Gap{Table: products, Kind: source.GapInitial, Cause: source.CauseInitialSnapshot},
			false, false, false,
		},
	} {
		r := newTrackerFixture(t, route.Rule{Match: categories})
		r.generations[0].Started = tt.started

		kept, err := r.HandleMissedChanges(t.Context(), before, []source.Gap{tt.gap})
		if err != nil || len(kept) > 0 != tt.kept || len(r.passes) > 0 != tt.pass {
			t.Errorf("%s: got the gaps %v, the passes %q and %v, want a gap: %t, and a pass: %t",
				tt.name, kept, r.passes, err, tt.kept, tt.pass)
		}
	}
}

func TestTracker_KeepsRoutineGapOfTableWithoutRuleOnlyForQueue(t *testing.T) {
	for _, queue := range []bool{false, true} {
		r := newTrackerFixture(t)
		r.generations[0].Queue = queue

		gaps := []source.Gap{{Table: products, Kind: source.GapCascade}}
		kept, err := r.HandleMissedChanges(t.Context(), []source.Coverage{{Table: products}}, gaps)
		if err != nil || len(kept) > 0 != queue {
			t.Errorf("got the gaps %v and %v, want a gap: %t", kept, err, queue)
		}
	}
}

func TestTracker_RequestsPassAfterSkippedChanges(t *testing.T) {
	r := newTrackerFixture(t)
	r.skippedChanges = true

	if err := r.SelectTablesToCapture(t.Context(), r); err != nil {
		t.Fatal(err)
	}

	r.wantList("passes", &r.passes, "changes in the WAL or binlog were lost @")
}

func TestTracker_ReadsSharedTableDefinitionOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTrackerFixture(t)
		r.generations = append(r.generations, dependency.Generation{
			Store: "cache", Name: "b", Group: "b", Table: products, Trace: shopTrace(),
		})
		r.start()

		got := r.change(tableOf(variants), kafkasync.Created, "", "1 7 0 0", "1")
		if want := []string{"7 for a", "7 for b"}; !slices.Equal(got, want) || r.described != 1 {
			t.Errorf("got %v after %d descriptions, want %v after one", got, r.described, want)
		}
	})
}
