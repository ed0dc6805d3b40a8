package events

import (
	"cmp"
	"errors"
	"math/bits"
	"sync"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// ErrClosed is returned by calls that were waiting when the stream was closed.
var ErrClosed = errors.New("the stream is closed")

// Queue holds received events, up to a limit in bytes. An event above the limit, such as a
// compressed transaction of a gigabyte, is accepted only into an empty queue, and blocks further
// events until it is freed. One goroutine fills the queue, and another pops.
type Queue struct {
	limit  int
	Filled chan struct{} // signaled when there is an event to pop, or the queue has ended
	room   chan struct{} // signaled when room becomes free
	closed chan struct{}

	mu     sync.Mutex
	events []Event
	head   int                            // index of the next event to pop
	bytes  int                            // queued events, plus the last popped one, plus reserved room
	taken  Event                          // the last popped event, which may still be in use
	err    error                          // why no more events follow
	spare  [maxSpareSizeLog2 + 1][][]byte // free buffers, indexed by log2 of their capacity
	spares int                            // bytes in spare
}

// NewQueue returns a queue with a limit in bytes.
func NewQueue(limit int) *Queue {
	return &Queue{limit: limit, Filled: make(chan struct{}, 1), room: make(chan struct{}, 1), closed: make(chan struct{})}
}

const (
	maxSpareSizeLog2 = 16 // log2 of the largest buffer that is kept for reuse
	// spareLimitFactor limits the total size of the free buffers, as a multiple of the queue's
	// limit. Large transactions repeatedly fill and drain the queue, so a full queue's buffers are
	// worth keeping. Rounded up to powers of two, they take up to twice the limit.
	spareLimitFactor = 2
)

// reserve waits until there is room for an event of that size, which push then adds.
func (q *Queue) reserve(size int) error {
	for !q.tryReserve(size) {
		select {
		case <-q.room:
		case <-q.closed:
			return ErrClosed
		}
	}

	return nil
}

func (q *Queue) tryReserve(size int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.bytes > 0 && q.bytes+size > q.limit {
		return false
	}

	q.bytes += size
	return true
}

// push appends an event for which room was reserved.
func (q *Queue) push(e Event) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if len(q.events) == cap(q.events) && q.head >= len(q.events)/2 {
		// Compact the slice, which would otherwise grow as long as the queue is never empty.
		left := copy(q.events, q.events[q.head:])
		clear(q.events[left:])
		q.events = q.events[:left]
		q.head = 0
	}

	q.events = append(q.events, e)
	wait.Notify(q.Filled)
}

// Pop returns the next event and frees the previous one, which must no longer be used. ok is false
// if no event is available. In that case, err is non-nil if the queue has ended.
func (q *Queue) Pop() (e Event, ok bool, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if n := q.taken.declaredSize(); n > 0 {
		q.bytes -= n
		q.recycle(q.taken.Raw)

		dropped := cap(q.taken.Raw)
		q.taken = Event{}
		source.FreeIfHuge(dropped)
		wait.Notify(q.room)
	}

	if q.head == len(q.events) {
		return Event{}, false, q.err
	}

	e = q.events[q.head]
	q.events[q.head] = Event{}
	q.head++
	q.taken = e
	return e, true, nil
}

// recycle keeps an event's buffer for reuse. Most events have a similar size, and a new buffer for
// each would create much garbage.
func (q *Queue) recycle(raw []byte) {
	n := cap(raw)
	if n == 0 || bits.OnesCount(uint(n)) != 1 || n > 1<<maxSpareSizeLog2 || q.spares+n > spareLimitFactor*q.limit {
		return
	}

	power := bits.TrailingZeros(uint(n))
	q.spare[power] = append(q.spare[power], raw[:0])
	q.spares += n
}

// alloc returns an empty slice with a capacity of at least size.
func (q *Queue) alloc(size int) []byte {
	power := bits.Len(uint(size - 1))
	if size < 1 || power > maxSpareSizeLog2 {
		return make([]byte, 0, size)
	}

	q.mu.Lock()
	defer q.mu.Unlock()

	if n := len(q.spare[power]); n > 0 {
		raw := q.spare[power][n-1]
		q.spare[power] = q.spare[power][:n-1]
		q.spares -= cap(raw)
		return raw
	}

	return make([]byte, 0, 1<<power)
}

// End marks the end of the events, with err as the reason. Only the first reason is kept.
func (q *Queue) End(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.err = cmp.Or(q.err, err)
	wait.Notify(q.Filled)
}

// Close ends the queue with ErrClosed, and wakes a producer that is waiting for room. It must be
// called only once.
func (q *Queue) Close() {
	close(q.closed)
	q.End(ErrClosed)
}

// Free frees the remaining events. The queue must no longer be in use.
func (q *Queue) Free() {
	q.mu.Lock()
	defer q.mu.Unlock()

	for i := range q.events {
		q.events[i].overflow.free()
	}
	q.events = nil
	q.head = 0
}
