package delayer

import (
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// partition is an assigned partition, with the messages that were taken from it and are not acknowledged yet, in order. It holds at
// most two chunks, so that one can be published while the next one waits.
type partition struct {
	place rdkafka.Place // with the offset before which nothing is left to do
	id    string        // the topic's
	end   int64         // the partition's end, as of the last offset poll
	feed  group.Feed

	chunks       []*chunk
	batched      int  // how many messages, counted from the start of chunks[0], have been put into a batch
	inFlight     bool // some of its messages are in the batch that is being published
	outOfRange   bool // the record after the last one taken is not there any more
	stopped      bool // it is about to be given back: nothing more of it is put into a batch
	topicMissing bool // its topic did not exist at the last offset poll
	leaderless   bool // it had no leader at the last offset poll, so nothing can be written to it
	undelivered  int  // how many offset polls in a row have found it without a leader while messages for it were in flight

	fetchErr   error     // why Kafka gives no records of it; nil once it does
	fetchErrAt time.Time // when the error last came

	taken         int64 // offset after the last record taken
	newest        int64 // timestamp of the last record taken
	safe          int64 // if the log is cut back, it must be read again from this timestamp on: older records lie before place
	afterTruncate bool  // the last message taken is followed by a truncate
}

const (
	chunksHeld  = 2
	takesInARow = 8
)

// fill takes the records that have arrived into free chunks, and returns how many they were.
func (p *partition) fill(m *member) (int, error) {
	sum := 0
	var err error
	// Records without the delay are skipped and fill no chunk. takesInARow ends the loop then, for the other partitions' turn.
	for turns := 0; len(p.chunks) < chunksHeld && turns < takesInARow && !p.outOfRange && !p.stopped; turns++ {
		c := m.newChunk()
		c.reset(p.afterTruncate)
		n := 0
		var unreadable error
		err = p.feed.Take(&c.records, m.maxRecords, m.share, func(r *group.Record) {
			n++
			if problem := m.decoder.add(c, p.place.Topic, p.place.Partition, r); problem != nil {
				unreadable = fmt.Errorf("offset %d: %w", r.Offset, problem)
			}
		})
		// The clock must be read after Take. If it were read before, and the process were frozen in between, Take would return
		// records that were written after c.seen, and they would be re-sent too early.
		c.seen = m.clock.read().node
		if unreadable != nil {
			m.status.reportUnreadable(p.place.Topic, p.place.Partition, unreadable)
		}
		if n > 0 {
			sum += n
			p.taken, p.afterTruncate = c.next, c.afterTruncate
			if c.newest > 0 {
				p.newest = c.newest
			}
		}
		if end, reached := c.records.End(); reached {
			p.taken = max(p.taken, end)
		}
		if len(c.held) > 0 {
			p.chunks = append(p.chunks, c)
		} else {
			m.release(c)
		}
		if err != nil || n == 0 {
			break
		}
	}
	p.advance()
	return sum, err
}

// head returns the first message that has not been put into a batch, and its chunk, or nil if there is none.
func (p *partition) head() (*held, *chunk) {
	at := p.batched
	for _, c := range p.chunks {
		if at < len(c.held) {
			return &c.held[at], c
		}
		at -= len(c.held)
	}
	return nil, nil
}

// advance moves place to the first message that is not done. While messages are in flight it does nothing.
func (p *partition) advance() {
	if p.inFlight {
		return
	}
	p.place.Offset, p.safe = p.taken, p.newest
	if h, _ := p.head(); h != nil {
		p.place.Offset, p.safe = h.Offset, min(h.written, p.newest)
	}
}

// writable reports whether messages can be written to the partition. A topic that does not exist takes none: those held are lost with it.
// Those for a partition without a leader wait: in a batch, they would hold up the messages of all other partitions.
func (p *partition) writable() bool { return !p.topicMissing && !p.leaderless && !p.stopped }

// stop keeps further messages out of batches, and reports whether some are in flight.
func (p *partition) stop() (busy bool) {
	p.stopped = true
	return p.inFlight
}

// acked records that the partition's messages in flight are acknowledged, and returns the chunks that are free now.
func (p *partition) acked() (free []*chunk) {
	p.inFlight = false
	for len(p.chunks) > 0 && p.batched >= len(p.chunks[0].held) {
		p.batched -= len(p.chunks[0].held)
		free = append(free, p.chunks[0])
		p.chunks = p.chunks[1:]
	}
	p.advance()
	return free
}

// next returns when the head is due, or 0 if there is none, and how many milliseconds that is from now, or 0 if it is due.
func (p *partition) next(delay int64, now reading) (at, wait int64) {
	h, c := p.head()
	if h == nil {
		return 0, 0
	}
	due, ok := h.due(c.seen, delay, now)
	if ok {
		return due.at, 0
	}
	return due.at, max(1, min(h.written+delay-now.timeFor(h.appended), c.seen+delay-now.node))
}

// committable returns the place to commit, with its note. used is false if the topic has this delay no more.
func (p *partition) committable(delay int64, now reading, used bool) rdkafka.Place {
	// A timestamp in the future must not become note.at: records that are written until then would be left out.
	n := note{id: p.id, end: max(p.end, p.taken), at: min(p.safe, now.node, now.broker), cut: p.outOfRange}
	n.next, _ = p.next(delay, now)
	n.released = !used && n.next == 0
	place := p.place
	place.Metadata = n.String()
	return place
}

// chunk holds the messages with the delay from one Take, in order, and the offset at which it ended. The messages refer to the
// memory of records.
type chunk struct {
	records rdkafka.Records
	held    []held
	seen    int64 // the node's time after Take, in milliseconds since 1970
	next    int64 // offset after the last record
	newest  int64 // timestamp of the last record that has one; 0 if none has

	headers       []kafkasync.Header // the memory of all messages' Extra
	afterTruncate bool               // the next message follows a truncate
}

// reset empties the chunk. afterTruncate says whether the next message follows a truncate.
func (c *chunk) reset(afterTruncate bool) {
	clear(c.held) // the array would keep their strings alive, such as Pos
	clear(c.headers)
	c.held, c.headers = c.held[:0], c.headers[:0]
	c.newest, c.afterTruncate = 0, afterTruncate
}

// due is when a message is due, in milliseconds since 1970 by the clock that counts for it.
type due struct {
	at       int64
	appended bool
}

// held is a message that waits until its delay has passed.
type held struct {
	kafkasync.Message

	written       int64 // the record's timestamp in milliseconds since 1970, at most never
	appended      bool  // the broker has set the timestamp (LogAppendTime)
	afterTruncate bool  // a truncate lies between it and the message before: the two must not collapse
}

// never stands for the timestamp of a record that has none. Its message is due when the delay has passed since it was seen. A delay
// can be added to never without an overflow.
const never = 1 << 60

// due returns when a message is due, by the clock that counts for it, and whether it is due now. A timestamp in the future, from a
// wrong clock, does not delay the message: it was written before it was seen, so it is due at the latest when the delay has passed
// since then.
func (h *held) due(seen, delay int64, now reading) (due, bool) {
	clock := now.timeFor(h.appended)
	at := h.written + delay
	if clock >= at {
		return due{at, h.appended}, true
	}
	isDue := now.node >= seen+delay
	if !h.appended { // a timestamp of the broker counts as it is, even while the brokers' clock is not known
		at = min(at, seen+delay+clock-now.node)
	}
	return due{at, h.appended}, isDue
}
