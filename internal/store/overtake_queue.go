package store

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
)

// smallTxnQueues holds each partition's newest small transactions while the consumer lags, so that
// they can be written ahead of the backlog. Dropping a queued message is safe, because the consumer
// group still handles every message in offset order.
type smallTxnQueues struct {
	mu       sync.Mutex
	behindAt time.Time // when a partition last had a large batch
	queues   map[int32]*smallTxnQueue
}

// smallTxnQueue holds one partition's messages that are to be applied ahead of its backlog.
type smallTxnQueue struct {
	arrived chan struct{} // signaled when a message is queued

	// The fields below are guarded by smallTxnQueues.mu.
	waiting []kafkasync.Message

	// These describe the newest transaction in the partition.
	pos       string // its WAL or binlog position; "" if its messages carry none
	committed time.Time
	seen      int // how many of its messages were read

	// Messages are taken only between smallTxnQueues.open and close.
	isOpen       bool
	minOffset    int64
	beingWritten []Document
	write        *smallTxnWrite // the last one that has taken messages; may be nil
}

// smallTxnWrite is one write of queued messages.
type smallTxnWrite struct {
	abort func()
	done  chan struct{}
}

// queueFor returns the queue of a partition. The caller holds e.mu.
func (e *smallTxnQueues) queueFor(partition int32) *smallTxnQueue {
	if e.queues == nil {
		e.queues = map[int32]*smallTxnQueue{}
	}
	if e.queues[partition] == nil {
		e.queues[partition] = &smallTxnQueue{arrived: make(chan struct{}, 1)}
	}
	return e.queues[partition]
}

func (e *smallTxnQueues) add(m *kafkasync.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.queueFor(m.Partition)
	inNewestTxn := func(m kafkasync.Message) bool { return m.Pos == l.pos && m.Committed.Equal(l.committed) }
	if !inNewestTxn(*m) {
		l.pos, l.committed, l.seen = m.Pos, m.Committed, 0
	}
	if l.seen++; l.seen == smallTxnMessages+1 { // it is not small after all
		l.waiting = slices.DeleteFunc(l.waiting, inNewestTxn)
	}
	if l.seen > smallTxnMessages {
		return
	}
	edit := *m
	edit.Value, edit.Sweep = nil, 0 // a sweep must not be applied out of order
	l.waiting = append(l.waiting[max(0, len(l.waiting)+1-maxQueuedSmallTxnMessages):], edit)
	select {
	case l.arrived <- struct{}{}:
	default:
	}
}

// open lets a partition's messages from minOffset on be taken, except those for the documents in
// beingWritten. The returned channel is signaled when another message is queued.
func (e *smallTxnQueues) open(partition int32, minOffset int64, beingWritten []Document) (arrived <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.queueFor(partition)
	l.isOpen, l.minOffset, l.beingWritten = true, minOffset, beingWritten
	return l.arrived
}

// close undoes open, and waits until the taken messages are written. If ctx ends, as when the
// partition is revoked, it aborts that write.
func (e *smallTxnQueues) close(ctx context.Context, partition int32) {
	e.mu.Lock()
	l := e.queueFor(partition)
	write := l.write
	l.isOpen, l.beingWritten, l.write = false, nil, nil
	e.mu.Unlock()
	if write != nil {
		defer context.AfterFunc(ctx, write.abort)()
		<-write.done
	}
}

// take removes and returns the messages for one write: those of a partition, and those of other
// partitions that fit. A renamed seller has a few documents in each partition, and an overloaded
// target takes as long for each small request as for one that has them all.
//
// The previous write must have ended.
func (e *smallTxnQueues) take(partition int32, write *smallTxnWrite) []kafkasync.Message {
	e.mu.Lock()
	defer e.mu.Unlock()
	taken := e.queueFor(partition).appendTaken(nil, write)
	for _, l := range e.queues {
		if len(taken)+len(l.waiting) <= maxQueuedSmallTxnMessages {
			taken = l.appendTaken(taken, write)
		}
	}
	return taken
}

func (l *smallTxnQueue) appendTaken(taken []kafkasync.Message, write *smallTxnWrite) []kafkasync.Message {
	if !l.isOpen {
		return taken
	}
	all := l.waiting
	l.waiting = nil
	for i := range all {
		switch m := &all[i]; {
		case m.Offset < l.minOffset:
		case slices.ContainsFunc(l.beingWritten, func(d Document) bool { return d.ID == string(m.Key) }):
			l.waiting = append(l.waiting, *m)
		default:
			taken, l.write = append(taken, *m), write
		}
	}
	return taken
}

// markLagging records that a partition is lagging now. It returns true if no partition has
// lagged recently, in which case the caller must start tailSmallTxnsWhileLagging.
func (e *smallTxnQueues) markLagging() (isNewBacklog bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	isNewBacklog, e.behindAt = time.Since(e.behindAt) >= tailDuration, time.Now()
	return isNewBacklog
}

func (e *smallTxnQueues) hasLaggedRecently() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return time.Since(e.behindAt) < tailDuration
}
