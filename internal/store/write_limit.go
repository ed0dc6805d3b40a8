package store

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// slowRequest is the duration of a write request from which the next ones get no larger.
	slowRequest = 7 * time.Second
	// serialFor is how long after a failure a target gets one request at a time.
	serialFor = 10 * time.Second
)

// writeLimiter adapts a store's write requests to what the target can take. Targets report overload
// in many ways, such as 429, 503, a timeout or a reset connection, so every failure halves the
// requests. After a mere outage, ten successful requests restore the full size.
type writeLimiter struct {
	turn chan struct{} // held during a request to an overloaded target

	mu       sync.Mutex
	size     int // documents per request
	failedAt time.Time
	// size doubles after patience requests of that size have succeeded. patience grows whenever the
	// doubled size fails, so that a target with a fixed limit is seldom tried beyond it.
	successes, patience int
	probing             bool // size has doubled, and no request of that size has ended yet
}

func newWriteLimiter() *writeLimiter {
	return &writeLimiter{turn: make(chan struct{}, 1), size: maxKeys, patience: 1}
}

type writeFunc func(context.Context, []Document) (rejected map[string]error, err error)

// writeNext sends one request, with the first n documents. It does not retry: the caller loads the
// documents again, because they may be stale by then.
func (l *writeLimiter) writeNext(ctx context.Context, docs []Document, send writeFunc) (n int, rejected map[string]error, err error) {
	size, serial := l.limits()
	if serial {
		queued, cancel := context.WithTimeoutCause(ctx, maxLoadToWriteDelay/2, errTargetBusy)
		defer cancel()
		release, err := acquireEitherSemaphore(queued, l.turn, nil)
		if err != nil {
			return 0, nil, err
		}
		defer release()
		size, _ = l.limits()
	}
	n, began := min(len(docs), size), time.Now()
	switch rejected, err = send(ctx, docs[:n]); {
	case err == nil && time.Since(began) < slowRequest:
		l.grow(n)
	case err != nil && ctx.Err() == nil && !errors.Is(err, ErrDataLost):
		l.shrink(n)
	}
	return n, rejected, err
}

var errTargetBusy = errors.New("the target gets one request at a time after a failure, and has not finished the earlier requests")

func (l *writeLimiter) limits() (size int, serial bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.size, time.Since(l.failedAt) < serialFor
}

// shrink records the failure of a request with n documents.
func (l *writeLimiter) shrink(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.probing && n > l.size/2 {
		l.patience = min(4*l.patience, maxKeys)
	}
	l.size, l.failedAt, l.successes, l.probing = max(1, min(l.size, n/2)), time.Now(), 0, false
}

// grow records the success of a request with n documents.
func (l *writeLimiter) grow(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n < l.size {
		return
	}
	if l.probing {
		l.patience, l.probing = max(1, l.patience/2), false
	}
	if l.successes++; l.successes >= l.patience && l.size < maxKeys {
		l.size, l.successes, l.probing = min(2*l.size, maxKeys), 0, true
	}
}
