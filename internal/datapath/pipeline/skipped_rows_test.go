package pipeline_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

const oddRowID, oddRowCause = 7, "NULL was found in the key"

// oddRowRouter has no message for one row.
type oddRowRouter struct{ router }

func (r oddRowRouter) Append(
	dst []kafkasync.Message, buf *route.Buffer, c *source.Change,
) ([]kafkasync.Message, error) {
	if string(c.New[0].Bytes) == "7" {
		return dst, route.RowError{Fault: &kafkasync.Fault{Class: kafkasync.Stop, What: oddRowCause}}
	}
	return r.router.Append(dst, buf, c)
}

func newOddRowPipeline(t *testing.T, db source.Source, skips bool) *pipeline.Pipeline {
	t.Helper()

	p, err := pipeline.New(pipeline.Config{
		Name:         "shop",
		Source:       db,
		OpenSink:     sinkFunc(accept).open,
		Router:       oddRowRouter{},
		Logger:       discardLogger(),
		SkipsOddRows: skips,
	})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func hasOddRowGap(c *fakeCluster) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.gaps, func(g source.Gap) bool {
		return g.Table == sourcetest.Items && g.Cause == oddRowCause
	})
}

func TestOddRow_BecomesGapBeforeCheckpointPassesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, c := sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)
		r := &backgroundRun{db: db, cluster: c}
		r.run(t, newOddRowPipeline(t, db, true))
		synctest.Wait()

		start := db.EndPosition()
		c.onCommits = func(at source.Position) {
			if at != start && !hasOddRowGap(c) {
				t.Errorf("got a checkpoint at %s, want the gap first", at)
			}
		}

		db.Commit(insert(oddRowID))
		db.Commit(insert(oddRowID + 1))
		wait.For(t.Context(), pipelineTick)
		synctest.Wait()

		if got, want := c.grant().Position(), db.EndPosition(); got != want {
			t.Errorf("got the checkpoint %s, want %s", got, want)
		}
	})
}

func TestOddRow_StopsPipelineWithoutAutomaticRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, c := sourcetest.NewMemory(1, nil), newFakeCluster(noCrash)
		p := newOddRowPipeline(t, db, false)

		ended := make(chan error)
		go func() { ended <- p.Run(t.Context(), c.grant()) }()
		synctest.Wait()
		db.Commit(insert(oddRowID))

		if err := <-ended; kafkasync.ClassOf(err) != kafkasync.Stop || !errors.As(err, new(route.RowError)) ||
			hasOddRowGap(c) {
			t.Errorf("got %v and the gaps %+v, want a stop at the row, and no gap of it", err, c.gaps)
		}
	})
}
