package write

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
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
func (l *writeLimiter) writeNext(
	ctx context.Context, docs []target.Document, send writeFunc, suspects bool,
) (n int, rejected map[string]error, err error) {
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
func (l *writeLimiter) send(
	ctx context.Context, docs []target.Document, send writeFunc, suspects bool,
) (n int, rejected map[string]error, err error) {
	n = min(len(docs), l.size.Get())
	began := time.Now()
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
		l.overload = err
		l.resumeAt = time.Now().Add(max(overload.Pause, time.Until(l.resumeAt)))
	case err == nil && time.Since(began) < slowRequest:
		l.size.Grow(n)
		if n >= l.accepted {
			l.accepted = n
			l.acceptedAt = time.Now()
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

const (
	// MaxStrikes is how often a document fails alone before it is rejected. A failure counts only
	// if the target has stored another document since the one before. In an outage, it stores none.
	MaxStrikes = 4
	// FailingFor is how long it must also have failed. The cause may pass, as a row lock does, so
	// the document is retried at the same interval.
	FailingFor = 30 * time.Second
)

// failingError is the reason of such a rejection.
type failingError struct{ error }

// failures tracks the documents whose requests fail even when they are sent alone.
type failures struct {
	mu     sync.Mutex
	byID   map[string]failure
	stored uint64 // counts the requests that have stored a document
}

type failure struct {
	since          time.Time
	times, strikes int
	stored         uint64 // failures.stored at the last time
}

func mayBeCausedByDocument(ctx context.Context, err error) bool {
	concernsTarget := isOverload(err) || errors.Is(err, target.ErrDataLost) || errors.As(err, new(target.OutageError))
	return err != nil && ctx.Err() == nil && !concernsTarget && target.UnavailableIDs(err) == nil
}

func (f *failures) has(id string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byID[id].times > 0
}

func (f *failures) recordSuccess(docs []target.Document, rejected map[string]error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for i := range docs {
		delete(f.byID, docs[i].ID)
	}

	// A full target still accepts deletes, and a receiver may skip a delay message as outdated.
	if slices.ContainsFunc(docs, func(d target.Document) bool { return d.Body != nil && !hasDelayMessage(&d) && rejected[d.ID] == nil }) {
		f.stored++
	}
}

func (f *failures) recordFailure(id string) failure {
	f.mu.Lock()
	defer f.mu.Unlock()

	one, known := f.byID[id]
	if !known {
		one.since = time.Now()
		if f.byID == nil || len(f.byID) >= MaxKeys {
			f.byID = map[string]failure{}
		}
	} else if one.stored != f.stored {
		one.strikes++
	}

	one.times++
	one.stored = f.stored
	f.byID[id] = one
	return one
}

// blame handles the failure of a request with one document. It either adds the document to rejected
// and returns nil, or returns the error to report.
func (w *Writer) blame(id string, err error, rejected map[string]error) error {
	one := w.failures.recordFailure(id)
	known := w.cfg.state()

	switch {
	case slices.Contains(FailingIDs(known), id):
		rejected[id] = failingError{errors.New(known.Rejections()[id])}
	// If many documents fail, a part of the target is down.
	case one.strikes >= MaxStrikes && time.Since(one.since) >= FailingFor && len(known.Rejected) < record.MaxListedRejections/2:
		rejected[id] = failingError{errors.New("every write of the document fails: " + kafkasync.Flatten(err).What)}
	case one.strikes > 0 || one.times > 1 && !kafkasync.Unreachable(err):
		return &condition.DocumentError{ID: id, Err: err}
	default:
		return err
	}
	return nil
}

// FailingIDs returns the documents that blame has rejected. Retry them every FailingFor.
func FailingIDs(known *record.Generation) (ids []string) {
	for _, r := range known.Rejected {
		if r.Failing {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

// IsFailing reports whether the last request with only this document has failed.
func (w *Writer) IsFailing(id string) bool { return w.failures.has(id) }
