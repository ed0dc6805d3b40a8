package store

import (
	"context"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// backlogBatchSize is the batch size from which a partition counts as having a backlog. The
	// consumer delivers such large batches only when it lags.
	backlogBatchSize = 500
	// While a partition has a backlog, new small transactions are written first, so that a user's
	// edit does not wait behind a bulk update. A small transaction has at most smallTxnMessages
	// messages in a partition. Each partition queues at most maxQueuedSmallTxnMessages such messages.
	smallTxnMessages, maxQueuedSmallTxnMessages = 100, 300
	// tailDuration is how long the store keeps tailing the topic for small transactions after the
	// consumer was last seen to lag, that is, after the last large batch.
	tailDuration = 10 * time.Second
	// smallTxnVisibleTimeout is how long a prioritized change waits for its transaction to become
	// visible to queries in the source database. After that, the change loses its priority, and the
	// consumer group applies it in offset order.
	smallTxnVisibleTimeout = time.Second
)

// tailSmallTxnsWhileLagging reads the newest messages while the consumer lags, so that small
// transactions can be written ahead of the backlog.
func (h *handler) tailSmallTxnsWhileLagging(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	if !h.smallTxns.hasLaggedRecently() {
		return nil
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for wait.For(ctx, time.Second) && h.smallTxns.hasLaggedRecently() {
		}
		cancel()
	})
	err := h.gen.store.tailTopic(ctx, h.gen.def.Topic, func(m kafkasync.Message) error {
		isChange := m.Op == kafkasync.Created || m.Op == kafkasync.Updated || m.Op == kafkasync.Deleted
		if isChange && m.Delayed == 0 && m.Table == h.gen.def.Table && (m.For == "" || m.For == h.group.Name) {
			h.smallTxns.add(&m)
		}
		return nil
	})
	if ctx.Err() == nil { // not fatal: the consumer reports Kafka errors
		h.gen.store.cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, tailDuration)
	}
	return nil
}

// isReadByApplications reports whether applications read the documents of this generation: it is
// the live generation, or it overwrites the live documents in place.
func (gen *generation) isReadByApplications() bool {
	served := gen.store.answer.Load().Record.Served
	return gen.def.InPlace || served != nil && served.Name == gen.name
}

// startPrioritizingSmallTxns lets new small transactions overtake a large batch. If the batch's
// size shows that the consumer lags, the partition's newest small transactions are applied,
// except to the documents in beingWritten. stop ends that, and waits for the last write.
//
// Only the partition's message handler may call this function, and it must call stop before it
// moves on, so that a document never has two writers. Otherwise such a write could load a row,
// stall while the handler applies a truncate, and then write the deleted row back.
func (h *handler) startPrioritizingSmallTxns(ctx context.Context, batch []kafkasync.Message, beingWritten []Document) (stop func()) {
	// Shortly after a large batch, a medium-sized batch also counts as lag. It may be the end of a
	// bulk change, and must compete with other partitions' large batches for the writer semaphore.
	behind := isBacklog(batch) || len(batch) > smallTxnMessages && h.smallTxns.hasLaggedRecently()
	if !behind || !h.gen.isReadByApplications() {
		return func() {}
	}
	return h.startOvertaking(ctx, batch, beingWritten, isBacklog(batch))
}

// startOvertaking is startPrioritizingSmallTxns for any batch. lags keeps the topic's end tailed.
func (h *handler) startOvertaking(ctx context.Context, batch []kafkasync.Message, beingWritten []Document, lags bool) (stop func()) {
	partition := batch[0].Partition
	arrived := h.smallTxns.open(partition, batch[0].Offset, beingWritten)
	var writer sync.WaitGroup
	// Canceling this context ends the goroutine's wait for the semaphore or for new messages. It
	// does not interrupt a write, which uses the parent context.
	running, cancel := context.WithCancel(ctx)
	writer.Go(func() {
		for running.Err() == nil {
			if lags && h.smallTxns.markLagging() {
				h.gen.store.wakeTasks.Broadcast() // starts tailSmallTxnsWhileLagging
			}
			release, err := acquireEitherSemaphore(running, h.gen.store.smallTxnWriter, nil)
			if err != nil {
				return
			}
			if err := h.writeSmallTxnsAheadOfBacklog(ctx, partition); err != nil {
				h.gen.store.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
					"they are applied in order instead", "err", err)
			}
			release()
			select {
			case <-arrived:
			case <-running.Done():
			}
		}
	})
	return func() {
		cancel()
		h.smallTxns.close(ctx, partition)
		writer.Wait()
	}
}

func isBacklog(batch []kafkasync.Message) bool { return len(batch) >= backlogBatchSize }

// writeSmallTxnsAheadOfBacklog loads and writes the documents of small transactions from the end of
// the topic, before the lagging consumer reaches their messages. The caller holds the store's
// smallTxnWriter.
func (h *handler) writeSmallTxnsAheadOfBacklog(ctx context.Context, partition int32) error {
	ctx, abort := context.WithCancel(ctx)
	defer abort()
	write := &smallTxnWrite{abort: abort, done: make(chan struct{})}
	defer close(write.done)
	w := h.planWritesForMessages(h.smallTxns.take(partition, write))
	if len(w.docs) == 0 {
		return nil
	}
	visible, cancel := context.WithTimeout(ctx, smallTxnVisibleTimeout)
	defer cancel()
	if err := h.gen.loader.documents.AwaitVisible(visible, w.commits); err != nil {
		return err
	}
	return h.gen.writeHoldingSemaphore(ctx, w.docs)
}
