package delayer

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// partition is an assigned partition and its unacknowledged messages, in order.
type partition struct {
	position rdkafka.Position // everything before this offset is done
	id       string           // topic ID
	end      int64            // end offset, as of the last offset poll
	reader   group.PartitionReader
	// fetchedEnd is the end offset as of the last read that brought records. It shows a backlog
	// sooner than the offset poll does.
	fetchedEnd int64
	turnTick   int64 // the tick of each turn at which the partition is written

	chunks          []*messageChunk
	batched         int  // messages already batched, counted from the start of chunks[0]
	inFlight        bool // has messages in the batch being published
	outOfRange      bool // the next offset to read no longer exists
	stopped         bool // being revoked or restarted, so nothing more is batched
	topicMissing    bool // its topic did not exist at the last offset poll
	leaderless      bool // had no leader at the last offset poll, so it is not writable
	leaderlessPolls int  // consecutive offset polls that found it leaderless with messages in flight

	fetchErr   error     // why fetching fails; nil once it succeeds
	fetchErrAt time.Time // when fetchErr was last reported

	nextReadOffset int64 // offset after the last record taken
	newest         int64 // timestamp of the last record taken
	// resumeTimestamp is the timestamp to resume from if the broker loses the end of its log, for
	// example in an unclean leader election. All records with an older timestamp have been
	// processed.
	resumeTimestamp int64
	afterTruncate   bool // a table TRUNCATE was read after the last message to resend
}

const maxConsecutiveReads = 8

// bufferFetchedRecords moves the fetched records into the partition's free buffers (chunks), and
// returns the number of records.
func (p *partition) bufferFetchedRecords(m *groupMember, now clockReading) (int, error) {
	sum := 0
	var err error

	// Stop after a fixed number of reads, so that other partitions get their turn. The buffers
	// alone do not bound the loop, because records that need no resending are skipped and never
	// fill them.
	for turns := 0; turns < maxConsecutiveReads && m.hasRoom(p, now) && !p.outOfRange && !p.stopped; turns++ {
		c := m.buffers.get()
		c.reset(p.afterTruncate)

		n := 0
		var unreadable error
		err = p.reader.TakeFetchedRecords(&c.records, m.buffers.chunkRecords(), m.buffers.chunkBytes, func(r *group.Record) {
			n++
			if problem := m.decoder.decodeIntoChunk(c, p.position.Topic, p.position.Partition, r); problem != nil {
				unreadable = fmt.Errorf("offset %d: %w", r.Offset, problem)
			}
		})

		// Read the clock after the records, because a message is due at c.readAt plus the delay at
		// the latest. If the clock were read first and the process then paused, c.readAt could
		// predate the record, and the message would be resent too early.
		c.readAt = m.clock.readNodeAndBrokerTime().node
		if unreadable != nil {
			m.status.logUndecodableRecord(p.position.Topic, p.position.Partition, unreadable)
		}

		if n > 0 {
			sum += n
			p.nextReadOffset = c.next
			p.afterTruncate = c.afterTruncate
			if c.newest > 0 {
				p.newest = c.newest
			}
		}
		if end, reached := c.records.PartitionEndOffset(); reached {
			p.nextReadOffset = max(p.nextReadOffset, end)
		}

		if len(c.messages) > 0 {
			m.buffers.give(p, c)
		} else {
			m.buffers.recycle(c)
		}
		if err != nil || n == 0 {
			break
		}
	}

	p.advanceCommitOffset()
	return sum, err
}

// firstUnbatchedMessage returns the first message that has not been put into a batch, and its
// chunk, or nil if there is none.
func (p *partition) firstUnbatchedMessage() (*waitingMessage, *messageChunk) {
	return p.unbatchedMessage(0)
}

// unbatchedMessage is like firstUnbatchedMessage, but skips n messages.
func (p *partition) unbatchedMessage(n int) (*waitingMessage, *messageChunk) {
	at := p.batched + n
	for _, c := range p.chunks {
		if at < len(c.messages) {
			return &c.messages[at], c
		}
		at -= len(c.messages)
	}
	return nil, nil
}

func (p *partition) countUnbatchedMessages() int {
	sum := 0
	for _, c := range p.chunks {
		sum += len(c.messages)
	}
	return sum - p.batched
}

// advanceCommitOffset moves the offset to commit up to the first message that has not been resent
// yet. It does nothing while messages are in flight.
func (p *partition) advanceCommitOffset() {
	if p.inFlight {
		return
	}

	p.position.Offset = p.nextReadOffset
	p.resumeTimestamp = p.newest
	if h, _ := p.firstUnbatchedMessage(); h != nil {
		p.position.Offset = h.Offset
		p.resumeTimestamp = min(h.written, p.newest)
	}
}

// canPublishNow reports whether messages can be written to the partition. The buffered messages of
// a deleted topic are never written. Messages for a leaderless partition are held back, because
// they would block the whole batch.
func (p *partition) canPublishNow() bool { return !p.topicMissing && !p.leaderless && !p.stopped }

