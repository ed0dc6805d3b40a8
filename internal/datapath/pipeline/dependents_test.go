package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// slowLookups queues a lookup for each change. The test controls how many are done.
type slowLookups struct {
	queued, done atomic.Uint64
	remembered   []string // as loaded by the last run
}

func (s *slowLookups) SelectTablesToCapture(ctx context.Context, run pipeline.StoreCaptureState) error {
	s.remembered = run.QueryOnlyTables()
	return run.SaveQueryOnlyTables(ctx, []string{"public.order lines"})
}

func (s *slowLookups) HandleMissedChanges(context.Context, []source.Coverage, []source.Gap) ([]source.Gap, error) {
	return nil, nil
}

func (s *slowLookups) ReconcileStores(context.Context, string) error { return nil }

func (s *slowLookups) AppendDocumentMessages(
	dst []kafkasync.Message, _ *route.Buffer, _ *source.Change,
) []kafkasync.Message {
	s.queued.Add(1)
	return dst
}

func (s *slowLookups) HandleDDL([]source.Alteration)              { s.queued.Add(1) }
func (s *slowLookups) BeginTracking(context.Context)              {}
func (s *slowLookups) Run(context.Context, pipeline.Sender) error { return nil }
func (s *slowLookups) LastQueuedJobID() uint64                    { return s.queued.Load() }
func (s *slowLookups) JobsDoneUpTo(mark uint64) bool              { return s.done.Load() >= mark }

// ddlSource is a source whose transactions are DDL.
type ddlSource struct {
	source.Source
	source.Stream
}

func (s ddlSource) Open(
	ctx context.Context, from source.Position, memory source.PipelineState,
) (_ source.Stream, err error) {
	s.Stream, err = s.Source.Open(ctx, from, memory)
	return s, err
}

func (s ddlSource) Next(ctx context.Context, b *source.Batch) error {
	err := s.Stream.Next(ctx, b)
	if len(b.Changes) > 0 {
		b.Changes, b.Altered = nil, []source.Alteration{{Table: b.Changes[0].Table.Name}}
	}
	return err
}

func TestCheckpoint_WaitsAtDDLUntilPassIsRequested(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, requests := sourcetest.NewMemory(1, nil), &slowLookups{}
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: ddlSource{Source: db}, OpenSink: sinkFunc(accept).open, Router: router{},
			Carried:    carried,
			Dependents: requests, Logger: discardLogger(),
		})
		if err != nil {
			t.Fatal(err)
		}

		r := &backgroundRun{db: db, cluster: newFakeCluster(noCrash)}
		r.run(t, p)
		synctest.Wait()

		before := db.EndPosition()
		db.Commit(insert(1))
		for stored, want := range []source.Position{before, db.EndPosition()} {
			requests.done.Store(uint64(stored))
			sleep(pipelineTick)
			if r.position() != want {
				t.Errorf("got the position %s after %d stored requests, want %s", r.position(), stored, want)
			}
		}

		_, _ = r.stop()
	})
}

func TestCheckpoint_WaitsUntilAffectedDocumentsAreLookedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, lookups := sourcetest.NewMemory(1, nil), &slowLookups{}
		p, err := pipeline.New(pipeline.Config{
			Name: "shop", Source: db, OpenSink: sinkFunc(accept).open, Router: router{}, Carried: carried,
			Dependents: lookups, Logger: discardLogger(),
		})
		if err != nil {
			t.Fatal(err)
		}

		r := &backgroundRun{db: db, cluster: newFakeCluster(noCrash)}
		r.run(t, p)
		synctest.Wait()

		positions := []source.Position{db.EndPosition()}
		for id := range int64(2) {
			db.Commit(insert(id))
			positions = append(positions, db.EndPosition())
			sleep(pipelineTick)
		}

		for done, want := range positions[:2] {
			lookups.done.Store(uint64(done))
			sleep(pipelineTick)
			if r.position() != want {
				t.Errorf("got the position %s after %d lookups, want %s", r.position(), done, want)
			}
		}

		if _, err := r.stop(); !errors.Is(err, errDone) || r.position() != positions[1] || len(r.cluster.gaps) > 0 {
			t.Errorf("got %v at %s with the gaps %v, "+
				"want an end before the open lookup, and no gap that the dependents took",
				err, r.position(), r.cluster.gaps)
		}

		lookups.done.Store(3)
		r.run(t, p)
		sleep(pipelineTick)
		_, _ = r.stop()
		if lookups.queued.Load() != 3 || r.position() != positions[2] {
			t.Errorf("got %d lookups and the position %s, want the open lookup again, and %s",
				lookups.queued.Load(), r.position(), positions[2])
		}
		if !slices.Equal(lookups.remembered, []string{"public.order lines"}) {
			t.Errorf("got the captured tables %q in the second run, want those of the first", lookups.remembered)
		}
	})
}
