package source

import (
	"sync/atomic"
	"time"
)

// ClockReporter is the part of a Stream that measures the clock from which its commit times come.
type ClockReporter interface {
	// ClockOffset returns how far the server's clock is ahead of the local clock, or 0 before the
	// first measurement. It does not block, and may be called from any goroutine.
	ClockOffset() time.Duration
}

// SetClockOffset makes Change.LocalTime and the times of alterations follow the local clock. Call
// it at most once after each Stream.Next.
func (b *Batch) SetClockOffset(offset time.Duration) {
	if offset == 0 {
		return
	}
	for i := range b.Changes {
		b.Changes[i].ClockOffset = offset
	}
	for i := range b.Altered {
		b.Altered[i].Commit.At = b.Altered[i].Commit.At.Add(-offset)
	}
}

// clockPrecision keeps the offset of synchronized clocks at exactly zero.
const clockPrecision = 100 * time.Millisecond

// Clock estimates how far another machine's clock is ahead of the local clock. The zero Clock
// assumes that they agree. Offset may be called concurrently with Observe.
type Clock struct{ offset atomic.Int64 }

// Observe records that the other clock showed remote at some moment between the local times asked
// and answered. The estimate moves only as far as needed to fit, so a slow response neither invents
// an offset nor erases one.
func (c *Clock) Observe(asked, remote, answered time.Time) {
	least := remote.Sub(answered)
	most := remote.Sub(asked)
	c.offset.Store(min(max(c.offset.Load(), int64(least)), int64(most)))
}

// Offset returns the estimate, which is negative if the other clock is behind.
func (c *Clock) Offset() time.Duration { return time.Duration(c.offset.Load()).Round(clockPrecision) }
