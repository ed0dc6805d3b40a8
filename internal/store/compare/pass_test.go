package compare

import (
	"context"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// reconcile waits for the gap between passes, runs the pass that is due, and returns the last
// complete one.
func (f *fixture) reconcile() record.Pass {
	f.t.Helper()
	wait.For(f.t.Context(), record.MinPassPause)
	if err := f.run(f.t.Context(), f.reconciler.RunDue); err != nil {
		f.t.Fatal(err)
	}

	if last := f.Record.Live.Passes.Last; last != nil {
		return *last
	}
	return record.Pass{}
}

func (f *fixture) verify(repair bool) record.Counts {
	f.t.Helper()
	f.Record.StartVerification(repair, time.Now())
	if err := f.run(f.t.Context(), f.reconciler.RunVerification); err != nil {
		f.t.Fatal(err)
	}
	return f.Record.Verification.Counts
}

func TestPass_FetchesDocumentFromTargetOnlyIfItsHashDiffers(t *testing.T) {
	withFixture(t, 0, func(t *testing.T, r *fixture) {
		dest := newLister(r, 5*write.MaxKeys)
		r.SetRows(10, 11, "changed")
		r.SetRows(2*write.MaxKeys, 2*write.MaxKeys+1, "hidden")
		delete(r.Docs, memtest.Key(4*write.MaxKeys))

		r.Record.Live.RequestFullPass("a test", source.Commit{})
		want := record.PassProgress{
			ScanPosition: record.ScanPosition{Walked: true},
			Checked:      5*write.MaxKeys - 1,
			Written:      2,
			Deleted:      1,
		}
		got := r.reconcile()
		if !reflect.DeepEqual(got.PassProgress, want) || r.CountDifferences() != 0 || dest.Detailed > 10 {
			t.Errorf("got %+v, %d differences and %d reads by ID, want %+v, none and a few",
				got, r.CountDifferences(), dest.Detailed, want)
		}
	})
}

func TestPass_FindsMissingDocumentEvenIfAnotherHasTheSameContent(t *testing.T) {
	withFixture(t, 0, func(t *testing.T, r *fixture) {
		newLister(r, 2*write.MaxKeys)
		for i := 0; i < 2*write.MaxKeys; i += 100 {
			r.SetRows(i+1, i+2, memtest.Key(i))
			delete(r.Docs, memtest.Key(i+1))
		}

		r.Record.Live.RequestFullPass("a test", source.Commit{})
		if got := r.reconcile(); got.Written != 20 || r.CountDifferences() != 0 {
			t.Errorf("got %d writes and %d differences, want 20 and none", got.Written, r.CountDifferences())
		}
	})
}

func TestPass_WritesOnlyDifferences(t *testing.T) {
	withFixture(t, 2500, func(t *testing.T, r *fixture) {
		r.SetRows(0, 3, "new")
		r.SetRows(1500, 1502, "hidden")
		r.SetRows(2000, 2004, "") // like a cascade that the binlog omits
		r.SetRows(2500, 2505, "inserted")
		if got := r.reconcile(); got.ID != 0 {
			t.Fatalf("got %+v, want no pass without a request", got)
		}

		commit := source.Commit{Pos: "0/1", Xid: 7}
		r.Record.Live.RequestFullPass("public.tags has changed", commit)
		want := record.PassProgress{
			ScanPosition: record.ScanPosition{Walked: true},
			Checked:      2499,
			Written:      8,
			Deleted:      6,
		}
		got := r.reconcile()
		if !reflect.DeepEqual(got.PassProgress, want) || r.CountDifferences() != 0 || r.Writes != 14 {
			t.Errorf("got %+v, %d differences and %d writes, want %+v, none and 14",
				got, r.CountDifferences(), r.Writes, want)
		}
		if r.Loads > 2550 || !slices.Equal(r.Awaited, []source.Commit{commit}) {
			t.Errorf("got %d loads after waiting for %v, want about one for each row, after %v",
				r.Loads, r.Awaited, commit)
		}

		if got := r.reconcile(); got.ID != 1 {
			t.Errorf("got %+v, want one pass for one request", got)
		}
	})
}

func TestPass_RunsAgainIfRequestedWhileAlreadyRunning(t *testing.T) {
	withFixture(t, 10, func(t *testing.T, r *fixture) {
		r.Record.Live.RequestFullPass("first", source.Commit{})
		r.AfterLoad = func() {
			r.AfterLoad = func() {}
			r.SetRows(0, 1, "new")
			r.Record.Live.RequestFullPass("second", source.Commit{})
		}

		r.reconcile()
		if got := r.reconcile(); got.Why != "second" || r.CountDifferences() != 0 {
			t.Errorf("got %+v and %d differences, want the change written by the second pass",
				got, r.CountDifferences())
		}
	})
}

func TestPass_DoesNotOverwriteConcurrentChanges(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, r *fixture) {
		r.SetRows(0, 2, "untraced")
		r.Record.Live.Passes.Regular = "now()"
		r.barrier = func() {
			r.SetRows(0, 1, "published before the version was drawn, and visible only now")
			r.AfterLoad = func() {
				r.AfterLoad = func() {}
				r.SetRows(1, 2, "changed after the load")
				r.deliverMessage(1)
			}
		}

		r.reconcile()
		if r.CountDifferences() != 0 {
			t.Errorf("got %s and %s, want both changes", r.Docs[memtest.Key(0)].Body, r.Docs[memtest.Key(1)].Body)
		}
	})
}

