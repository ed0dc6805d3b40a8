package store

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// backlogBatch is the minimum batch size at which a partition counts as behind.
	backlogBatch = 500
	// An edit is a change that is written ahead of a backlog: one of the first editMessages
	// messages of a transaction in a partition. Each partition queues at most maxEdits edits.
	editMessages, maxEdits = 10, 100
	// readAheadFor is how long the end of the topic is read after the last large batch.
	readAheadFor = 10 * time.Second
	// editVisibleTimeout is how long changes that skip the backlog (edits) wait for their commits
	// to become visible. After that, they are left to the consumer group.
	editVisibleTimeout = time.Second
)

// priorityChanges holds the newest small transactions (edits) of each partition while the consumer
// lags, so that they can be written ahead of the backlog. They may be dropped at any time, because
// the consumer group handles every message again in order.
type priorityChanges struct {
	mu       sync.Mutex
	behindAt time.Time // when a partition last had a large batch
	queues   map[int32]*priorityChangeQueue
}

// priorityChangeQueue holds one partition's changes that are to be written ahead of its backlog.
type priorityChangeQueue struct {
	arrived chan struct{} // signaled when an edit is added to waiting

	// Guarded by edits.mu.
	waiting   []kafkasync.Message
	pos       string // with committed, identifies the last transaction; "" for lookup rows
	committed time.Time
	seen      int // messages of that transaction
}

// queueFor returns the queue of a partition. The caller holds e.mu.
func (e *priorityChanges) queueFor(partition int32) *priorityChangeQueue {
	if e.queues == nil {
		e.queues = map[int32]*priorityChangeQueue{}
	}
	if e.queues[partition] == nil {
		e.queues[partition] = &priorityChangeQueue{arrived: make(chan struct{}, 1)}
	}
	return e.queues[partition]
}

func (e *priorityChanges) add(m *kafkasync.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.queueFor(m.Partition)
	if m.Pos != l.pos || !m.Committed.Equal(l.committed) {
		l.pos, l.committed, l.seen = m.Pos, m.Committed, 0
	}
	if l.seen++; l.seen > editMessages {
		return
	}
	edit := *m
	edit.Value, edit.Sweep = nil, 0 // a sweep must not be applied out of order
	l.waiting = append(l.waiting[max(0, len(l.waiting)+1-maxEdits):], edit)
	select {
	case l.arrived <- struct{}{}:
	default:
	}
}

// takeQueuedMessages empties a partition's queue, and returns the changes at or after offset from.
// Changes to busy documents, which are being written, stay queued for a later call.
func (e *priorityChanges) takeQueuedMessages(partition int32, from int64, busy []Document) (taken []kafkasync.Message, arrived <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.queueFor(partition)
	all := l.waiting
	l.waiting = nil
	for i := range all {
		switch m := &all[i]; {
		case m.Offset < from:
		case slices.ContainsFunc(busy, func(d Document) bool { return d.ID == string(m.Key) }):
			l.waiting = append(l.waiting, *m)
		default:
			taken = append(taken, *m)
		}
	}
	return taken, l.arrived
}

// recordPartitionBacklog records that a partition is behind, and reports whether reading ahead must
// start.
func (e *priorityChanges) recordPartitionBacklog() (first bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	first, e.behindAt = time.Since(e.behindAt) >= readAheadFor, time.Now()
	return first
}

func (e *priorityChanges) hasRecentBacklog() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Since(e.behindAt) < readAheadFor
}

// tailTopicDuringBacklog reads the newest messages while the consumer lags, so that small
// transactions can be written ahead of the backlog.
func (f *generation) tailTopicDuringBacklog(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	if !f.edits.hasRecentBacklog() {
		return nil
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for wait.For(ctx, time.Second) && f.edits.hasRecentBacklog() {
		}
		cancel()
	})
	err := f.store.tailTopic(ctx, f.def.Topic, func(m kafkasync.Message) error {
		isChange := m.Op == kafkasync.Created || m.Op == kafkasync.Updated || m.Op == kafkasync.Deleted
		if isChange && m.Delayed == 0 && m.Table == f.def.Table && (m.For == "" || m.For == f.group.Name) {
			f.edits.add(&m)
		}
		return nil
	})
	if ctx.Err() == nil { // not fatal: the consumer reports Kafka errors
		f.store.cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, readAheadFor)
	}
	return nil
}

// isReadByApplications reports whether applications read the generation's documents.
func (f *generation) isReadByApplications() bool {
	served := f.store.answer.Load().Record.Served
	return f.def.InPlace || served != nil && served.Name == f.name
}

// writeSmallChangesFirst writes the newest small transactions of a batch's partition ahead of the
// backlog, except for the documents in busy, until stop is called. The partition's worker calls
// this, and stop waits for the last write, so each ID still has one writer at a time. A second
// writer could load a row, stall, and write the row back after the worker has applied a truncate.
func (f *generation) writeSmallChangesFirst(ctx context.Context, batch []kafkasync.Message, busy []Document) (stop func()) {
	// The last batch of a backlog may be smaller than backlogBatch, and still queues behind the
	// batches of all other partitions.
	behind := isBacklog(batch) || len(batch) > editMessages && f.edits.hasRecentBacklog()
	if !behind || !f.isReadByApplications() {
		return func() {}
	}
	var writer sync.WaitGroup
	// cancel interrupts only the waits; a write in progress completes.
	running, cancel := context.WithCancel(ctx)
	writer.Go(func() {
		for running.Err() == nil {
			if isBacklog(batch) && f.edits.recordPartitionBacklog() {
				f.store.wakeTasks.Broadcast() // starts tailTopicDuringBacklog
			}
			release, err := acquireEitherSemaphore(running, f.store.editWriter, nil)
			if err != nil {
				return
			}
			taken, arrived := f.edits.takeQueuedMessages(batch[0].Partition, batch[0].Offset, busy)
			if err := f.writePriorityChanges(ctx, taken); err != nil {
				f.store.cfg.Logger.DebugContext(ctx, "small transactions could not be applied ahead of the backlog; "+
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
		writer.Wait()
	}
}

func isBacklog(batch []kafkasync.Message) bool { return len(batch) >= backlogBatch }

// writePriorityChanges writes the documents of changes that skip the backlog. The caller holds a
// slot of the writer semaphore.
func (f *generation) writePriorityChanges(ctx context.Context, taken []kafkasync.Message) error {
	w := f.planBatch(taken)
	if len(w.docs) == 0 {
		return nil
	}
	visible, cancel := context.WithTimeout(ctx, editVisibleTimeout)
	defer cancel()
	if err := f.documents.AwaitVisible(visible, w.commits); err != nil {
		return err
	}
	return f.writeHoldingSemaphore(ctx, w.docs)
}
