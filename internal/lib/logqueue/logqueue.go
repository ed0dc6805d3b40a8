// Package logqueue keeps a blocked or failing log from holding up the goroutines that write to it.
package logqueue

import (
	"bytes"
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxBytes limits the lines that wait for the log.
	maxBytes = 1 << 20
	// writeTimeout is how long Write waits for its line to reach the log. While the log works, a
	// crash therefore loses no line that was written before it.
	writeTimeout = 10 * time.Millisecond
)

// Writer passes lines on to a log, in order. It drops a line if the queue is full or the log
// returns an error. Each call to Write is one line.
type Writer struct {
	log     io.Writer
	notice  func(dropped uint64) []byte
	dropped atomic.Uint64

	mu       sync.Mutex
	queue    []line
	size     int           // bytes in queue
	overflow uint64        // lines dropped since the last one in queue
	drained  chan struct{} // closed when drain returns; nil while it does not run

	// Only drain uses these.
	unreported uint64 // dropped lines that no notice has counted yet
	torn       bool   // the log ends in the middle of a line
}

type line struct {
	text          []byte
	droppedBefore uint64
}

// New returns a Writer for log. notice returns the line that takes the place of dropped lines.
func New(log io.Writer, notice func(dropped uint64) []byte) *Writer {
	return &Writer{log: log, notice: notice}
}

// Write queues a line, and never fails. It waits for the log only briefly, and only if no earlier
// line is still waiting.
func (w *Writer) Write(text []byte) (int, error) {
	if drained := w.enqueue(text); drained != nil {
		await(drained, writeTimeout)
	}
	return len(text), nil
}

// Flush waits until the queue is empty, or for the timeout.
func (w *Writer) Flush(timeout time.Duration) {
	w.mu.Lock()
	drained := w.drained
	w.mu.Unlock()

	if drained != nil {
		await(drained, timeout)
	}
}

// Dropped returns the number of lines that have been dropped.
func (w *Writer) Dropped() uint64 { return w.dropped.Load() }

// enqueue queues or drops a line. If it starts drain, it returns w.drained.
func (w *Writer) enqueue(text []byte) <-chan struct{} {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.size > 0 && w.size+len(text) > maxBytes {
		w.overflow++
		w.dropped.Add(1)
		return nil
	}

	w.queue = append(w.queue, line{bytes.Clone(text), w.overflow})
	w.size += len(text)
	w.overflow = 0
	if w.drained != nil {
		return nil
	}

	// A write to a pipe cannot be interrupted, so no caller could own this goroutine and wait for
	// it. It runs only while there are lines.
	w.drained = make(chan struct{})
	go w.drain()
	return w.drained
}

// drain writes the queued lines, with a notice wherever lines are missing.
func (w *Writer) drain() {
	for next, ok := w.dequeue(); ok; next, ok = w.dequeue() {
		w.unreported += next.droppedBefore
		if w.unreported > 0 && w.write(w.notice(w.unreported)) {
			w.unreported = 0
		}

		if len(next.text) > 0 && !w.write(next.text) {
			w.unreported++
			w.dropped.Add(1)
		}
	}
}

// dequeue returns the next line, which is empty if only dropped lines remain. If nothing remains,
// it returns false, and drain must return.
func (w *Writer) dequeue() (next line, ok bool) {
	w.mu.Lock()
	defer w.mu.Unlock()

	switch {
	case len(w.queue) > 0:
		next, w.queue = w.queue[0], w.queue[1:]
		w.size -= len(next.text)
	case w.overflow > 0:
		next.droppedBefore = w.overflow
		w.overflow = 0
	default:
		close(w.drained)
		w.queue = nil
		w.drained = nil
		return next, false
	}
	return next, true
}

// write reports whether the log has taken all of text. A full disk can take a part of it.
func (w *Writer) write(text []byte) bool {
	if w.torn {
		text = append([]byte{'\n'}, text...)
	}

	n, err := w.log.Write(text)
	if n > 0 {
		w.torn = err != nil && text[n-1] != '\n'
	}
	return err == nil
}

func await(done <-chan struct{}, timeout time.Duration) {
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case <-done:
	case <-timer.C:
	}
}
