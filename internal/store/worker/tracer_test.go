package worker

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/kafkasync/kafkasync/source"
)

// heldTracer counts the analyses that have started, and ends one for each element of release.
type heldTracer struct {
	source.Tracer

	started atomic.Int32
	release chan struct{}
}

func (h *heldTracer) Trace(context.Context, source.Query) (*source.Trace, error) {
	h.started.Add(1)
	<-h.release
	return &source.Trace{}, nil
}

func TestQueriesAreAnalyzedOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stores = 3
		held := &heldTracer{release: make(chan struct{})}
		serial := newSerialTracer(held)
		for range stores {
			go func() { _, _ = serial.Trace(t.Context(), source.Query{}) }()
		}
		for want := int32(1); want <= stores; want++ {
			synctest.Wait()
			if got := held.started.Load(); got != want {
				t.Errorf("got %d analyses after %d have ended, want %d", got, want-1, want)
			}
			held.release <- struct{}{}
		}
	})
}
