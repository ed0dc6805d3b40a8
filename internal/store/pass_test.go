package store

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

func withPassFixture(t *testing.T, rows int, test func(*testing.T, *passFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newPassFixture(t, rows)) })
}

// reconcile waits for the gap between passes, runs the pass that is due, and returns the last
// complete one.
func (r *passFixture) reconcile() record.ReconciliationRun {
	r.t.Helper()
	wait.For(r.t.Context(), record.MinReconciliationPause)
	if err := r.run(r.t.Context(), r.reconciler.reconcileTargetWithQuery); err != nil {
		r.t.Fatal(err)
	}
	if last := r.record.Served.Passes.Last; last != nil {
		return *last
	}
	return record.ReconciliationRun{}
}

func (r *passFixture) verify(repair bool) record.Counts {
	r.t.Helper()
	r.record.StartVerification(repair, time.Now())
	if err := r.run(r.t.Context(), r.verifyTask.verifyTargetAgainstQuery); err != nil {
		r.t.Fatal(err)
	}
	return r.record.Verification.Counts
}

// lister is a passFixture that also implements HashLister, and counts the documents that are read
// by ID.
type lister struct {
	*passFixture
	refreshed map[string]target.Document // if not nil, the documents at the last refresh
	detailed  int
}

// newLister gives a fixture n rows with distinct documents, like real documents.
func newLister(r *passFixture, n int) *lister {
	for i := range n {
		r.rows[key(i)], r.docs[key(i)] = key(i), target.Document{ID: key(i), Version: 2, Body: body(key(i))}
	}
	l := &lister{passFixture: r}
	r.generation.target.Reader = l
	r.generation.reader.Reader = r.generation.target.Reader
	return l
}

func (l *lister) ListHashes(ctx context.Context, generation string, ids []string) ([]target.Stored, error) {
	searchable := l.passFixture
	if l.refreshed != nil {
		searchable = &passFixture{docs: l.refreshed}
	}
	stored, err := searchable.DocumentVersions(ctx, generation, ids)
	return slices.Collect(maps.Values(stored)), err
}

func (l *lister) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	l.detailed += len(ids)
	return l.passFixture.DocumentHashes(ctx, generation, ids)
}

func (l *lister) DocumentVersions(ctx context.Context, generation string, ids []string) (map[string]target.Stored, error) {
	l.detailed += len(ids)
	return l.passFixture.DocumentVersions(ctx, generation, ids)
}

func TestReconcile_FetchesDocumentFromTargetOnlyIfItsHashDiffers(t *testing.T) {
	withPassFixture(t, 0, func(t *testing.T, r *passFixture) {
		dest := newLister(r, 5*maxKeys)
		r.setRows(10, 11, "changed")
		r.setRows(2*maxKeys, 2*maxKeys+1, "hidden")
		delete(r.docs, key(4*maxKeys))
		r.record.Served.RequestReconciliation("a test", source.Commit{})
		want := record.PassProgress{Walked: true, Checked: 5*maxKeys - 1, Written: 2, Deleted: 1}
		if got := r.reconcile(); got.PassProgress != want || r.countDifferences() != 0 || dest.detailed > 10 {
			t.Errorf("got %+v, %d differences and %d reads by ID, want %+v, none and a few", got, r.countDifferences(), dest.detailed, want)
		}
	})
}

func TestReconcile_FindsMissingDocumentEvenIfAnotherHasTheSameContent(t *testing.T) {
	withPassFixture(t, 0, func(t *testing.T, r *passFixture) {
		newLister(r, 2*maxKeys)
		for i := 0; i < 2*maxKeys; i += 100 {
			r.setRows(i+1, i+2, key(i))
			delete(r.docs, key(i+1))
		}
		r.record.Served.RequestReconciliation("a test", source.Commit{})
		if got := r.reconcile(); got.Written != 20 || r.countDifferences() != 0 {
			t.Errorf("got %d writes and %d differences, want 20 and none", got.Written, r.countDifferences())
		}
	})
}

func TestReconcile_WritesOnlyDifferences(t *testing.T) {
	withPassFixture(t, 2500, func(t *testing.T, r *passFixture) {
		r.setRows(0, 3, "new")
		r.setRows(1500, 1502, "hidden")
		r.setRows(2000, 2004, "") // like a cascade that the binlog omits
		r.setRows(2500, 2505, "inserted")
		if got := r.reconcile(); got.ID != 0 {
			t.Fatalf("got %+v, want no pass without a request", got)
		}
		commit := source.Commit{Pos: "0/1", Xid: 7}
		r.record.Served.RequestReconciliation("public.tags has changed", commit)
		want := record.PassProgress{Walked: true, Checked: 2499, Written: 8, Deleted: 6}
		if got := r.reconcile(); got.PassProgress != want || r.countDifferences() != 0 || r.writes != 14 {
			t.Errorf("got %+v, %d differences and %d writes, want %+v, none and 14", got, r.countDifferences(), r.writes, want)
		}
		if r.loads > 2550 || !slices.Equal(r.awaited, []source.Commit{commit}) {
			t.Errorf("got %d loads after waiting for %v, want about one for each row, after %v", r.loads, r.awaited, commit)
		}
		if got := r.reconcile(); got.ID != 1 {
			t.Errorf("got %+v, want one pass for one request", got)
		}
	})
}

