package demo

import (
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
)

// shown is how many messages of a transaction are kept for display.
const shown = 5

// messageLog records the Kafka messages that have arrived, grouped by the WAL or binlog position of
// their transaction. The demo compares them with the changed rows later, because a message may
// arrive before the demo has learned from the database which rows a statement changed. The consumer
// goroutine adds to the log, and the demo's steps read it.
type messageLog struct {
	parsePosition func(pos string) (uint64, error) // parses a message's position

	mu                       sync.Mutex
	arrivals                 map[uint64]*receivedTransaction // by commit position
	messages                 int                             // excludes backfills and delay messages
	delayMessages            int                             // delay messages of those messages
	newest                   map[string]*rowSeqs             // by payload
	rowsAwaitingDelayMessage int                             // rows whose newest message has no delay message yet
	existing                 backfillMessages

	killed   uint64    // the end position when the leader was killed; 0 before that
	failover time.Time // arrival of the first message that another node must have sent
}

// rowSeqs holds the sequence numbers of a row's newest immediate message and of its newest delay
// message (the second copy, sent later).
type rowSeqs struct{ instant, delayMessage int64 }

// backfillMessages records the backfill's messages, which announce the rows that the table already
// had.
type backfillMessages struct {
	rows  map[string]bool // by payload
	first []receivedMessage
	swept bool // the backfill's sweep has arrived
}

// receivedTransaction holds the messages of one transaction.
type receivedTransaction struct {
	times         map[string]int    // how often each payload has arrived
	first         []receivedMessage // the earliest few messages, for display
	delayMessages []receivedMessage // the earliest few delay messages, for display
	last          time.Duration     // from the commit until every row had a message
}

// receivedMessage is a message and its latency.
type receivedMessage struct {
	kafkasync.Message
	after time.Duration // since the commit
}

func newMessageLog(position func(pos string) (uint64, error)) *messageLog {
	return &messageLog{
		parsePosition: position,
		arrivals:      map[uint64]*receivedTransaction{},
		newest:        map[string]*rowSeqs{},
		existing:      backfillMessages{rows: map[string]bool{}},
	}
}

func (l *messageLog) add(m kafkasync.Message) error {
	after := time.Since(m.Committed)
	if m.Op == kafkasync.Refreshed {
		l.addBackfillMessage(receivedMessage{m, after})
		return nil
	}

	pos, err := l.parsePosition(m.Pos)
	if err != nil {
		return fmt.Errorf("reading message %s of topic %s: %w", m.Value, m.Topic, err)
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	a := l.arrivals[pos]
	if a == nil {
		a = &receivedTransaction{times: map[string]int{}}
		l.arrivals[pos] = a
	}

	l.trackDelayMessage(&m)
	if m.Delayed != 0 {
		l.delayMessages++
		if len(a.delayMessages) < shown {
			a.delayMessages = append(a.delayMessages, receivedMessage{m, after})
		}
		return nil
	}

	l.messages++
	a.times[string(m.Value)]++
	again := a.times[string(m.Value)] > 1
	if l.killed != 0 && l.failover.IsZero() && (again || pos >= l.killed) {
		l.failover = time.Now()
	}

	if again {
		return nil
	}
	a.last = after
	if len(a.first) < shown {
		a.first = append(a.first, receivedMessage{m, after})
	}
	return nil
}

// addBackfillMessage records a message of a backfill. It belongs to no transaction, so it does not
// count as a change.
func (l *messageLog) addBackfillMessage(m receivedMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()

	e := &l.existing
	if m.Sweep != 0 {
		e.swept = true // a sweep ends the backfill, and is never resent
		return
	}

	l.trackDelayMessage(&m.Message)
	if m.Delayed != 0 {
		return
	}

	e.rows[string(m.Value)] = true
	if len(e.first) < shown {
		e.first = append(e.first, m)
	}
}

// backfillProgress returns how many rows the backfill has sent, its first messages, and whether it
// has ended.
func (l *messageLog) backfillProgress() (rows int, first []receivedMessage, over bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.existing.rows), l.existing.first, l.existing.swept
}

