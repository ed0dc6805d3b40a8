package consumer

import (
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/overtake"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// worker passes batches to the handler. The goroutines of all partitions share one worker.
type worker struct {
	*run

	client  group.Client
	wake    func()
	letters *deadLetterTopic // nil: there is no dead-letter topic
}

// processBatches handles b and the following batches, until there are none or the worker is
// stopped.
func (w *worker) processBatches(ctx context.Context, p *partition, b *batch) {
	for ; b != nil; b = p.nextBatch() {
		if !w.retryUntilDone(ctx, p, b) {
			if wait.IsClosed(p.stop) {
				p.unfinished = b
			}
			break
		}
	}
	w.notifyExit(p)
}

// notifyExit tells the member that a partition's worker has exited.
func (w *worker) notifyExit(p *partition) {
	select {
	case w.workerExits <- p:
		w.wake()
	case <-w.returned:
	}
}

// retryUntilDone retries a batch until it is done. It returns false if the worker must stop first.
func (w *worker) retryUntilDone(ctx context.Context, p *partition, b *batch) bool {
	handler, release := w.handlerFor(p, b)
	defer release()
	b.handler = handler

	searchAt := time.Now().Add(stuckAfter)
	for n := 1; ; n++ {
		if time.Now().After(searchAt) && w.searchForDrops(ctx, p, b) {
			searchAt = time.Now().Add(stuckAfter)
		}

		err := w.attemptAndBury(ctx, p, b)
		if errors.Is(err, group.ErrStopped) {
			return false
		}
		if errors.Is(err, errOffsetMoved) {
			p.stopReading(err) // startWorkers restarts it
			return false
		}

		if err == nil {
			p.failing.Store(nil) // before the offset can be committed
		}
		p.noteProgress(b)
		if err == nil {
			p.drops.forgetBefore(b.next)
			return true
		}

		p.recordFailure(n, err)
		pause := wait.Jitter(wait.Backoff(n, w.cfg.RetryMin, w.cfg.RetryMax))

		level := slog.LevelDebug
		// Warn only on attempts 1, 2, 4, 8 and so on, because an unavailable target fails every
		// partition repeatedly.
		if bits.OnesCount(uint(n)) == 1 {
			level = slog.LevelWarn
		}
		w.log.Log(ctx, level, "handling messages failed", "topic", p.Topic, "partition", p.Number,
			"offset", p.done.Load(), "attempt", n, "again_in", pause.String(), "err", err)

		if !w.awaitRetry(ctx, p, b, pause) {
			return false
		}
	}
}

// attemptAndBury attempts a batch once, and then sends the dead letters that are due.
func (w *worker) attemptAndBury(ctx context.Context, p *partition, b *batch) error {
	before := len(b.pending)
	b.verdict = batchFailed
	w.discardRowsOfDroppedTables(p, b)
	err := w.attemptBatch(ctx, p, b)
	w.status.update(func(s *status) { s.totals.Handled += int64(before - len(b.pending)) })

	if err == nil || w.letters == nil || errors.Is(err, group.ErrStopped) {
		return err
	}
	return w.sendDeadLetters(ctx, p, b, err)
}

// attemptBatch calls the handler once, with the messages of a batch that no earlier attempt has
// handled successfully. It returns an error if a message fails, or if the batch contains an
// undecodable record.
func (w *worker) attemptBatch(ctx context.Context, p *partition, b *batch) error {
	if w.cfg.LoadOffset != nil {
		return w.handleBatchWithCheckpoint(ctx, p, b)
	}

	var err error
	if attempted := b.pending; len(attempted) > 0 {
		if err = w.handleInOrder(ctx, p, b); err == nil {
			w.letters.resolve(ctx, attempted, nil)
			clear(b.pending) // partition.buffer keeps the array, and would keep the messages alive
			b.pending = nil
		} else {
			err = b.keepOnlyFailedMessages(err)
			w.letters.resolve(ctx, attempted, b.pending)
		}
	}

	for i := range b.undecodable {
		err = errors.Join(err, b.undecodable[i].err)
	}
	return err
}

// handleInOrder calls the handler when it is b's turn. While b waits, any newer small transaction
// may overtake it. Afterwards, only the changes of other rows may.
func (w *worker) handleInOrder(ctx context.Context, p *partition, b *batch) error {
	behind := (&backlog{p: p, b: b, client: w.client}).Lag()
	p.seeEnd(b.next + behind)
	ahead := overtake.Batch{
		Partition: p.Number,
		Offset:    p.done.Load(),
		Lag:       behind + int64(len(b.pending)),
		Began:     time.Now(),
	}

	stop := w.startOvertaking(ctx, p, ahead, nil)
	release, err := w.gate.enter(ctx, p.stop, b.commits, ahead.Lag <= overtake.Few)
	stop()
	if err != nil {
		return err
	}

	b.commits = nil
	defer w.startOvertaking(ctx, p, ahead, b.pending)()
	defer release()
	return w.callHandler(ctx, p, &p.handlerStartedAt, b)
}

// stuckAfter is how long a handler call may run before the log and the status report it.
const stuckAfter = time.Minute

// callHandler calls the handler, keeps the start of the call in startedAt, and warns if the call
// takes longer than stuckAfter.
func (w *worker) callHandler(ctx context.Context, p *partition, startedAt *atomic.Pointer[time.Time], b *batch) error {
	began := time.Now()
	startedAt.Store(&began)
	defer startedAt.Store(nil)

	offset := p.done.Load()
	if len(b.pending) > 0 {
		offset = b.pending[0].Offset
	}
	warning := time.AfterFunc(stuckAfter, func() {
		if since := startedAt.Load(); since == nil || time.Since(*since) < stuckAfter {
			return // see backlog.MarkDone
		}
		w.log.WarnContext(ctx, "a long-running handler call is blocking its partition: set timeouts on the handler's network requests",
			"topic", p.Topic, "partition", p.Number, "offset", offset, "after", stuckAfter.String())
	})
	defer warning.Stop()

	defer w.status.update(func(s *status) {
		s.totals.Calls++
		s.totals.CallTime += time.Since(began)
	})
	return b.handler.Handle(ctx, append([]kafkasync.Message{}, b.pending...)) // it may sort or modify its batch
}
