// Package wait provides sleeps that a context cancels, timeouts that outlast a stall, and backoff
// and logging for retries.
package wait

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
)

// For sleeps for d and returns true, or returns false as soon as ctx ends.
func For(ctx context.Context, d time.Duration) (elapsed bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// Sleep sleeps for d. If ctx ends earlier, it returns the cause.
func Sleep(ctx context.Context, d time.Duration) error {
	if !For(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

// Ticks yields once per interval until ctx ends. Like a time.Ticker, it drops the ticks that a slow
// loop misses.
func Ticks(ctx context.Context, interval time.Duration) iter.Seq[time.Time] {
	return func(yield func(time.Time) bool) {
		tick := time.NewTicker(interval)
		defer tick.Stop()

		for {
			select {
			case now := <-tick.C:
				if !yield(now) {
					return
				}
			case <-ctx.Done():
				return
			}
		}
	}
}

// Poll calls done at once and then once per interval, and reports whether done returned true before
// ctx ended.
func Poll(ctx context.Context, interval time.Duration, done func() bool) bool {
	tick := time.NewTicker(interval)
	defer tick.Stop()

	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// ClockAlignedPause returns a pause of about d, adjusted to end when the clock reaches a multiple
// of d. If d exceeds a second, the pause ends on a whole second. Periodic tasks that use it wake up
// together, which saves CPU: an idle process spends most of its CPU time on wakeups.
func ClockAlignedPause(d time.Duration) time.Duration {
	now := time.Now()
	return now.Add(d).Round(min(d, time.Second)).Sub(now)
}

// Until polls done until it reports true or fails, or until ctx ends. Each pause is an eighth of
// the elapsed time, clamped to 1-50 ms, so a short wait ends promptly and a long one costs little.
func Until(ctx context.Context, done func() (bool, error)) error {
	for began := time.Now(); ; {
		if ok, err := done(); ok || err != nil {
			return err
		}
		if !For(ctx, min(max(time.Since(began)/8, time.Millisecond), 50*time.Millisecond)) {
			return context.Cause(ctx)
		}
	}
}

// Signal wakes all goroutines that wait for an event. The zero value is ready to use.
type Signal struct {
	mu   sync.Mutex
	next chan struct{}
}

// Next returns a channel that the next call of Broadcast closes.
func (s *Signal) Next() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = make(chan struct{})
	}
	return s.next
}

// Broadcast closes the channels that Next has returned.
func (s *Signal) Broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next != nil {
		close(s.next)
		s.next = nil
	}
}

// Notify wakes the receiver of a channel with capacity 1, unless a wakeup is already pending.
func Notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether a channel is closed. Nothing may ever be sent on it.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// WithGracePeriod returns a context that outlives ctx by the duration d. Calling cancel ends it
// immediately.
func WithGracePeriod(ctx context.Context, d time.Duration) (late context.Context, cancel context.CancelFunc) {
	late, end := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if For(late, d) {
			end(fmt.Errorf("the shutdown grace period of %v has expired: %w", d, context.Cause(ctx)))
		}
	})

	return late, func() {
		stop()
		end(nil)
	}
}

// ErrorDeduper deduplicates consecutive errors, so that a recurring error is logged once.
type ErrorDeduper struct{ last string }

// IsNewError reports whether err differs from the error of the previous call. It returns false for
// nil.
func (d *ErrorDeduper) IsNewError(err error) bool {
	before := d.last
	d.last = ""
	if err != nil {
		d.last = StableErrorText(err)
	}
	return d.last != before && err != nil
}

// StableErrorText returns the part of an error's text that stays the same when the error recurs. It
// omits the library error inside a Fault, which may contain a changing port or duration.
func StableErrorText(err error) string {
	if fault, ok := errors.AsType[*kafkasync.Fault](err); ok {
		return fault.What
	}
	return err.Error()
}

// Backoff returns the pause after so many consecutive failures: first after one failure, and twice
// as long after each further one, up to limit.
func Backoff(failures int, first, limit time.Duration) time.Duration {
	switch {
	case failures < 1:
		return 0
	case first > limit>>(failures-1):
		return limit
	}
	return first << (failures - 1)
}

// Jitter shortens a pause at random by up to half, so that those who have failed together do not
// retry together.
func Jitter(pause time.Duration) time.Duration { return pause/2 + rand.N(pause/2+1) }

// The limits of the backoff between attempts.
const (
	FirstPause = 250 * time.Millisecond
	MaxPause   = 10 * time.Second
	// BackoffResetAfter is how long an attempt must run for the backoff to reset to FirstPause.
	BackoffResetAfter = 30 * time.Second
)

// Attempts computes the exponential backoff for a task that is restarted after each failure. The
// zero value is ready to use.
type Attempts struct {
	failures int
	deduper  ErrorDeduper
}

// RecordFailure records the error and the start time of an attempt. It returns how long to wait
// before the next attempt, and whether to log the error.
func (a *Attempts) RecordFailure(err error, began time.Time) (pause time.Duration, shouldLog bool) {
	if time.Since(began) > BackoffResetAfter {
		*a = Attempts{}
	}

	a.failures++
	return Jitter(Backoff(a.failures, FirstPause, MaxPause)), a.deduper.IsNewError(err)
}

// DutyCycle spaces out the runs of a periodic task, such as listing a large number of tables, so
// that the task runs about 2% of the time.
type DutyCycle struct{ last time.Duration }

// NextPause returns how long to pause after a run. It uses the shorter of the last two runs,
// because a single slow run has probably waited for a lock or a stalled server, and does not
// reflect the task's cost.
func (c *DutyCycle) NextPause(took time.Duration) time.Duration {
	usual := min(took, c.last)
	c.last = took
	return 50 * usual
}
