package store

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
)

const (
	// backlogBatch is the batch size from which a partition counts as behind.
	backlogBatch = 500
	// editMessages is how many messages of one transaction in one partition count as an edit, and maxEdits how many wait in a partition.
	editMessages, maxEdits = 10, 100
	// collectFor is how long the end of the topic is read after the last large batch.
	collectFor = 10 * time.Second
	// editAwait is how long edits wait for their commits to be visible. After that, they are left to the consumer group.
	editAwait = time.Second
)

// overtakeAlways, if set, makes a batch of any size count as a backlog. The end-to-end tests set it with -ldflags -X, so that their
// faults meet overtaking without a bulk change. Users have no way to set it.
var overtakeAlways string //nolint:gochecknoglobals // the linker can set nothing else

// edits holds the newest small changes from the end of each partition while a fill is behind. They may be dropped at any time, because the
// consumer group handles every message again in order.
type edits struct {
	mu       sync.Mutex
	behindAt time.Time // when a partition last had a large batch
	lanes    map[int32]*lane
}

// lane holds the edits of one partition.
type lane struct {
	arrived chan struct{} // has an element if waiting may have grown

	// Guarded by edits.mu.
	waiting   []kafkasync.Message
	pos       string // with committed, the transaction of the last message; the rows of a lookup have no pos
	committed time.Time
	seen      int // messages of that transaction
}

// lane returns the lane of a partition. The caller holds e.mu.
func (e *edits) lane(partition int32) *lane {
	if e.lanes == nil {
		e.lanes = map[int32]*lane{}
	}
	if e.lanes[partition] == nil {
		e.lanes[partition] = &lane{arrived: make(chan struct{}, 1)}
	}
	return e.lanes[partition]
}

func (e *edits) add(m *kafkasync.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.lane(m.Partition)
	if m.Pos != l.pos || !m.Committed.Equal(l.committed) {
		l.pos, l.committed, l.seen = m.Pos, m.Committed, 0
	}
	if l.seen++; l.seen > editMessages {
		return
	}
	edit := *m
	edit.Value, edit.Sweep = nil, 0 // a sweep counts only in order
	l.waiting = append(l.waiting[max(0, len(l.waiting)+1-maxEdits):], edit)
	select {
	case l.arrived <- struct{}{}:
	default:
	}
}

// take removes the edits of a partition, and returns those from an offset on. The edits of busy documents stay for a later call.
func (e *edits) take(partition int32, from int64, busy []Document) (taken []kafkasync.Message, arrived <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.lane(partition)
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

// want notes that a partition is behind, and reports whether the edits were not wanted before.
func (e *edits) want() (news bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	news, e.behindAt = time.Since(e.behindAt) >= collectFor, time.Now()
	return news
}

func (e *edits) wanted() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Since(e.behindAt) < collectFor
}

// readAhead reads the end of the topic while the fill is behind.
func (f *fill) readAhead(ctx context.Context, _ *record.Answer, _ *record.Fill) error {
	if !f.edits.wanted() {
		return nil
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watcher.Go(func() {
		for wait.For(ctx, time.Second) && f.edits.wanted() {
		}
		cancel()
	})
	err := f.store.tail(ctx, f.def.Topic, func(m kafkasync.Message) error {
		isChange := m.Op == kafkasync.Created || m.Op == kafkasync.Updated || m.Op == kafkasync.Deleted
		if isChange && m.Delayed == 0 && m.Table == f.def.Table && (m.For == "" || m.For == f.group.Name) {
			f.edits.add(&m)
		}
		return nil
	})
	if ctx.Err() == nil { // the store is only slower, and its consumer reports any trouble with Kafka
		f.store.cfg.Logger.WarnContext(ctx, "the store temporarily cannot prioritize small transactions over its backlog; "+
			"those transactions will wait behind the backlog",
			"err", err)
		wait.For(ctx, collectFor)
	}
	return nil
}

// searched reports whether applications read the fill's documents.
func (f *fill) searched() bool {
	served := f.store.answer.Load().Record.Served
	return f.def.InPlace || served != nil && served.Name == f.name
}

// overtake writes the edits of a batch's partition until stop is called, except those of busy documents. The partition's worker calls
// overtake, and stop returns when the last write has ended. So each ID still has one writer at a time: a second writer could load a
// row, stall, and write the row back after the worker has applied a truncate.
func (f *fill) overtake(ctx context.Context, batch []kafkasync.Message, busy []Document) (stop func()) {
	// The last batch of a backlog may be smaller than backlogBatch, and still queues behind the batches of all other partitions.
	behind := isBacklog(batch) || len(batch) > editMessages && f.edits.wanted()
	if !behind || !f.searched() {
		return func() {}
	}
	var writer sync.WaitGroup
	running, cancel := context.WithCancel(ctx) // cancel ends the waits; a write that has begun completes
	writer.Go(func() {
		for running.Err() == nil {
			if isBacklog(batch) && f.edits.want() {
				f.store.step.Broadcast() // starts readAhead
			}
			release, err := acquire(running, f.store.editWriter, nil)
			if err != nil {
				return
			}
			taken, arrived := f.edits.take(batch[0].Partition, batch[0].Offset, busy)
			if err := f.writeEdits(ctx, taken); err != nil {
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

func isBacklog(batch []kafkasync.Message) bool {
	return len(batch) >= backlogBatch || len(batch) > 0 && overtakeAlways != ""
}

// writeEdits writes the documents of edits. The caller holds a token.
func (f *fill) writeEdits(ctx context.Context, taken []kafkasync.Message) error {
	w := f.workOf(taken)
	if len(w.docs) == 0 {
		return nil
	}
	visible, cancel := context.WithTimeout(ctx, editAwait)
	defer cancel()
	if err := f.documents.Await(visible, w.commits); err != nil {
		return err
	}
	return f.writeInTurn(ctx, w.docs)
}