func TestReconcile_RunsAgainIfRequestedWhileAlreadyRunning(t *testing.T) {
	withPassFixture(t, 10, func(t *testing.T, r *passFixture) {
		r.record.Served.RequestReconciliation("first", source.Commit{})
		r.afterLoad = func() {
			r.afterLoad = func() {}
			r.setRows(0, 1, "new")
			r.record.Served.RequestReconciliation("second", source.Commit{})
		}
		r.reconcile()
		if got := r.reconcile(); got.Why != "second" || r.countDifferences() != 0 {
			t.Errorf("got %+v and %d differences, want that the second pass brings the change", got, r.countDifferences())
		}
	})
}

func TestReconcile_DoesNotOverwriteConcurrentChanges(t *testing.T) {
	withPassFixture(t, 2, func(t *testing.T, r *passFixture) {
		r.setRows(0, 2, "untraced")
		r.record.Served.Passes.Regular = "now()"
		r.barrier = func() {
			r.setRows(0, 1, "published before the version was drawn, and visible only now")
			r.afterLoad = func() {
				r.afterLoad = func() {}
				r.setRows(1, 2, "changed after the load")
				r.seq++
				if err := r.generation.handler.Handle(t.Context(), []kafkasync.Message{message(key(1), 'u', r.seq)}); err != nil {
					t.Error(err)
				}
			}
		}
		if r.reconcile(); r.countDifferences() != 0 {
			t.Errorf("got %s and %s, want both changes", r.docs[key(0)].Body, r.docs[key(1)].Body)
		}
	})
}

func TestReconcile_IsThrottledAndResumesAfterRestart(t *testing.T) {
	withPassFixture(t, 10*maxKeys, func(t *testing.T, r *passFixture) {
		r.loading = time.Second // so a page and its pause take 20 s
		r.setRows(0, 1, "new")
		r.setRows(9999, 10000, "new")
		r.record.Served.Passes.Regular = "now()"
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
		defer cancel()
		if err := r.run(ctx, r.reconciler.reconcileTargetWithQuery); err == nil || r.loads > 8*maxKeys+1 || r.loads < 6*maxKeys {
			t.Fatalf("got %v and %d loads in 150 s, want 5%% of that time spent on them", err, r.loads)
		}
		r.restart()
		r.loads = 0
		if got := r.reconcile(); got.ID != 1 || got.Checked != 10*maxKeys || got.Written != 2 || r.countDifferences() != 0 {
			t.Errorf("got %+v and %d differences, want the first pass complete", got, r.countDifferences())
		}
	})
}

func TestReconcile_ResumesAtCursor(t *testing.T) {
	withPassFixture(t, 10, func(t *testing.T, r *passFixture) {
		r.record.Served.Passes.Current = &record.ReconciliationRun{ID: 1, Request: record.Request{Why: "a gap"}, PassProgress: record.PassProgress{Cursor: key(6), Checked: 7}}
		if got := r.reconcile(); got.Checked != 10 {
			t.Errorf("got %+v, want the three rows after the cursor added", got)
		}
		r.record.Served.Passes.Current = &record.ReconciliationRun{ID: 2, Request: record.Request{Why: "a gap"}, PassProgress: record.PassProgress{Walked: true}}
		r.setRows(0, 1, "")
		r.reconcile()
		if got := r.reconcile(); got.ID != 2 || got.Deleted != 1 || r.countDifferences() != 0 {
			t.Errorf("got %+v, want that another pass makes up for the interrupted listing", got)
		}
	})
}

