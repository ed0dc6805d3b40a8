package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/group/broker"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// partition is an assigned partition. Its worker takes its records, and the member does while there is no worker. mu guards
// the fields below it. Those between called and mu belong to the member's goroutine, except for stop.
type partition struct {
	rdkafka.PartitionKey

	note  note      // committed beside the offsets
	began time.Time // when it was assigned

	unfolded bool         // a batch has every message, not each row once
	stored   StoredOffset // as loaded or stored last; only the worker uses it

	done   atomic.Int64              // offset before which nothing is left to do
	called atomic.Pointer[time.Time] // when the call of the handler began that is under way; nil: there is none

	end int64 // the partition's end, as of the last offset poll; 0 if that is not known

	busy     bool                    // it has a worker
	cancel   context.CancelCauseFunc // of the handler's context, while it has a worker
	stop     chan struct{}           // closed when the worker is to end after the current call of the handler
	stopping bool                    // stop is closed

	gap     *Gap      // nothing is read before Config.OnGap has accepted it; nil: there is none
	refused error     // what OnGap has returned; set before the partition is sent to handlers.ended
	asked   time.Time // when OnGap was asked about the last gap; zero: never

	fetchErrs  int       // how many errors of brokers have come in the place of records since the last record
	fetchErrAt time.Time // when the last of them came

	mu         sync.Mutex
	feed       group.Feed // nil once it is closed
	maxRecords int        // of a batch
	maxBytes   int        // of a batch
	readErr    error      // why no record can be taken any more
	fetchErr   error      // what a broker has answered instead of records, until fetchError returns it
	newest     time.Time  // when the last record was written that was taken
	decode     decoder
	rows       group.Rows
	buffer     []kafkasync.Message // holds the current batch; the next one reuses it
	buffers    *sync.Pool          // the member's
}

// take returns the next batch. It returns nil if no record has arrived, if the worker is to stop, or if the partition cannot be
// read (readError then returns why).
func (p *partition) take() *batch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.feed == nil || p.readErr != nil {
		return nil
	}
	select {
	case <-p.stop:
		return nil
	default:
	}
	b := batch{todo: p.buffer[:0]}
	records, ok := p.buffers.Get().(*rdkafka.Records)
	if !ok {
		records = &rdkafka.Records{}
	}
	err := p.feed.Take(records, p.maxRecords, p.maxBytes, func(r *group.Record) {
		b.add(&p.decode, r)
		p.newest = r.Written
	})
	end, reached := records.End()
	if records.Size() <= maxBatch { // a buffer that grew for one large record is freed
		p.buffers.Put(records)
	}
	switch {
	case err == nil:
	case rdkafka.IsFetchedAgain(err) && !rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed): // a missing right ends Run, with the command that grants it
		p.fetchErr = err
	default:
		p.readErr = fmt.Errorf("fetching records: %w", err)
	}
	if b.next == 0 {
		if reached { // no batch is under way: the caller asks for the next batch only after it has finished the last
			p.done.Store(max(p.done.Load(), end))
		}
		return nil
	}
	if reached {
		b.next = max(b.next, end)
	}
	p.buffer = b.todo
	if !p.unfolded {
		b.todo = fold(&p.rows, b.todo)
	}
	return &b
}

// fetchError returns what a broker has answered instead of records since the last call, or nil. librdkafka asks it again by itself.
func (p *partition) fetchError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	err := p.fetchErr
	p.fetchErr = nil
	return err
}

// readError returns why no record can be taken any more, or nil.
func (p *partition) readError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.readErr
}

// invalidate makes take return no further record, for the reason that readError returns then. What was taken before is still handled: its
// records may be nowhere else any more.
func (p *partition) invalidate(why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.readErr == nil {
		p.readErr = why
	}
}

// limit sets how large a batch may be.
func (p *partition) limit(maxRecords, size int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.maxRecords, p.maxBytes, p.buffer = maxRecords, size, nil
}

// stopWorker makes the worker end after the current call of the handler, and reports whether there is one.
func (p *partition) stopWorker() (busy bool) {
	if !p.stopping {
		p.stopping = true
		close(p.stop)
	}
	return p.busy
}

// close stops the worker and closes the feed. A worker whose handler still runs takes no further batch.
func (p *partition) close() {
	p.stopWorker()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.feed != nil {
		p.feed.Close()
		p.feed = nil
	}
}