// recordPositionBeforeKill records the end of the WAL or binlog just before the leader is killed,
// so that the demo can time the failover. Two kinds of message show that a new leader has taken
// over. One is a change after this position, which the old leader never saw. The other is a
// duplicate, which arises only when a new leader resumes from the last checkpoint.
func (l *messageLog) recordPositionBeforeKill(position uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.killed = position
}

// failoverTime returns when the first message from the new leader arrived, or the zero time.
func (l *messageLog) failoverTime() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failover
}

// trackDelayMessage updates l.rowsAwaitingDelayMessage for a received message. kafkasync
// sends a second copy of each message after a delay. A row is counted from the arrival of its
// newest message until the arrival of that message's second copy.
//
// It ignores messages without a delay, which include most backfill messages.
func (l *messageLog) trackDelayMessage(m *kafkasync.Message) {
	if m.Delay == 0 && m.Delayed == 0 {
		return
	}

	p := l.newest[string(m.Value)]
	if p == nil {
		p = &rowSeqs{}
		l.newest[string(m.Value)] = p
	}

	was := p.delayMessage < p.instant
	if m.Delayed != 0 {
		p.delayMessage = max(p.delayMessage, m.Seq)
	} else {
		p.instant = max(p.instant, m.Seq)
	}

	switch is := p.delayMessage < p.instant; {
	case is && !was:
		l.rowsAwaitingDelayMessage++
	case was && !is:
		l.rowsAwaitingDelayMessage--
	}
}

// delayCounts returns how many delay messages have arrived, and how many rows still
// wait for one.
func (l *messageLog) delayCounts() (arrived, rowsWaiting int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.delayMessages, l.rowsAwaitingDelayMessage
}

func (l *messageLog) messageCount() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.messages
}

// latestPosition returns the position of the newest commit for which a message has arrived.
func (l *messageLog) latestPosition() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	position := uint64(0)
	for pos := range l.arrivals {
		position = max(position, pos)
	}
	return position
}

// countArrivedRows returns how many different rows of a change have arrived.
func (l *messageLog) countArrivedRows(c *change) int {
	l.mu.Lock()
	defer l.mu.Unlock()

	rows := 0
	for _, a := range l.receivedTransactionsFor(c) {
		rows += len(a.times)
	}
	return rows
}

// receivedTransactionsFor returns the received messages of each transaction that committed between
// the positions c.from and c.to.
func (l *messageLog) receivedTransactionsFor(c *change) []*receivedTransaction {
	var found []*receivedTransaction
	for pos, a := range l.arrivals {
		if c.from <= pos && pos < c.to {
			found = append(found, a)
		}
	}
	return found
}

// deliveryTally compares the changed rows with the messages that arrived. Delay messages are
// not counted.
type deliveryTally struct {
	rows       int // the number of changed rows
	messages   int // the number of messages received
	repeated   int // how many of them were duplicates
	lost       int // the number of rows without a message
	unexpected int // the number of messages about rows that were not changed
}

func (l *messageLog) tallyDeliveries(changes ...*change) deliveryTally {
	l.mu.Lock()
	defer l.mu.Unlock()

	total := deliveryTally{messages: l.messages}
	counted := 0
	for _, c := range changes {
		total.rows += len(c.rows)

		times := map[string]int{}
		for _, a := range l.receivedTransactionsFor(c) {
			for row, n := range a.times {
				times[row] += n
			}
		}

		for row := range c.rows {
			n := times[row]
			counted += n
			if n == 0 {
				total.lost++
			} else {
				total.repeated += n - 1
			}
		}
	}

	total.unexpected = l.messages - counted
	return total
}

// samplesOf returns the first few instant and delay messages of a change, for display.
func (l *messageLog) samplesOf(c *change) (instant, delayed []receivedMessage) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, a := range l.receivedTransactionsFor(c) {
		instant = append(instant, a.first...)
		delayed = append(delayed, a.delayMessages...)
	}
	return instant, delayed
}

// timeToReceiveAllRows returns the time from the commit until every changed row's first message had
// arrived.
func (l *messageLog) timeToReceiveAllRows(c *change) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()

	longest := time.Duration(0)
	for _, a := range l.receivedTransactionsFor(c) {
		longest = max(longest, a.last)
	}
	return longest
}
