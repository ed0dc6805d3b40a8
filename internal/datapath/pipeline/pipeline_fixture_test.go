package pipeline_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// backgroundRun is one run in the background of a test.
type backgroundRun struct {
	db      *sourcetest.Memory
	cluster *fakeCluster
	p       *pipeline.Pipeline
	end     context.CancelCauseFunc
	ended   chan error
}

// start runs a pipeline over an empty database that delivers one row per batch.
func start(t *testing.T, publish sinkFunc) *backgroundRun {
	t.Helper()
	r := &backgroundRun{db: sourcetest.NewMemory(1, nil), cluster: newFakeCluster(noCrash)}
	r.run(t, newPipeline(t, r.db, publish.open))
	synctest.Wait()
	return r
}

func (r *backgroundRun) run(t *testing.T, p *pipeline.Pipeline) {
	ctx, end := context.WithCancelCause(t.Context())
	r.p, r.end, r.ended = p, end, make(chan error, 1)
	go func() { r.ended <- p.Run(ctx, r.cluster.grant()) }()
}

func (r *backgroundRun) position() source.Position {
	r.cluster.mu.Lock()
	defer r.cluster.mu.Unlock()
	return r.cluster.position
}

// stop ends the run and returns how long that took, and its error.
func (r *backgroundRun) stop() (time.Duration, error) {
	began := time.Now()
	r.end(errDone)
	err := <-r.ended
	return time.Since(began), err
}

func accept(context.Context, []kafkasync.Message) error { return nil }

// blockingSink is a sink whose publishes wait to be released.
type blockingSink struct {
	release chan error
	mu      sync.Mutex
	began   []string // keys
}

func newBlockingSink() *blockingSink { return &blockingSink{release: make(chan error)} }

func (s *blockingSink) publish(ctx context.Context, msgs []kafkasync.Message) error {
	s.mu.Lock()
	for i := range msgs {
		s.began = append(s.began, string(msgs[i].Key))
	}
	s.mu.Unlock()

	select {
	case err := <-s.release:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *blockingSink) keys() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.began)
}
