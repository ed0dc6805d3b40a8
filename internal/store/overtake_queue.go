package store

import (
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
	behindAt time.Time // when a partition last lagged
	recent   recentDocuments
	queues   map[int32]*smallTxnQueue
	tails    int // how often tailing has started
}

// Messages overtake in the order of their rank, and displace only those of the same rank.
const (
	rankEdit   = iota // of a transaction with at most fewMessages
	rankSmall         // of another small transaction, or of a lookup
	rankRepeat        // of a document that has changed lately
	ranks
)

// smallTxnQueue holds one partition's messages that are to be applied ahead of its backlog.
type smallTxnQueue struct {
	arrived chan struct{} // signaled when a message is queued

	// The fields below are guarded by smallTxnQueues.mu.
	byRank [ranks][]kafkasync.Message

	// These describe the newest transaction in the partition.
	pos       string // its WAL or binlog position; "" if its messages carry none
	committed time.Time
	seen      int       // how many of its messages were read
	seenAt    time.Time // when the last one was
	tail      int       // smallTxnQueues.tails at that time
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
	if !l.inNewestTxn(*m) {
		l.pos, l.committed, l.seen = m.Pos, m.Committed, 0
	}
	// Tailing may start in the middle of a bulk change, whose rest would then look small.
	if l.tail != e.tails && m.Offset > 0 {
		l.seen = maxSmall - fewMessages
	}
	if l.seen, l.seenAt, l.tail = l.seen+1, time.Now(), e.tails; l.seen == maxSmall+1 { // it is not small after all
		for rank, queue := range l.byRank {
			l.byRank[rank] = slices.DeleteFunc(queue, l.inNewestTxn)
		}
	}
	if l.seen > maxSmall {
		return
	}
	if l.seen == fewMessages+1 {
		l.demoteNewestTxn()
	}
	edit, rank := *m, rankEdit
	edit.Value, edit.Sweep = nil, 0 // a sweep must not be applied out of order
	if e.recent.add(string(m.Key)) > 0 {
		rank = rankRepeat
	} else if l.seen > fewMessages {
		rank = rankSmall
	}
	l.push(rank, &edit)
	select {
	case l.arrived <- struct{}{}:
	default:
	}
}

// push queues a message. A full queue drops its oldest.
func (l *smallTxnQueue) push(rank int, m *kafkasync.Message) {
	queue := l.byRank[rank]
	l.byRank[rank] = append(queue[max(0, len(queue)+1-maxCombined):], *m)
}

func (l *smallTxnQueue) demoteNewestTxn() {
	edits := l.byRank[rankEdit]
	for n := len(edits) - 1; n >= 0 && l.inNewestTxn(edits[n]); n-- {
		l.push(rankSmall, &edits[n])
		l.byRank[rankEdit] = edits[:n]
	}
}

func (e *smallTxnQueues) startTail() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tails++
}

func (l *smallTxnQueue) inNewestTxn(m kafkasync.Message) bool {
	return m.Pos == l.pos && m.Committed.Equal(l.committed)
}

// isComplete returns false if m may belong to the start of a bulk change that is still arriving.
func (l *smallTxnQueue) isComplete(m *kafkasync.Message) bool {
	return l.seen <= fewMessages || !l.inNewestTxn(*m) || time.Since(l.seenAt) >= txnGap
}

// has reports whether take would return a message. arrived is signaled when another is queued.
func (e *smallTxnQueues) has(partition int32, ready func(*kafkasync.Message) bool) (found bool, arrived <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.queueFor(partition)
	for _, queue := range l.byRank {
		for i := range queue {
			found = found || l.isComplete(&queue[i]) && ready(&queue[i])
		}
	}
	return found, l.arrived
}

// take removes and returns the newest ready messages of a partition, for one write. It takes few
// repeats, because the next edit waits for that write.
func (e *smallTxnQueues) take(partition int32, ready func(*kafkasync.Message) bool) (taken []kafkasync.Message) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l := e.queueFor(partition)
	takeFrom := func(queue []kafkasync.Message, limit int) []kafkasync.Message {
		for i := len(queue) - 1; i >= 0 && len(taken) < limit; i-- {
			if l.isComplete(&queue[i]) && ready(&queue[i]) {
				taken = append(taken, queue[i])
				queue = slices.Delete(queue, i, i+1)
			}
		}
		return queue
	}
	for rank, limit := range [ranks]int{rankEdit: maxSmall, rankSmall: maxSmall, rankRepeat: fewMessages} {
		l.byRank[rank] = takeFrom(l.byRank[rank], limit)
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