func TestDeleteGuard_StopsReconciliationFromEmptyingTarget(t *testing.T) {
	for name, row := range map[string]string{"the query": "hidden", "the table": ""} {
		t.Run(name, func(t *testing.T) {
			withPassFixture(t, 4000, func(t *testing.T, r *passFixture) {
				r.loading, r.record.Served.Passes.Regular = time.Second, "a materialized view"
				r.setRows(0, 1600, row)
				if got := r.reconcile(); got.Deleted != 1600 || got.Held != 0 {
					t.Fatalf("got %+v, want 40%% deleted", got)
				}
				r.restart()
				r.setRows(1600, 2600, row) // less than half of the rest
				r.setRows(3999, 4000, "new")
				for range 2 {
					if got := r.reconcile(); len(r.existingIDs()) < 2000 || got.Held != int64(r.countDifferences()) || got.Held == 0 {
						t.Fatalf("got %+v and %d documents, want half of them kept, and all else current", got, len(r.existingIDs()))
					}
					wait.For(t.Context(), 25*time.Hour)
				}
				if r.verify(true); r.countDifferences() != 0 || r.record.Served.Passes.DeletesAwaitingApproval() != 0 {
					t.Fatalf("got %d differences after an operator's repair, want none", r.countDifferences())
				}
				r.setRows(2600, 2610, row)
				if got := r.reconcile(); got.Deleted != 10 {
					t.Errorf("got %+v, want that passes delete again", got)
				}
			})
		})
	}
}

func TestDeleteGuard_DoesNotCountDeletesFromKafkaMessages(t *testing.T) {
	withPassFixture(t, 400, func(t *testing.T, r *passFixture) {
		r.record.Served.RequestReconciliation("a joined table was truncated", source.Commit{})
		r.setRows(10, 400, "")
		r.barrier = sync.OnceFunc(func() { // after the pass has counted the documents
			var deletes []kafkasync.Message
			for i := 11; i < 400; i++ {
				r.seq++
				deletes = append(deletes, message(key(i), 'd', r.seq))
			}
			if err := r.generation.handler.Handle(t.Context(), deletes); err != nil {
				t.Error(err)
			}
		})
		if got := r.reconcile(); got.Deleted != 1 || got.Held != 0 || r.countDifferences() != 0 {
			t.Errorf("got %+v and %d differences, want the one remaining document deleted", got, r.countDifferences())
		}
	})
}

func TestDeleteGuard_AllowsManyDeletesIfInsertsReplaceThem(t *testing.T) {
	withPassFixture(t, 200, func(t *testing.T, r *passFixture) {
		r.record.Served.Passes.Regular = "now()"
		for i := 0; i < 600; i += 60 {
			r.setRows(i, i+60, "hidden")
			r.setRows(200+i, 260+i, "new")
			if got := r.reconcile(); r.countDifferences() != 0 {
				t.Fatalf("got %+v after %d deletes, want none held", got, i)
			}
		}
	})
}

func TestReconcile_ReportsNondeterministicFieldAndRewritesItOnlyHourly(t *testing.T) {
	withPassFixture(t, 20, func(t *testing.T, r *passFixture) {
		r.record.Served.Passes.Regular = "random()"
		r.setRows(0, 10, "random")
		r.reconcile()
		r.setRows(10, 11, "new")
		if got := r.reconcile(); got.Unstable != 10 || got.UnstableField != "name" || got.Written != 1 || r.writes != 11 {
			t.Errorf("got %+v and %d writes, want that the second pass writes only the stable change", got, r.writes)
		}
		wait.For(t.Context(), record.RewriteEvery)
		if got := r.reconcile(); got.Written != 10 {
			t.Errorf("got %+v after an hour, want the unstable documents written", got)
		}
	})
}

func TestVerify_LoadsEachRowOnce(t *testing.T) {
	withPassFixture(t, 3000, func(t *testing.T, r *passFixture) {
		if got := r.verify(false); got.Checked != 3000 || got.Differences() != 0 || r.loads != 3000 {
			t.Errorf("got %+v and %d loads, want 3000 equal documents, each loaded once", got, r.loads)
		}
		r.setRows(0, 1, "new")
		r.setRows(1, 3, "hidden")
		r.setRows(3, 4, "")
		r.setRows(3000, 3002, "inserted")
		if got := r.verify(false); got.Different != 1 || got.Extra != 3 || got.Missing != 2 || r.writes != 0 {
			t.Errorf("got %+v and %d writes, want 1 different, 3 extra, 2 missing and no write", got, r.writes)
		}
	})
}

func TestReconcile_WaitsForPendingWritesBeforeComparingTargetWithDatabase(t *testing.T) {
	withPassFixture(t, 1, func(t *testing.T, r *passFixture) {
		r.record.Served.RequestReconciliation("an untraced table has changed back", source.Commit{})
		land := sync.OnceFunc(func() { r.docs[key(0)] = target.Document{ID: key(0), Version: 4, Body: body("loaded in between")} })
		r.barrier = land
		r.reconcile()
		if land(); r.countDifferences() != 0 {
			t.Errorf("got %s, want the document of the query", r.docs[key(0)].Body)
		}
	})
}
