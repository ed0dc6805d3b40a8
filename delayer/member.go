package delayer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/sink"
)

const (
	// pollEvery is how often the member looks for new records; no delay is shorter than a second.
	pollEvery = 50 * time.Millisecond
	// idlePollEvery replaces pollEvery once no record has arrived for idleAfter.
	idlePollEvery, idleAfter = 500 * time.Millisecond, 2 * time.Second
	// revokeGrace is how long a partition that is taken away waits for the acknowledgement of the batch in flight.
	revokeGrace = 5 * time.Second

	heldBytes    = 16 << 20 // for the chunks of all partitions together
	leastShare   = 4 << 10
	maxShare     = 256 << 10
	sizeOfRecord = 160 // about; determines how many records a chunk may have
)

// membership is the connection with a group.
type membership = group.Client

// member is one membership of a group. One goroutine owns it: it polls, takes
// records, gathers the messages that are due, and commits. The publisher publishes the batch in another goroutine.
type member struct {
	cfg     Config
	delay   int64 // milliseconds
	clock   *Clock
	log     *slog.Logger
	status  *Status
	group   membership
	files   rdkafka.Files // as the clients have read them
	decoder *decoder

	*group.Assignment[*partition]

	pairs      map[string]*kafkasync.Pair    // by topic
	order      []*partition                  // those of Assignment, in the order in which send asks them
	outOfRange map[rdkafka.PartitionKey]bool // see Delayer
	found      <-chan offsetPoll             // the results of the poller

	tookAt time.Time // when a record was last taken, or a partition opened

	share, maxRecords int      // the largest size of a chunk in bytes, and in records
	free              []*chunk // for newChunk

	batches  chan<- *batch
	acked    <-chan *batch
	batch    *batch
	inFlight bool // the publisher has the batch
	probed   bool // a message with a timestamp of the broker was acknowledged, so the brokers' clock is known

	unread      int // how many offset polls in a row have found a partition that no member reads
	unconfirmed int // how many offset polls in a row have found no confirmation of the membership, though one is needed
}

