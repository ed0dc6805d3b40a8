package documents

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

func TestSlowQuery_LeavesBulkConnectionOnlyWhileAnotherNeedsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Database[*namedConn]{
			Connect: func(context.Context, source.Position) (*namedConn, error) { return &namedConn{}, nil },
			Explain: func(err error) error { return err },
		}, func() source.Position { return "" })

		// run returns how long four writers take for 25 statements each.
		run := func(each time.Duration) time.Duration {
			d := &documents[*namedConn]{Loader: l, cost: &costSamples{}}
			began := time.Now()
			for range 4 {
				d.cost.add(maxKeys, each)
			}
			statement := func(ctx context.Context, _ *pooledConn[*namedConn]) error {
				wait.For(ctx, each)
				return ctx.Err()
			}

			var writers sync.WaitGroup
			for range 4 {
				writers.Go(func() {
					for range 25 {
						if err := d.withPrioritizedConn(t.Context(), true, statement); err != nil {
							t.Error(err)
						}
					}
				})
			}
			writers.Wait()
			return time.Since(began)
		}

		slow := make(chan time.Duration)
		go func() { slow <- run(2 * time.Second) }()
		wait.For(t.Context(), time.Second)

		fast := run(50 * time.Millisecond)
		if reindex := <-slow; fast > 10*time.Second || reindex > 120*time.Second {
			t.Errorf("got %s for 5s of fast statements and %s for 200s of slow ones, want at most 10s and 120s",
				fast, reindex)
		}
	})
}