// committable returns the offset to commit, with its note. It is negative if there is none: as long as a gap is not accepted, the
// partition's next owner must find it too.
func (p *partition) committable() rdkafka.Place {
	at := rdkafka.Place{Topic: p.Topic, Partition: p.Number, Offset: p.done.Load(), Metadata: p.note.String()}
	if p.gap != nil {
		at.Offset = -1
	}
	return at
}

// lastRead returns what begin has to know if the partition comes back.
func (p *partition) lastRead() lastRead {
	p.mu.Lock()
	defer p.mu.Unlock()
	return lastRead{offset: p.done.Load(), outOfRange: rdkafka.IsOutOfRange(p.readErr), newest: p.newest, asked: p.asked}
}

// worker hands batches to the handler. The goroutines of all partitions share it.
type worker struct {
	cfg     *Config
	handler Handler
	status  *status
	ended   chan<- *partition
	over    <-chan struct{} // closed when nothing receives from ended any more
	wake    func()
	letters broker.Sender // nil: there is no dead-letter topic
}

// run handles b and the batches after it, until there is none or the partition is to be left.
func (w *worker) run(ctx context.Context, p *partition, b *batch) {
	for ; b != nil; b = p.take() {
		if !w.finish(ctx, p, b) {
			break
		}
	}
	w.end(p)
}

// end tells the member that a partition has no worker any more.
func (w *worker) end(p *partition) {
	select {
	case w.ended <- p:
		w.wake()
	case <-w.over:
	}
}

// finish tries a batch until it is done. It returns false if the partition is to be left before that.
func (w *worker) finish(ctx context.Context, p *partition, b *batch) bool {
	for n := 1; ; n++ {
		err := w.attempt(ctx, p, b)
		if errors.Is(err, errOffsetMoved) {
			p.invalidate(err) // startWorkers restarts it
			return false
		}
		if err != nil && w.letters != nil {
			err = w.sendDeadLetters(ctx, b, err)
		}
		p.done.Store(b.done())
		if err == nil {
			w.status.succeeded(p)
			return true
		}
		wait := group.Backoff(n, w.cfg.RetryMin, w.cfg.RetryMax)
		w.status.failed(p, n, err)
		level := slog.LevelDebug
		if bits.OnesCount(uint(n)) == 1 { // attempts 1, 2, 4, 8 and so on: a target that is away fails every partition again and again
			level = slog.LevelWarn
		}
		w.cfg.Logger.Log(ctx, level, "handling messages failed", "consumer", w.cfg.Name, "topic", p.Topic, "partition", p.Number,
			"offset", b.done(), "attempt", n, "again_in", wait.String(), "err", err)
		select {
		case <-p.stop:
			return false
		case <-time.After(wait):
		}
	}
}

// attempt calls the handler with what is left of a batch, and returns an error if something is still left afterwards.
func (w *worker) attempt(ctx context.Context, p *partition, b *batch) error {
	if w.cfg.LoadOffset != nil {
		return w.attemptWithCheckpoint(ctx, p, b)
	}
	var err error
	if len(b.todo) > 0 {
		if err = w.handle(ctx, p, b.todo); err == nil {
			clear(b.todo) // partition.buffer keeps the array, and would keep the messages alive
			b.todo = nil
		} else {
			err = b.keepFailed(err)
		}
	}
	for i := range b.broken {
		err = errors.Join(err, b.broken[i].err)
	}
	return err
}

// stuckAfter is how long a call of the handler may take until the log and the status tell of it.
const stuckAfter = time.Minute

// handle calls the handler.
func (w *worker) handle(ctx context.Context, p *partition, messages []kafkasync.Message) error {
	p.called.Store(new(time.Now()))
	defer p.called.Store(nil)
	offset := p.done.Load()
	if len(messages) > 0 {
		offset = messages[0].Offset
	}
	warning := time.AfterFunc(stuckAfter, func() {
		w.cfg.Logger.WarnContext(ctx, "a long-running handler call is blocking its partition: set timeouts on the handler's network requests",
			"consumer", w.cfg.Name, "topic", p.Topic, "partition", p.Number, "offset", offset, "after", stuckAfter.String())
	})
	defer warning.Stop()
	return w.handler.Handle(ctx, handed(messages))
}

// handed returns a copy of the slice, because the handler may sort and change what it gets.
func handed(messages []kafkasync.Message) []kafkasync.Message {
	return append([]kafkasync.Message{}, messages...)
}