// run subscribes to the topics and calls step until ctx ends or an error occurs.
func (m *member) run(ctx context.Context) error {
	changed, err := m.subscribe()
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		select {
		case <-changed:
			if changed, err = m.subscribe(); err != nil {
				return err
			}
		case b, ok := <-m.acked:
			if !ok {
				return errPublishing
			}
			m.batchAcked(b)
		case found := <-m.found:
			if err := m.handlePoll(ctx, found); err != nil {
				return err
			}
		default:
			if err := m.step(ctx); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// errPublishing ends a member whose publisher has ended. serve returns the publisher's error instead.
var errPublishing = errors.New("the publisher of delay messages has stopped")

// step sends the messages that are due, takes new records, commits, and then waits for the next event of the group. It sends
// before it takes, so that the publisher works while records are taken.
func (m *member) step(ctx context.Context) error {
	now := m.clock.read()
	wait := m.send(now)
	took, err := m.take(ctx)
	if err != nil {
		return err
	}
	if took > 0 {
		if m.tookAt = time.Now(); !m.inFlight {
			wait = 0
		}
	}
	// If messages are due and the membership needs a new confirmation, all offsets are sent.
	if err := m.Commit(!m.isConfirmed() && m.due(now)); err != nil {
		return err
	}
	said, err := m.Turn(ctx, wait)
	if err != nil || said == nil {
		return err
	}
	return m.heard(ctx, said)
}

// take fills the free chunks of every partition, and returns how many records it took.
func (m *member) take(ctx context.Context) (int, error) {
	sum := 0
	var ended []rdkafka.Place
	for _, p := range m.order {
		n, err := p.fill(m)
		sum += n
		if n > 0 {
			p.fetchErr = nil
		}
		switch {
		case err == nil:
		case rdkafka.IsOutOfRange(err):
			p.outOfRange = true // the next commit tells it to other members
			m.outOfRange[p.place.Key()] = true
		case rdkafka.IsFetchedAgain(err):
			m.fetchFailed(ctx, p, err)
		default:
			return sum, fmt.Errorf("reading partition %d of topic %s: %w", p.place.Partition, p.place.Topic, m.cfg.explain(err))
		}
		// Restart drops the messages that are held, and may not find them again in the topic: wait until they are re-sent.
		if h, _ := p.head(); p.outOfRange && h == nil && !p.inFlight {
			ended = append(ended, p.place)
		}
	}
	return sum, m.Restart(ctx, ended)
}

// send gives the messages that are due to the publisher, unless a batch is in flight. It returns how long Poll may wait.
func (m *member) send(now reading) time.Duration {
	if m.inFlight {
		return pollEvery
	}
	pause := pollEvery
	if time.Since(m.tookAt) > idleAfter {
		pause = wait.Aligned(idlePollEvery)
	}
	b := m.batch
	b.reset(!m.probed && !now.known)
	for i, p := range m.order {
		if !p.writable() {
			continue
		}
		if at, left := p.next(m.delay, now); left > 0 {
			pause = min(pause, time.Duration(left)*time.Millisecond)
		} else if at != 0 && m.confirmMembership() {
			b.gather(p, m.delay, now)
		}
		if b.full { // the next batch begins with the partitions that had no turn
			if p.inFlight { // it had its turn
				i++
			}
			m.order = append(m.order[i:len(m.order):len(m.order)], m.order[:i]...)
			break
		}
	}
	if len(b.messages) == 0 {
		return pause
	}
	b.compact()
	m.inFlight = true
	m.batches <- b // never blocks: there is one batch
	return pollEvery
}

// handlePoll takes the result of an offset poll. It restarts the partitions of a topic that was deleted and created again: if
// librdkafka has not noticed that, it reads the new topic at an offset of the old one.
func (m *member) handlePoll(ctx context.Context, s offsetPoll) error {
	if s.ended != nil {
		return s.ended
	}
	m.status.SetError(nil) // Kafka answers
	m.showFetchErrors()
	if err := m.checkProgress(s); err != nil {
		return err
	}
	for _, p := range m.order {
		p.topicMissing = true
	}
	var others []rdkafka.Place
	for i := range s.partitions {
		f := &s.partitions[i]
		p := m.Partitions[f.Key()]
		if p == nil {
			m.Remember(f)
			continue
		}
		p.topicMissing, p.leaderless = false, f.Leaderless
		switch {
		case p.id != f.ID && f.ID != "": // p.end stays that of the old topic: begin counts the lost messages by it
			if !p.stop() { // else the next offset poll finds it again
				others = append(others, p.place)
			}
		case f.Leaderless: // its end is not known
		default:
			p.end = f.End
		}
	}
	return m.Restart(ctx, others)
}

// batchAcked handles the acknowledgement of the batch in flight.
func (m *member) batchAcked(b *batch) {
	now := m.clock.read()
	m.inFlight, m.probed = false, m.probed || b.hasProbe
	m.status.acked(b, now)
	for _, p := range b.partitions {
		for _, c := range p.acked() {
			m.release(c)
		}
	}
}

// newChunk returns a chunk to be filled, a released one if there is any.
func (m *member) newChunk() *chunk {
	if n := len(m.free); n > 0 {
		c := m.free[n-1]
		m.free = m.free[:n-1]
		return c
	}
	return &chunk{}
}

// release keeps a chunk for newChunk, unless a record above the share has made it large.
func (m *member) release(c *chunk) {
	if c.records.Size() <= m.share && len(m.free) < chunksHeld*len(m.order) {
		m.free = append(m.free, c)
	}
}

// publisher publishes batches, one after the other, while the member goes on reading.
type publisher struct {
	sink sink.Sink
	wake func()
}

// run publishes the batches that it receives until batches is closed or publishing fails, and returns that error. The end of flight
// cancels publishing.
func (p *publisher) run(flight context.Context, batches <-chan *batch, acked chan<- *batch) error {
	defer p.wake()
	defer close(acked)
	for b := range batches {
		if err := p.sink.Publish(flight, b.messages); err != nil {
			return fmt.Errorf("publishing delay messages: %w", err)
		}
		acked <- b // never blocks: there is only one batch
		p.wake()
	}
	return nil
}
