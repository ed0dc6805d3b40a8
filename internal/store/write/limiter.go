package write

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// slowRequest is the duration of a write request from which the next ones get no larger.
	slowRequest = 7 * time.Second
	// overloadWindow is how long a response says something about the target's capacity. For so long
	// after a pause, the target gets one request at a time.
	overloadWindow = 10 * time.Second
)

func isOverload(err error) bool { return errors.As(err, new(target.OverloadError)) }

// writeLimiter adapts a store's write requests to what the target can take. Smaller requests make a
// limit on their rate worse, so a failure halves the size only if the size may be its cause.
type writeLimiter struct {
	turn chan struct{} // held during a request to an overloaded target
	size *pace.Size

	mu         sync.Mutex
	overload   error     // the cause of a pause that no request has followed yet
	resumeAt   time.Time // the end of the last pause
	accepted   int       // the size of the largest request that has succeeded lately
	acceptedAt time.Time
}

func newWriteLimiter() *writeLimiter {
	return &writeLimiter{turn: make(chan struct{}, 1), size: pace.NewSize(MaxKeys)}
}

type writeFunc func(context.Context, []target.Document) (rejected map[string]error, err error)

// writeNext sends the first n documents in one request. It retries only once, after a short pause
// for an overload. Otherwise the caller loads the documents again, because they may be stale.
func (l *writeLimiter) writeNext(ctx context.Context, docs []target.Document, send writeFunc, suspects bool) (n int, rejected map[string]error, err error) {
	queued, cancel := context.WithTimeoutCause(ctx, target.MaxLoadToWriteDelay/2, errTargetBusy)
	defer cancel()
	if resumeAt, _ := l.pause(); time.Since(resumeAt) >= overloadWindow {
		if n, rejected, err = l.send(ctx, docs, send, suspects); !isOverload(err) {
			return n, rejected, err
		}
	}
	release, busy := wait.Acquire(queued, l.turn, nil)
	if busy != nil {
		_, overload := l.pause()
		return 0, nil, cmp.Or(overload, busy)
	}
	defer release()
	for {
		resumeAt, overload := l.pause()
		if time.Until(resumeAt) > overloadWindow || !wait.For(queued, time.Until(resumeAt)) || queued.Err() != nil {
			return 0, nil, cmp.Or(overload, context.Cause(queued), errTargetBusy)
		}
		if n, rejected, err = l.send(ctx, docs, send, suspects); !isOverload(err) {
			return n, rejected, err
		}
		if overload != nil { // alone and after a pause, the request has exceeded no rate
			l.shrink(n)
			return n, nil, err
		}
	}
}

var errTargetBusy = errors.New("the target is overloaded, so it gets one request at a time, and has not finished the earlier requests")

// send sends one request, and learns from its result.
func (l *writeLimiter) send(ctx context.Context, docs []target.Document, send writeFunc, suspects bool) (n int, rejected map[string]error, err error) {
	n, began := min(len(docs), l.size.Get()), time.Now()
	rejected, err = send(ctx, docs[:n])
	l.mu.Lock()
	defer l.mu.Unlock()
	if !began.Before(l.resumeAt) {
		l.overload = nil
	}
	if began.Sub(l.acceptedAt) > overloadWindow {
		l.accepted = 0
	}
	switch overload, overloaded := errors.AsType[target.OverloadError](err); {
	case overloaded:
		l.overload, l.resumeAt = err, time.Now().Add(max(overload.Pause, time.Until(l.resumeAt)))
	case err == nil && time.Since(began) < slowRequest:
		l.size.Grow(n)
		if n >= l.accepted {
			l.accepted, l.acceptedAt = n, time.Now()
		}
	case n > l.accepted && !suspects && mayBeCausedByDocument(ctx, err):
		l.shrink(n)
	}
	return n, rejected, err
}

func (l *writeLimiter) shrink(n int) {
	if n > 1 {
		l.size.Shrink(n)
	}
}

func (l *writeLimiter) pause() (resumeAt time.Time, overload error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.resumeAt, l.overload
}
