package pipeline

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// Sequence numbers are derived from the time in microseconds, and must be reserved in Raft
	// before use. A reservation covers the next 60 seconds, and is renewed when less than 30
	// seconds remain. That costs one Raft commit about every 30 seconds.
	//
	// Reservations are short in case the Raft state is wiped. Numbering then restarts at the
	// current time, so new numbers may be lower than old ones until the clock passes the end of the
	// last reservation. An adoption therefore skips ahead.
	reservationMicros = int64(60 * time.Second / time.Microsecond)
	minReservedMicros = int64(30 * time.Second / time.Microsecond)
	// Consumers in other languages may parse numbers as float64, which is exact only up to 2^53.
	sequenceEnd = int64(1) << 53
)

// sequenceAllocator assigns sequence numbers to the messages published under one lease. Each
// message gets max(last+1, microseconds since 1970), always below an upper limit (the ceiling) that
// was committed to Raft beforehand. The next lease starts at that limit, so its numbers are always
// higher.
type sequenceAllocator struct {
	mu   wait.Mutex // held while Raft stores a reservation
	last int64

	// begun counts the stream's batches before they are numbered, and acked once Kafka has them.
	begun, acked atomic.Uint64
}

func newSequenceAllocator(floor int64) *sequenceAllocator { return &sequenceAllocator{last: floor - 1} }

// assignNumbers gives the messages sequence numbers, and first reserves more numbers if few are
// left. A tombstone shares the number of the preceding message.
func (s *sequenceAllocator) assignNumbers(ctx context.Context, c SequenceReservation, msgs []kafkasync.Message, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	first, err := s.ensureNextRangeReserved(ctx, c, int64(len(msgs)), now)
	if err != nil {
		return err
	}

	for i := range msgs {
		if msgs[i].Value != nil || i == 0 {
			s.last = max(s.last+1, first)
		}
		msgs[i].Seq = s.last
	}
	return nil
}

// reserve reserves n consecutive numbers and returns the first.
func (s *sequenceAllocator) reserve(ctx context.Context, c SequenceReservation, n int64, now time.Time) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	first, err := s.ensureNextRangeReserved(ctx, c, n, now)
	if err != nil {
		return 0, err
	}

	s.last = first + n - 1
	return first, nil
}

// ensureNextRangeReserved returns the first of the next n sequence numbers, after making sure that
// all of them are reserved in Raft.
func (s *sequenceAllocator) ensureNextRangeReserved(ctx context.Context, c SequenceReservation, n int64, now time.Time) (int64, error) {
	first, raise := s.planNextRange(n, c.SequenceNumberLimit(), now)
	if first+n > sequenceEnd {
		return 0, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("the message sequence number (seq header) would reach %d, but must stay below 2^53", first+n),
			Fix:   "correct the system clocks of the nodes: sequence numbers are derived from the time",
		}
	}

	if raise > 0 {
		if err := c.ReserveSequenceNumbersUpTo(ctx, raise); err != nil {
			return 0, fmt.Errorf("reserving sequence numbers: %w", err)
		}
		if got := c.SequenceNumberLimit(); got < first+n {
			return 0, fmt.Errorf("reserving sequence numbers: the cluster reserved numbers only up to %d, but %d was requested", got, raise)
		}
	}

	return first, nil
}

// planNextRange returns the first of the next n sequence numbers. limit is the end of the range
// reserved in Raft. If too few reserved numbers would remain, newLimit is the limit that the caller
// must reserve first; otherwise newLimit is 0.
func (s *sequenceAllocator) planNextRange(n, limit int64, now time.Time) (first, newLimit int64) {
	first = max(s.last+1, now.UnixMicro())
	if first+n+minReservedMicros > limit {
		newLimit = first + n + reservationMicros
	}
	return first, newLimit
}
