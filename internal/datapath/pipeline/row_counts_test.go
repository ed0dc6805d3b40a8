package pipeline_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// countedRun is a run whose table items starts with a count of 1,000 rows.
type countedRun struct {
	backgroundRun

	lookups *slowLookups
	out     *pipeline.BackfillPublisher
}

func startCounted(t *testing.T) *countedRun {
	t.Helper()
	r := &countedRun{lookups: &slowLookups{}}
	r.db, r.cluster = sourcetest.NewMemory(50, nil), newFakeCluster(noCrash)
	r.cluster.rows[sourcetest.Items] = source.RowCount{Rows: 1000, Measured: true}
	r.lookups.done.Store(1 << 60)

	r.restart(t)
	return r
}

func (r *countedRun) restart(t *testing.T) {
	t.Helper()
	p, err := pipeline.New(pipeline.Config{
		Name: "shop", Source: r.db, OpenSink: sinkFunc(accept).open, Router: router{}, Carried: carried,
		Dependents: r.lookups, Logger: discardLogger(),
		RunBackfills: func(_ context.Context, out *pipeline.BackfillPublisher) error {
			r.out = out
			return nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	r.run(t, p)
	synctest.Wait()
}

// commit commits a transaction, and waits for the next checkpoint.
func (r *countedRun) commit(steps ...sourcetest.Step) {
	r.db.Commit(steps)
	sleep(pipelineTick)
}

func (r *countedRun) check(t *testing.T, when string, wantSeen, wantStored int64) {
	t.Helper()
	seen := r.out.RowCount(sourcetest.Items).Rows

	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	if stored := r.cluster.rows[sourcetest.Items].Rows; seen != wantSeen || stored != wantStored {
		t.Errorf("%s: got %d rows, and %d in Raft, want %d and %d", when, seen, stored, wantSeen, wantStored)
	}
}

func itemStep(kind sourcetest.Kind, id int64, count int) sourcetest.Step {
	return sourcetest.Step{Kind: kind, Row: sourcetest.ItemRow(id, "x"), Count: count}
}

func TestRowCount_FollowsTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startCounted(t)

		r.commit(itemStep(sourcetest.BulkInsert, 1, 99))
		r.check(t, "below a tenth", 1099, 1000)

		r.commit(itemStep(sourcetest.Insert, 100, 0))
		r.check(t, "at a tenth", 1100, 1100)

		rekey := sourcetest.Step{Kind: sourcetest.Rekey, From: []int64{2}, Row: sourcetest.ItemRow(200, "x")}
		r.commit(itemStep(sourcetest.Update, 1, 0), rekey, itemStep(sourcetest.Delete, 3, 0))
		r.check(t, "after updates and a delete", 1099, 1100)

		_, _ = r.stop()
		r.restart(t)
		r.check(t, "after a restart", 1099, 1099)

		r.db.Commit(sourcetest.Tx{{Kind: sourcetest.Truncate, Row: sourcetest.Row{Table: sourcetest.Items}}})
		r.commit(itemStep(sourcetest.BulkInsert, 1, 7))
		r.check(t, "after a truncate", 7, 7)
		_, _ = r.stop()
	})
}

func TestRowCount_IsRarelyWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startCounted(t)
		for id := range int64(500) {
			r.commit(itemStep(sourcetest.Insert, id, 0))
		}
		_, _ = r.stop()

		// At 1,100, 1,210, 1,331 and 1,465 rows, and at the end.
		if got := r.cluster.rowWrites; got != 5 || r.cluster.commits < 500 {
			t.Errorf("got %d counts in %d checkpoints, want 5 in at least 500", got, r.cluster.commits)
		}
	})
}

// The changes after the checkpoint are read again, so the stored count must not include them.
func TestRowCount_CountsReplayedChangesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startCounted(t)
		r.lookups.done.Store(0)

		r.commit(itemStep(sourcetest.BulkInsert, 1, 200))
		r.commit(itemStep(sourcetest.BulkInsert, 201, 300))
		r.check(t, "while lookups hold the checkpoint", 1500, 1000)

		r.lookups.done.Store(200)
		sleep(pipelineTick)
		_, _ = r.stop()
		r.check(t, "after the first transaction's lookups", 1500, 1200)

		r.lookups.done.Store(1 << 60)
		r.restart(t)
		sleep(pipelineTick)
		r.check(t, "after the replay", 1500, 1500)
		_, _ = r.stop()
	})
}

func TestRowCount_RestartDropsUnsavedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startCounted(t)
		r.commit(itemStep(sourcetest.BulkInsert, 1, 50))

		if err := r.out.RestartRowCounts(t.Context(), map[string]source.RowCount{sourcetest.Items: {Rows: 20}}); err != nil {
			t.Fatal(err)
		}
		_, _ = r.stop()
		r.check(t, "after the run", 20, 20)
	})
}
