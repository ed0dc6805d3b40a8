package kafka

import (
	"bytes"
	"cmp"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// recordOverhead is a record's memory use beyond its own bytes: librdkafka's message and headers,
// its share of a request, and allocator overhead. BenchmarkRecordOverhead measures it.
const recordOverhead = 1100

// inFlightWindow counts the bytes in flight to Kafka: Publish adds to them, and the goroutine that
// polls delivery reports subtracts.
type inFlightWindow struct {
	held  atomic.Int64 // bytes in flight
	acked atomic.Int64 // grows with each acknowledgement
	// wake is signaled after each change, and has capacity 1. To miss no change, receive from wake
	// first, and then read the other fields.
	wake chan struct{}

	closed atomic.Bool // tells the watcher to end

	mu        sync.Mutex
	failed    error // the first failure of a record or of the producer
	lastError error // the latest error that may explain why Kafka acknowledges nothing
}

func newInFlightWindow() *inFlightWindow { return &inFlightWindow{wake: make(chan struct{}, 1)} }

// releaseAcked removes acknowledged records from the window and wakes Publish.
func (w *inFlightWindow) releaseAcked(records, bytes int64) {
	w.acked.Add(records)
	w.held.Add(-bytes)
	wait.Notify(w.wake)
}

// fail keeps the first failure and wakes Publish.
func (w *inFlightWindow) fail(err error) {
	w.mu.Lock()
	w.failed = cmp.Or(w.failed, err)
	w.mu.Unlock()
	wait.Notify(w.wake)
}

// forgetOnlyRecord empties the window after Kafka has refused the only record in flight.
func (w *inFlightWindow) forgetOnlyRecord() {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.failed = nil
	w.held.Store(0)
}

func (w *inFlightWindow) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.failed
}

// setLastError stores the latest client error, which is shown as the likely cause if
// acknowledgements stop arriving. nil clears it.
func (w *inFlightWindow) setLastError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastError = err
}

func (w *inFlightWindow) getLastError() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lastError
}

const (
	// batchRecords is the number of records per librdkafka call: enough to amortize the call, and
	// few enough to check the context often.
	batchRecords = 512
	batchBytes   = 256 << 10
)

// batch holds the records of the next call to librdkafka.
type batch struct {
	records     rdkafka.Batch
	messages    []*kafkasync.Message // the message of each record
	memoryBytes int64                // memory bytes of the records not yet handed to librdkafka

	headers []kafkasync.Header // reused
	values  []byte             // reused
}

func (b *batch) add(topic *rdkafka.Topic, partition int32, m *kafkasync.Message, memoryBytes int64) {
	if n := len(b.messages); n > 0 && sameHeadersExceptSeq(m, b.messages[n-1]) {
		b.values = strconv.AppendInt(b.values[:0], m.Seq, 10)
		b.records.AddReusingPreviousHeaders(topic, partition, memoryBytes, m.Key, m.Value, b.values)
	} else {
		b.headers, b.values = m.AppendHeaders(b.headers[:0], b.values[:0])
		b.records.Add(topic, partition, memoryBytes, m.Key, m.Value, b.headers)
	}
	b.messages = append(b.messages, m)
	b.memoryBytes += memoryBytes
}

// sameHeadersExceptSeq reports whether two messages have the same headers, apart from the last
// header, the sequence number. That is typical within a transaction.
func sameHeadersExceptSeq(m, before *kafkasync.Message) bool {
	return m.Ordinal == before.Ordinal && m.MergedDelay == before.MergedDelay &&
		m.Op == before.Op && m.Table == before.Table && m.Pos == before.Pos && m.Committed.Equal(before.Committed) &&
		m.Delay == before.Delay && m.Delayed == before.Delayed && m.Sweep == before.Sweep && m.For == before.For &&
		m.Routine == before.Routine && m.Dropped == before.Dropped && m.Installation == before.Installation &&
		m.Xid == before.Xid && m.Pipeline == before.Pipeline && len(m.Extra)+len(before.Extra) == 0 && bytes.Equal(m.Changes, before.Changes)
}

func (b *batch) full() bool {
	return b.records.Len() >= batchRecords || b.records.Size() >= batchBytes
}

func (b *batch) reset() {
	b.records.Reset()
	clear(b.messages) // the messages belong to the caller of Publish
	b.messages = b.messages[:0]
	b.memoryBytes = 0
}
