package rdkafka

// #include "consume.h"
import "C"

import (
	"fmt"
	"os"
	"syscall"
	"time"
)

// wakeupPipe receives a byte from librdkafka when a queue becomes non-empty. A callback would not
// work: librdkafka invokes the callback with the queue locked, and forbids calls into librdkafka
// from there.
type wakeupPipe struct {
	reader  *os.File
	writer  int // a file descriptor
	signals [512]byte
}

func newPipe() (*wakeupPipe, error) {
	var fds [2]int
	syscall.ForkLock.RLock() // keep child processes from inheriting the pipe; pipe2 is not portable
	defer syscall.ForkLock.RUnlock()
	if err := syscall.Pipe(fds[:]); err != nil {
		return nil, fmt.Errorf("creating a pipe: %w", err)
	}

	for _, fd := range fds {
		syscall.CloseOnExec(fd)
		_ = syscall.SetNonblock(fd, true) // cannot fail on a new pipe
	}
	return &wakeupPipe{reader: os.NewFile(uintptr(fds[0]), "librdkafka"), writer: fds[1]}, nil
}

// watch makes librdkafka signal the pipe when a queue becomes non-empty. Like setDeadline and
// close, watch does nothing if p is nil.
func (p *wakeupPipe) watch(queue *C.rd_kafka_queue_t) {
	if p != nil {
		C.ks_signal(queue, C.int(p.writer))
	}
}

// await consumes the pending signals, or waits for the next one. It reports false after the
// deadline.
func (p *wakeupPipe) await() bool {
	_, err := p.reader.Read(p.signals[:])
	return err == nil
}

func (p *wakeupPipe) signal() {
	_, _ = syscall.Write(p.writer, []byte{0}) // fails only if the pipe is full of signals
}

func (p *wakeupPipe) setDeadline(deadline time.Time) {
	if p != nil {
		_ = p.reader.SetReadDeadline(deadline) // a non-blocking pipe supports deadlines
	}
}

// close must be called after the watched queues are closed, or librdkafka could write to an
// unrelated file that reuses the pipe's descriptor.
func (p *wakeupPipe) close() {
	if p != nil {
		_ = p.reader.Close()
		_ = syscall.Close(p.writer)
	}
}

// nextEvent returns the next event of the consumer's queue, or nil. It waits in Go's network poller
// instead of in C, because during the first 10 ms of a blocking C call, the runtime's monitor
// thread wakes up about 60 times.
func (c *Consumer) nextEvent(timeout time.Duration) *C.rd_kafka_event_t {
	if event := C.rd_kafka_queue_poll(c.queue, 0); event != nil {
		return event
	}

	c.events.setDeadline(time.Now().Add(timeout))
	if !c.events.await() {
		return nil
	}
	return C.rd_kafka_queue_poll(c.queue, 0)
}

// Interrupt makes the current Poll return, or the next one if none is running.
func (c *Consumer) Interrupt() { c.events.signal() }

// WakeOnRecords makes Poll return when records arrive in an empty partition queue, at most once per
// minInterval. It must be called before the first Assign.
func (c *Consumer) WakeOnRecords(minInterval time.Duration) (err error) {
	if c.arrivals, err = newPipe(); err != nil {
		return err
	}
	c.calls.Go(func() {
		for ; c.arrivals.await(); <-time.After(minInterval) {
			c.Interrupt()
		}
	})
	return nil
}

// RecordWaiter waits until records arrive in a chosen set of partitions. It lets several goroutines
// share one Consumer, with each goroutine waiting only for its own partitions.
type RecordWaiter struct{ pipe *wakeupPipe }

// NewRecordWaiter returns a RecordWaiter without partitions.
func NewRecordWaiter() (*RecordWaiter, error) {
	pipe, err := newPipe()
	if err != nil {
		return nil, err
	}
	return &RecordWaiter{pipe}, nil
}

// Watch makes Wait return when records arrive in the partition's empty queue. Records that are
// already queued do not wake Wait, so the caller must read the partition once after Watch.
func (w *RecordWaiter) Watch(p *Partition) { w.pipe.watch(p.queue.queue) }

// Wait blocks until records arrive, Wake is called, or the timeout expires.
func (w *RecordWaiter) Wait(timeout time.Duration) {
	w.pipe.setDeadline(time.Now().Add(timeout))
	w.pipe.await()
}

// Wake makes the current Wait return, or the next Wait if none is running. Any goroutine may call
// Wake.
func (w *RecordWaiter) Wake() { w.pipe.signal() }

// Close must be called after the watched partitions are closed.
func (w *RecordWaiter) Close() { w.pipe.close() }
