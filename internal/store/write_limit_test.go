package store

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func writeAll(t *testing.T, l *writeLimiter, docs int, send writeFunc) error {
	for docs > 0 {
		n, _, err := l.writeNext(t.Context(), make([]target.Document, docs), send)
		if err != nil {
			return err
		}
		docs -= n
	}
	return nil
}

func TestWriteLimiter_AdaptsToOverloadedTarget(t *testing.T) {
	for name, limit := range map[string]struct{ docs, requests int }{
		"small requests": {230, maxWriters}, "single documents": {1, maxWriters}, "one request at a time": {maxKeys, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var running, failures atomic.Int64
				l, send := newWriteLimiter(), func(ctx context.Context, docs []target.Document) (map[string]error, error) {
					defer running.Add(-1)
					if int(running.Add(1)) > limit.requests || len(docs) > limit.docs {
						return nil, target.WithHTTPStatus(errors.New("429"), http.StatusTooManyRequests, nil)
					}
					wait.For(ctx, time.Millisecond)
					return map[string]error{}, nil
				}
				const batches, maxFailures = 10, 100
				var writers sync.WaitGroup
				for range maxWriters {
					writers.Go(func() {
						for done := 0; done < batches && failures.Load() < maxFailures; {
							if err := writeAll(t, l, maxKeys, send); err != nil {
								failures.Add(1)
								wait.For(t.Context(), 100*time.Millisecond) // the consumer's backoff
							} else {
								done++
							}
						}
					})
				}
				if writers.Wait(); failures.Load() >= maxFailures {
					t.Errorf("got %d failures, want all batches written with fewer", failures.Load())
				}
			})
		})
	}
}

func TestWriteLimiter_RecoversAfterOutage(t *testing.T) {
	l, requests, down := newWriteLimiter(), 0, errors.New("connection refused")
	send := func(context.Context, []target.Document) (map[string]error, error) { requests++; return nil, down }
	for range 50 {
		if err := writeAll(t, l, maxKeys, send); !errors.Is(err, down) {
			t.Fatalf("got %v, want the target's error", err)
		}
	}
	requests, down = 0, nil
	err := writeAll(t, l, 2*maxKeys, send)
	if size := l.size.Get(); err != nil || size != maxKeys || requests > 11 {
		t.Errorf("got %v and the size %d after %d requests, want the full size after ten", err, size, requests)
	}
}

func TestWriteLimiter_AdaptsToSlowTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 30 * time.Second
		l, perDocument, timeouts, largest := newWriteLimiter(), 400*time.Millisecond, 0, 0
		write := func(batches int) {
			for range batches {
				_ = writeAll(t, l, maxKeys, func(ctx context.Context, docs []target.Document) (map[string]error, error) {
					takes := time.Duration(len(docs)) * perDocument
					if wait.For(ctx, min(takes, timeout)); takes > timeout {
						timeouts++
						return nil, errors.New("504")
					}
					largest = max(largest, len(docs))
					return map[string]error{}, nil
				})
			}
		}
		if write(10); timeouts != 4 {
			t.Errorf("got %d timeouts, want 4 and then none", timeouts)
		}
		perDocument = time.Millisecond
		if write(2); largest < 900 {
			t.Errorf("got requests of at most %d documents, want large ones again for a fast target", largest)
		}
	})
}

// slowWriter takes a second for each document.
type slowWriter struct{ *writeFixture }

func (s slowWriter) Write(ctx context.Context, generation string, docs []target.Document) (map[string]error, error) {
	wait.For(ctx, time.Duration(len(docs))*time.Second)
	s.rows[key(99)] = "new"
	return s.writeFixture.Write(ctx, generation, docs)
}

func TestWrite_ReloadsDocumentsThatWaitedForSlowTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newWriteFixture(map[string]string{})
		for i := range 100 {
			s.rows[key(i)] = "old"
		}
		s.generation.target.Writer = slowWriter{s}
		s.generation.limiter.shrink(20)
		s.handle(t, bulkMessages(100)...)
		if got, written := string(s.docs[key(99)].Body), s.generation.store.written.Load(); got != `{"name":"new"}` || written != 100 || len(s.docs) != 100 {
			t.Errorf("got %s and %d writes of %d documents, want the new row, and each of 100 written once", got, written, len(s.docs))
		}
	})
}
