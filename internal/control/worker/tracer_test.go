package worker

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// blockingTracer counts the analyses that have started, and finishes one for each value sent to
// release.
type blockingTracer struct {
	source.Tracer

	started atomic.Int32
	release chan struct{}
}

func (b *blockingTracer) NewTraceSession() source.TraceSession { return b }

func (*blockingTracer) CatalogVersion(context.Context) (string, error) { return "", nil }

func (*blockingTracer) Close(context.Context) {}

func (b *blockingTracer) AnalyzeDependencies(context.Context, source.Query) (*source.Trace, error) {
	b.started.Add(1)
	<-b.release
	return &source.Trace{}, nil
}

func TestQueryAnalyzer_AnalyzesOneQueryAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stores = 3
		held := &blockingTracer{release: make(chan struct{})}
		serial := newSerialQueryAnalyzer(held)
		defer serial.closeDatabaseSession(t.Context())

		for range stores {
			go func() { _, _ = serial.AnalyzeDependencies(t.Context(), source.Query{}) }()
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

// countingSessionTracer counts the sessions that were opened and closed.
type countingSessionTracer struct {
	source.Tracer

	opened, closed, versions atomic.Int32
}

func (s *countingSessionTracer) NewTraceSession() source.TraceSession {
	s.opened.Add(1)
	return s
}

func (s *countingSessionTracer) Close(context.Context) { s.closed.Add(1) }

func (s *countingSessionTracer) CatalogVersion(context.Context) (string, error) {
	return strconv.Itoa(int(s.versions.Add(1))), nil
}

func (*countingSessionTracer) AnalyzeDependencies(context.Context, source.Query) (*source.Trace, error) {
	return &source.Trace{}, nil
}

func TestQueryAnalyzer_KeepsItsDatabaseConnectionUntilIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		counted := &countingSessionTracer{}
		serial := newSerialQueryAnalyzer(counted)
		for _, pause := range []time.Duration{
			sessionIdleTimeout / 2,
			sessionIdleTimeout / 2,
			sessionIdleTimeout / 2,
			2 * sessionIdleTimeout,
			0,
		} {
			if _, err := serial.AnalyzeDependencies(t.Context(), source.Query{}); err != nil {
				t.Fatal(err)
			}
			wait.For(t.Context(), pause)
		}

		serial.closeDatabaseSession(t.Context())
		if counted.opened.Load() != 2 || counted.closed.Load() != 2 {
			t.Errorf("got %d sessions opened and %d closed, want two", counted.opened.Load(), counted.closed.Load())
		}
	})
}

func TestQueryAnalyzer_SharesCatalogVersionAmongStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		serial := newSerialQueryAnalyzer(&countingSessionTracer{})
		defer serial.closeDatabaseSession(t.Context())

		for _, want := range []string{"1", "2"} {
			began := time.Now()
			for range 40 {
				if got := serial.catalogVersion(t.Context()); got.Text != want || !got.ReadAt.Equal(began) {
					t.Fatalf("got %v, want the version %s of %s", got, want, began)
				}
				wait.For(t.Context(), versionLifetime/40)
			}
		}
	})
}