// stopResendingMessages stops adding the partition's messages to batches. It reports whether any of
// its messages are still in flight.
func (p *partition) stopResendingMessages() (hasMessagesInFlight bool) {
	p.stopped = true
	return p.inFlight
}

// releaseAckedChunks records that Kafka has acknowledged the partition's in-flight messages, and
// returns the chunks that can now be reused.
func (p *partition) releaseAckedChunks() (free []*messageChunk) {
	p.inFlight = false
	for len(p.chunks) > 0 && p.batched >= len(p.chunks[0].messages) {
		p.batched -= len(p.chunks[0].messages)
		free = append(free, p.chunks[0])
		p.chunks = p.chunks[1:]
	}
	p.advanceCommitOffset()
	return free
}

// nextDueTime returns when the next waiting message is due to be resent, and the milliseconds left
// until then (0 if it is already due). Messages that are already being published do not count. Both
// results are 0 if no message is waiting.
func (p *partition) nextDueTime(delay int64, now clockReading) (at, wait int64) {
	h, c := p.firstUnbatchedMessage()
	if h == nil {
		return 0, 0
	}
	return h.dueTime(c.readAt, delay, now).at, h.untilDue(c.readAt, delay, now)
}

// offsetToCommit returns the offset to commit, with its metadata. topicHasDelay is false if the
// topic is no longer configured with this delay. The next message counts as due only after
// allowance milliseconds, so that no node takes the wait for a turn for lateness.
func (p *partition) offsetToCommit(delay, allowance int64, now clockReading, topicHasDelay bool) rdkafka.Position {
	// Reading resumes from resumeTimestamp if the broker loses the end of its log. Cap that
	// timestamp at the current time, because resuming from a time in the future would skip records.
	n := commitMeta{
		id:              p.id,
		end:             max(p.end, p.nextReadOffset),
		resumeTimestamp: min(p.resumeTimestamp, now.node, now.broker),
		truncated:       p.outOfRange,
	}
	if at, _ := p.nextDueTime(delay, now); at != 0 {
		n.next = at + allowance
	}
	n.delayRemoved = !topicHasDelay && n.next == 0

	position := p.position
	position.Metadata = n.String()
	return position
}

// messageChunk holds the result of one read from a partition: the messages that must be resent, in
// order, and the offset at which the read ended. The messages are not copies: they point into the
// memory of messageChunk.records.
type messageChunk struct {
	records  rdkafka.Records
	messages []waitingMessage
	readAt   int64 // the node's time after the read, in Unix milliseconds
	next     int64 // offset after the last record
	newest   int64 // timestamp of the last record that has one; 0 if none has

	headers       []kafkasync.Header // backing array for the messages' Extra
	afterTruncate bool               // the next message follows a truncate
}

// reset empties the chunk. afterTruncate says whether the next message follows a table truncate.
func (c *messageChunk) reset(afterTruncate bool) {
	clear(c.messages) // let the messages' strings, such as Pos, be freed
	clear(c.headers)
	c.messages = c.messages[:0]
	c.headers = c.headers[:0]
	c.newest = 0
	c.afterTruncate = afterTruncate
}

// dueTimestamp is a message's due time in Unix milliseconds. The record's timestamp type determines
// which clock it refers to: see nowOnRecordClock.
type dueTimestamp struct {
	at              int64
	isLogAppendTime bool
}

// waitingMessage is a message that waits until its delay has passed.
type waitingMessage struct {
	kafkasync.Message

	written         int64 // record timestamp in Unix milliseconds, at most farFutureTimestamp
	isLogAppendTime bool  // the broker has set the timestamp (LogAppendTime)
	afterTruncate   bool  // follows a truncate; never merged with earlier messages
}

// farFutureTimestamp stands in for a missing record timestamp. Such a message becomes due when the
// delay has passed since it was read. The value is small enough that adding a delay cannot
// overflow.
const farFutureTimestamp = 1 << 60

// dueTime returns when a message is due. Normally that is the record's timestamp plus the delay. A
// skewed clock may have put the timestamp in the future, though. The record was certainly written
// before this node read it, so the message is also due once the delay has passed since readAt.
func (m *waitingMessage) dueTime(readAt, delay int64, now clockReading) dueTimestamp {
	clock := now.nowOnRecordClock(m.isLogAppendTime)
	at := m.written + delay

	// A broker timestamp is used as is, even while the broker clock is unknown.
	if at > clock && !m.isLogAppendTime {
		at = min(at, readAt+delay+clock-now.node)
	}
	return dueTimestamp{at, m.isLogAppendTime}
}

// untilDue returns the milliseconds until a message is due, or 0 if it is due now.
func (m *waitingMessage) untilDue(readAt, delay int64, now clockReading) int64 {
	byTimestamp := m.written + delay - now.nowOnRecordClock(m.isLogAppendTime)
	byReadTime := readAt + delay - now.node
	return max(0, min(byTimestamp, byReadTime))
}
