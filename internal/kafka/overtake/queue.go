package overtake

import (
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Queues holds each partition's newest small transactions while the consumer lags, so that
// they can be handled ahead of the backlog. Dropping a queued message is safe, because the consumer
// group still handles every message in offset order. The zero value is ready for one topic.
type Queues struct {
	mu       sync.Mutex
	behindAt time.Time // when a partition last lagged
	recent   Recent
	queues   map[int32]*queue
	tails    int // how often tailing has started
}

// Messages overtake in the order of their rank, and displace only those of the same rank.
const (
	rankEdit   = iota // of a transaction with at most Few
	rankSmall         // of another small transaction, or of a lookup
	rankRepeat        // of a row that has changed lately
	ranks
)

// queue holds one partition's messages that are to be applied ahead of its backlog.
type queue struct {
	arrived chan struct{} // signaled when a message is queued

	// The fields below are guarded by Queues.mu.
	byRank  [ranks][]kafkasync.Message
	batchAt int64 // the offset of the last Batch; -1 if there was none

	// These describe the newest transaction in the partition.
	pos       string // its WAL or binlog position; "" if its messages carry none
	committed time.Time
	seen      int       // how many of its messages were read
	seenAt    time.Time // when the last one was
	tail      int       // Queues.tails at that time
}

// queueFor returns the queue of a partition. The caller holds q.mu.
func (q *Queues) queueFor(partition int32) *queue {
	if q.queues == nil {
		q.queues = map[int32]*queue{}
	}
	if q.queues[partition] == nil {
		q.queues[partition] = &queue{arrived: make(chan struct{}, 1), batchAt: -1}
	}
	return q.queues[partition]
}

// Add queues a message from the end of the topic, unless its transaction is large.
func (q *Queues) Add(m *kafkasync.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()

	l := q.queueFor(m.Partition)
	if !l.inNewestTxn(*m) {
		l.pos = m.Pos
		l.committed = m.Committed
		l.seen = 0
	}
	// Tailing may start in the middle of a bulk change, whose rest would then look small.
	if l.tail != q.tails && m.Offset > 0 {
		l.seen = pace.Small - Few
	}

	l.seen++
	l.seenAt = time.Now()
	l.tail = q.tails
	if l.seen == pace.Small+1 { // it is not small after all
		for rank, messages := range l.byRank {
			l.byRank[rank] = slices.DeleteFunc(messages, l.inNewestTxn)
		}
	}
	if l.seen > pace.Small {
		return
	}
	if l.seen == Few+1 {
		l.demoteNewestTxn()
	}

	edit := *m
	rank := rankEdit
	edit.Sweep = 0 // a sweep must not be applied out of order
	if q.recent.Add(string(m.Key)) > 0 {
		rank = rankRepeat
	} else if l.seen > Few {
		rank = rankSmall
	}

	l.push(rank, &edit)
	wait.Notify(l.arrived)
}

// push queues a message. A full queue drops its oldest.
func (q *queue) push(rank int, m *kafkasync.Message) {
	messages := q.byRank[rank]
	q.byRank[rank] = append(messages[max(0, len(messages)+1-pace.Combined):], *m)
}

func (q *queue) demoteNewestTxn() {
	edits := q.byRank[rankEdit]
	for n := len(edits) - 1; n >= 0 && q.inNewestTxn(edits[n]); n-- {
		q.push(rankSmall, &edits[n])
		q.byRank[rankEdit] = edits[:n]
	}
}

func (q *Queues) startTail() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.tails++
}

func (q *queue) inNewestTxn(m kafkasync.Message) bool {
	return m.Pos == q.pos && m.Committed.Equal(q.committed)
}

// isComplete returns false if m may belong to the start of a bulk change that is still arriving.
func (q *queue) isComplete(m *kafkasync.Message) bool {
	return q.seen <= Few || !q.inNewestTxn(*m) || time.Since(q.seenAt) >= txnGap
}

// has reports whether take would return a message. arrived is signaled when another is queued.
func (q *Queues) has(partition int32, ready func(*kafkasync.Message) bool) (found bool, arrived <-chan struct{}) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := q.queueFor(partition)
	for _, messages := range l.byRank {
		for i := range messages {
			found = found || l.isComplete(&messages[i]) && ready(&messages[i])
		}
	}
	return found, l.arrived
}

// take removes and returns the newest ready messages of a partition, for one call. It takes few
// repeats, because the next edit waits for that call.
func (q *Queues) take(partition int32, ready func(*kafkasync.Message) bool) (taken []kafkasync.Message) {
	q.mu.Lock()
	defer q.mu.Unlock()

	l := q.queueFor(partition)
	takeFrom := func(messages []kafkasync.Message, limit int) []kafkasync.Message {
		for i := len(messages) - 1; i >= 0 && len(taken) < limit; i-- {
			if l.isComplete(&messages[i]) && ready(&messages[i]) {
				taken = append(taken, messages[i])
				messages = slices.Delete(messages, i, i+1)
			}
		}
		return messages
	}

	for rank, limit := range [ranks]int{rankEdit: pace.Small, rankSmall: pace.Small, rankRepeat: Few} {
		l.byRank[rank] = takeFrom(l.byRank[rank], limit)
	}
	return taken
}

// MarkLagging records that a partition is lagging now. It returns true if no partition has
// lagged recently, in which case the caller must call Follow.
func (q *Queues) MarkLagging() (isNewBacklog bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	isNewBacklog = time.Since(q.behindAt) >= TailDuration
	q.behindAt = time.Now()
	return isNewBacklog
}

// IsLagging reports whether a partition has lagged within TailDuration.
func (q *Queues) IsLagging() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return time.Since(q.behindAt) < TailDuration
}
