package pipeline_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// syncPrimary is a source whose commits may wait for a standby. The router's delay is a minute.
type syncPrimary struct {
	*sourcetest.Memory

	mu      sync.Mutex
	waiting string // the place of the commit that waits, or ""
	refusal error
}

type syncStream struct{ source.Stream }

func (s syncStream) Next(ctx context.Context, b *source.Batch) error {
	err := s.Stream.Next(ctx, b)
	b.Synchronous = true
	return err
}

func (p *syncPrimary) Open(ctx context.Context, from source.Position, state source.PipelineState) (source.Stream, error) {
	stream, err := p.Memory.Open(ctx, from, state)
	return syncStream{stream}, err
}

func (p *syncPrimary) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	return wait.Until(ctx, func() (bool, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		return !slices.ContainsFunc(commits, func(c source.Commit) bool { return c.Pos == p.waiting }), p.refusal
	})
}

func (*syncPrimary) Close(context.Context) {}

func (p *syncPrimary) change(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
}

func (p *syncPrimary) commitInvisibly(id int64) {
	p.change(func() {
		p.Commit(insert(id))
		p.waiting = p.LastPlace()
	})
}

func (p *syncPrimary) confirm() { p.change(func() { p.waiting = "" }) }

type syncRun struct {
	backgroundRun

	primary   *syncPrimary
	published *blockingSink
	backfills chan *pipeline.BackfillPublisher
}

func startWithStandby(t *testing.T) *syncRun {
	t.Helper()
	r := &syncRun{published: newBlockingSink(), backfills: make(chan *pipeline.BackfillPublisher, 2)}
	r.db = sourcetest.NewMemory(source.MaxBatchChanges, nil)
	r.cluster = newFakeCluster(noCrash)
	r.primary = &syncPrimary{Memory: r.db}
	close(r.published.release)

	p, err := pipeline.New(pipeline.Config{
		Name: "shop", Source: r.primary, Router: router{}, Carried: carried, Logger: discardLogger(),
		OpenSink:      sinkFunc(r.published.publish).open,
		NewVisibility: func(func() source.Position) pipeline.Visibility { return r.primary },
		RunBackfills: func(_ context.Context, out *pipeline.BackfillPublisher) error {
			r.backfills <- out
			return nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}

	r.run(t, p)
	synctest.Wait()
	return r
}

func TestVisibility_HoldsCheckpointButNotMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWithStandby(t)
		before := r.position()

		r.primary.commitInvisibly(1)
		r.db.Commit(insert(2))
		sleep(20 * time.Second)
		if got := r.position(); got != before {
			t.Errorf("got the checkpoint %s while a commit waits, want %s", got, before)
		}
		if got := r.p.Status().PublishedPosition(); got != r.db.EndPosition() {
			t.Errorf("got the published position %s, want %s", got, r.db.EndPosition())
		}

		r.primary.confirm()
		sleep(time.Second)
		if got := r.position(); got != r.db.EndPosition() {
			t.Errorf("got the checkpoint %s, want %s", got, r.db.EndPosition())
		}
		if _, err := r.stop(); !errors.Is(err, errDone) {
			t.Errorf("got %v, want no restart within half of the delay", err)
		}
	})
}

func TestVisibility_PublishesLateCommitAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWithStandby(t)
		r.db.Commit(insert(1))
		sleep(time.Second)

		r.primary.commitInvisibly(2)
		sleep(31 * time.Second)
		r.primary.confirm()
		sleep(time.Second)
		if _, err := r.stop(); !errors.Is(err, source.ErrRestart) {
			t.Fatalf("got %v, want a restart", err)
		}

		r.run(t, r.p)
		sleep(time.Hour)
		if _, err := r.stop(); !errors.Is(err, errDone) {
			t.Errorf("got %v, want only one restart", err)
		}
		if got, want := r.published.keys(), []string{"1", "2", "2"}; !slices.Equal(got, want) {
			t.Errorf("got the keys %v, want %v", got, want)
		}
	})
}

func TestVisibility_FinalCheckpointCoversOnlyVisibleCommits(t *testing.T) {
	for name, isVisible := range map[string]bool{"visible": true, "invisible": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := startWithStandby(t)
				r.primary.commitInvisibly(1)
				if isVisible {
					r.primary.confirm()
				}
				synctest.Wait()

				_, _ = r.stop()
				if got := r.position() == r.db.EndPosition(); got != isVisible {
					t.Errorf("the final checkpoint covers the commit: got %v, want %v", got, isVisible)
				}
			})
		})
	}
}

func TestVisibility_ChangesFlowWhileServerRefusesToAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWithStandby(t)
		before := r.position()

		r.primary.change(func() { r.primary.refusal = errors.New("too many connections") })
		for id := range int64(3) {
			r.db.Commit(insert(id))
			sleep(time.Second)
		}
		if got := len(r.published.keys()); got != 3 || r.position() != before {
			t.Errorf("got %d messages and the checkpoint %s, want 3 and %s", got, r.position(), before)
		}

		r.primary.change(func() { r.primary.refusal = nil })
		sleep(wait.MaxPause + time.Second)
		if got := r.position(); got != r.db.EndPosition() {
			t.Errorf("got the checkpoint %s, want %s", got, r.db.EndPosition())
		}
		_, _ = r.stop()
	})
}

func TestVisibility_FullQueueStopsChangesOnlyUntilRestartIsCertain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commits = 130_000
		r := startWithStandby(t)
		r.primary.commitInvisibly(0)
		for id := range int64(commits) {
			r.db.Commit(insert(id + 1))
		}

		sleep(20 * time.Second)
		if got := len(r.published.keys()); got > commits {
			t.Errorf("got all %d messages, want the queue of commits to be bounded", got)
		}
		sleep(20 * time.Second)
		if got := len(r.published.keys()); got != commits+1 {
			t.Errorf("got %d messages, want %d", got, commits+1)
		}

		r.primary.confirm()
		sleep(time.Second)
		if _, err := r.stop(); !errors.Is(err, source.ErrRestart) {
			t.Errorf("got %v, want a restart", err)
		}
	})
}

func TestVisibility_BackfillReadsAfterEarlierChangesAreVisible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWithStandby(t)
		out := <-r.backfills
		r.primary.commitInvisibly(1)
		synctest.Wait()

		reserved := make(chan error, 1)
		go func() {
			_, err := out.ReserveSequenceNumbers(t.Context(), 10)
			reserved <- err
		}()
		sleep(10 * time.Second)
		if len(reserved) > 0 {
			t.Error("got sequence numbers while an earlier change is invisible")
		}

		r.primary.confirm()
		if err := <-reserved; err != nil {
			t.Error(err)
		}
		_, _ = r.stop()
	})
}