func TestPass_IsThrottledAndResumesAfterRestart(t *testing.T) {
	withFixture(t, 10*write.MaxKeys, func(t *testing.T, r *fixture) {
		r.Loading = time.Second // so a page and its pause take 20 s
		r.SetRows(0, 1, "new")
		r.SetRows(9999, 10000, "new")
		r.Record.Live.Passes.Regular = "now()"

		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
		defer cancel()
		err := r.run(ctx, r.reconciler.RunDue)
		if err == nil || r.Loads > 8*write.MaxKeys+1 || r.Loads < 6*write.MaxKeys {
			t.Fatalf("got %v and %d loads in 150 s, want 5%% of that time spent on them", err, r.Loads)
		}

		r.restart()
		r.Loads = 0
		got := r.reconcile()
		if got.ID != 1 || got.Checked != 10*write.MaxKeys || got.Written != 2 || r.CountDifferences() != 0 {
			t.Errorf("got %+v and %d differences, want the first pass complete", got, r.CountDifferences())
		}
	})
}

func TestDeleteGuard_StopsPassFromEmptyingTarget(t *testing.T) {
	for name, row := range map[string]string{"the query": "hidden", "the table": ""} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 4000, func(t *testing.T, r *fixture) {
				r.Loading = time.Second
				r.Record.Live.Passes.Regular = "a materialized view"
				r.SetRows(0, 1600, row)
				if got := r.reconcile(); got.Deleted != 1600 || got.Held != 0 {
					t.Fatalf("got %+v, want 40%% deleted", got)
				}

				r.restart()
				r.SetRows(1600, 2600, row) // less than half of the rest
				r.SetRows(3999, 4000, "new")
				for range 2 {
					got := r.reconcile()
					if len(r.ExistingIDs()) < 2000 || got.Held != int64(r.CountDifferences()) || got.Held == 0 {
						t.Fatalf("got %+v and %d documents, want half of them kept, and all else current",
							got, len(r.ExistingIDs()))
					}
					wait.For(t.Context(), 25*time.Hour)
				}

				r.verify(true)
				if r.CountDifferences() != 0 || r.Record.Live.Passes.DeletesAwaitingApproval() != 0 {
					t.Fatalf("got %d differences after an operator's repair, want none", r.CountDifferences())
				}

				r.SetRows(2600, 2610, row)
				if got := r.reconcile(); got.Deleted != 10 {
					t.Errorf("got %+v, want 10 deletes after the repair", got)
				}
			})
		})
	}
}

func TestDeleteGuard_DoesNotCountDeletesFromKafkaMessages(t *testing.T) {
	withFixture(t, 400, func(t *testing.T, r *fixture) {
		r.Record.Live.RequestFullPass("a joined table was truncated", source.Commit{})
		r.SetRows(10, 400, "")
		r.barrier = sync.OnceFunc(func() { // after the pass has counted the documents
			for i := 11; i < 400; i++ {
				r.deliverMessage(i)
			}
		})

		if got := r.reconcile(); got.Deleted != 1 || got.Held != 0 || r.CountDifferences() != 0 {
			t.Errorf("got %+v and %d differences, want the one remaining document deleted", got, r.CountDifferences())
		}
	})
}

func TestDeleteGuard_AllowsManyDeletesIfInsertsReplaceThem(t *testing.T) {
	withFixture(t, 200, func(t *testing.T, r *fixture) {
		r.Record.Live.Passes.Regular = "now()"
		for i := 0; i < 600; i += 60 {
			r.SetRows(i, i+60, "hidden")
			r.SetRows(200+i, 260+i, "new")
			if got := r.reconcile(); r.CountDifferences() != 0 {
				t.Fatalf("got %+v after %d deletes, want none held", got, i)
			}
		}
	})
}

func TestPass_ReportsNondeterministicFieldAndRewritesItOnlyHourly(t *testing.T) {
	withFixture(t, 20, func(t *testing.T, r *fixture) {
		r.Record.Live.Passes.Regular = "random()"
		r.SetRows(0, 10, "random")
		r.reconcile()

		r.SetRows(10, 11, "new")
		got := r.reconcile()
		if got.Unstable != 10 || got.UnstableField != "name" || got.Written != 1 || r.Writes != 11 {
			t.Errorf("got %+v and %d writes, want only the stable change written by the second pass", got, r.Writes)
		}

		wait.For(t.Context(), record.RewriteEvery)
		if got := r.reconcile(); got.Written != 10 {
			t.Errorf("got %+v after an hour, want the unstable documents written", got)
		}
	})
}

func TestVerify_LoadsEachRowOnce(t *testing.T) {
	withFixture(t, 3000, func(t *testing.T, r *fixture) {
		if got := r.verify(false); got.Checked != 3000 || got.Differences() != 0 || r.Loads != 3000 {
			t.Errorf("got %+v and %d loads, want 3000 equal documents, each loaded once", got, r.Loads)
		}

		r.SetRows(0, 1, "new")
		r.SetRows(1, 3, "hidden")
		r.SetRows(3, 4, "")
		r.SetRows(3000, 3002, "inserted")
		if got := r.verify(false); got.Different != 1 || got.Extra != 3 || got.Missing != 2 || r.Writes != 0 {
			t.Errorf("got %+v and %d writes, want 1 different, 3 extra, 2 missing and no write", got, r.Writes)
		}
	})
}

func TestPass_WaitsForPendingWritesBeforeComparingTargetWithDatabase(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, r *fixture) {
		r.Record.Live.RequestFullPass("an untraced table has changed back", source.Commit{})
		land := sync.OnceFunc(func() {
			r.Docs[memtest.Key(0)] = target.Document{
				ID:      memtest.Key(0),
				Version: 4,
				Body:    memtest.Body("loaded in between"),
			}
		})
		r.barrier = land

		r.reconcile()
		land()
		if r.CountDifferences() != 0 {
			t.Errorf("got %s, want the document of the query", r.Docs[memtest.Key(0)].Body)
		}
	})
}
