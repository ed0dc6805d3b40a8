package write

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func writeAll(t *testing.T, l *writeLimiter, docs int, send writeFunc) error {
	for docs > 0 {
		n, _, err := l.writeNext(t.Context(), make([]target.Document, docs), send, false)
		if err != nil {
			return err
		}
		docs -= n
	}
	return nil
}

func TestWriteLimiter_AdaptsToOverloadedTarget(t *testing.T) {
	tier.Set(t, tier.Targets)
	for name, limit := range map[string]struct{ docs, requests int }{
		"small requests": {230, MaxWriters}, "single documents": {1, MaxWriters}, "one request at a time": {MaxKeys, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var running, failures atomic.Int64
				l := newWriteLimiter()
				send := func(ctx context.Context, docs []target.Document) (map[string]error, error) {
					defer running.Add(-1)
					if int(running.Add(1)) > limit.requests || len(docs) > limit.docs {
						return nil, target.WithHTTPStatus(errors.New("429"), http.StatusTooManyRequests, nil)
					}
					wait.For(ctx, time.Millisecond)
					return map[string]error{}, nil
				}

				const batches, maxFailures = 10, 100
				var writers sync.WaitGroup
				for range MaxWriters {
					writers.Go(func() {
						for done := 0; done < batches && failures.Load() < maxFailures; {
							if err := writeAll(t, l, MaxKeys, send); err != nil {
								failures.Add(1)
								wait.For(t.Context(), 100*time.Millisecond) // the consumer's backoff
							} else {
								done++
							}
						}
					})
				}

				writers.Wait()
				if failures.Load() >= maxFailures {
					t.Errorf("got %d failures, want all batches written with fewer", failures.Load())
				}
			})
		})
	}
}

func TestWriteLimiter_RecoversAfterOutage(t *testing.T) {
	l := newWriteLimiter()
	requests := 0
	down := errors.New("connection refused")
	send := func(context.Context, []target.Document) (map[string]error, error) {
		requests++
		return nil, down
	}

	for range 50 {
		if err := writeAll(t, l, MaxKeys, send); !errors.Is(err, down) {
			t.Fatalf("got %v, want the target's error", err)
		}
	}

	requests, down = 0, nil
	err := writeAll(t, l, 2*MaxKeys, send)
	if size := l.size.Get(); err != nil || size != MaxKeys || requests > 11 {
		t.Errorf("got %v and the size %d after %d requests, want the full size after ten", err, size, requests)
	}
}

func TestWriteLimiter_AdaptsToSlowTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 30 * time.Second
		l := newWriteLimiter()
		perDocument := 400 * time.Millisecond
		timeouts := 0
		largest := 0

		write := func(batches int) {
			for range batches {
				send := func(ctx context.Context, docs []target.Document) (map[string]error, error) {
					takes := time.Duration(len(docs)) * perDocument
					wait.For(ctx, min(takes, timeout))
					if takes > timeout {
						timeouts++
						return nil, errors.New("504")
					}
					largest = max(largest, len(docs))
					return map[string]error{}, nil
				}
				_ = writeAll(t, l, MaxKeys, send)
			}
		}

		write(10)
		if timeouts != 4 {
			t.Errorf("got %d timeouts, want 4 and then none", timeouts)
		}

		perDocument = time.Millisecond
		write(2)
		if largest < 900 {
			t.Errorf("got requests of at most %d documents, want large ones again for a fast target", largest)
		}
	})
}
