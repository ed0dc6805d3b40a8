package delayer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
)

const (
	// pollEvery is how often to check for new records. It is well below one second, the shortest
	// delay that can be configured.
	pollEvery = 50 * time.Millisecond
	// urgentPollEvery replaces it while a backlog is fetched, which stops when a queue is full.
	urgentPollEvery = 15 * time.Millisecond
	// After idleAfter without a new record, the member polls every idlePollEvery instead of every
	// pollEvery.
	idlePollEvery = 500 * time.Millisecond
	idleAfter     = 2 * time.Second
	// revokeGrace is how long a revocation waits for the in-flight batch to be acknowledged.
	revokeGrace = 5 * time.Second
)

// GroupClient is the client of a consumer group. It is exported for NewOn.
type GroupClient interface {
	group.Client
	SetFetchMode(mode group.FetchMode)
}

// groupMember is one session in the consumer group. A single goroutine owns it and polls, reads
// records, batches the due messages and commits. The publisher runs in another goroutine.
type groupMember struct {
	cfg     Config
	delay   int64 // milliseconds
	clock   *Clock
	log     *slog.Logger
	status  *Status
	group   GroupClient
	files   rdkafka.CredentialFiles // certificate files as of the clients' creation
	decoder *decoder

	*group.Assignment[*partition]

	pairs      map[string]*kafkasync.Pair // by topic
	goneTopics int                        // that have left pairs in this session
	// order holds the assigned partitions, in the order in which sendDueMessages visits them.
	order       []*partition
	outOfRange  map[rdkafka.PartitionKey]bool // see Delayer
	offsetPolls <-chan offsetPoll             // the results of the poller

	lastReadAt  time.Time // when a record was last taken, or a partition opened
	urgentUntil time.Time // see chooseFetchMode
	promptUntil time.Time
	turns       turns

	buffers buffers

	batches  chan<- *batch
	acked    <-chan *batch
	batch    *batch
	inFlight bool // the publisher has the batch
	// brokerClockProbed is set once Kafka has acknowledged a resent message on a LogAppendTime
	// topic. The timestamp in that acknowledgement reveals the brokers' time.
	brokerClockProbed bool

	outside *outside // see Delayer

	pollsWithoutReader int // consecutive offset polls that found a partition without a reader
	pollsWithoutCommit int // consecutive offset polls with work pending but no recent successful commit
}

// run subscribes to the topics and calls runEventLoopIteration until ctx ends or an error occurs.
func (m *groupMember) run(ctx context.Context) error {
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
			m.handleBatchAck(b)
		case found := <-m.offsetPolls:
			if err := m.applyOffsetPoll(ctx, found); err != nil {
				return err
			}
		default:
			if err := m.runEventLoopIteration(ctx); err != nil {
				return err
			}
		}
	}
	return context.Cause(ctx)
}

// errPublishing stops the group member once the goroutine that publishes its messages has exited.
// runWorkers returns that goroutine's error instead.
var errPublishing = errors.New("the publisher of delay messages has stopped")

// runEventLoopIteration sends the due messages, reads new records, commits, and then waits for the
// next group event. It sends first so that publishing overlaps with reading.
func (m *groupMember) runEventLoopIteration(ctx context.Context) error {
	now := m.clock.readNodeAndBrokerTime()
	m.planTurns(now)
	wait := m.sendDueMessages(now)

	took, err := m.readRecords(ctx, now)
	if err != nil {
		return err
	}
	if took > 0 {
		m.lastReadAt = time.Now()
		if !m.inFlight {
			wait = 0
		}
	}

	mode := m.chooseFetchMode(now)
	m.group.SetFetchMode(mode)
	if mode == group.FetchUrgent || mode == group.FetchPrompt {
		wait = min(wait, urgentPollEvery)
	}

	// Publishing needs a recently accepted commit as proof of group membership. So if messages are
	// due and there is no such commit, commit even unchanged offsets.
	if err := m.Commit(!m.isMembershipConfirmed() && m.hasDueMessage(now)); err != nil {
		return err
	}

	kafkaErr, err := m.PollGroup(ctx, wait)
	if err != nil || kafkaErr == nil {
		return err
	}
	return m.reportKafkaError(ctx, kafkaErr)
}

// readRecords moves fetched records into each partition's buffers, as far as there is room. It
// returns the number of records.
func (m *groupMember) readRecords(ctx context.Context, now clockReading) (int, error) {
	m.buffers.countLent(m.order)

	sum := 0
	var ended []rdkafka.Position
	for _, p := range m.buffers.readingOrder(m.order) {
		n, err := p.bufferFetchedRecords(m, now)
		sum += n
		if n > 0 {
			p.fetchErr = nil
			p.fetchedEnd = m.group.FetchedEndOffset(p.position.Topic, p.position.Partition)
		}

		switch {
		case err == nil:
		case rdkafka.IsOutOfRange(err):
			p.outOfRange = true // the next commit passes this on to other members
			m.outOfRange[p.position.Key()] = true
		case rdkafka.IsRetriedFetchError(err):
			m.recordFetchError(ctx, p, err)
		default:
			return sum, fmt.Errorf("reading partition %d of topic %s: %w",
				p.position.Partition, p.position.Topic, m.cfg.explainKafkaError(err))
		}

		// Restart a partition whose offset is out of range only after its buffered messages have
		// been published. A restart drops the buffers, and Kafka may no longer have those messages.
		if h, _ := p.firstUnbatchedMessage(); p.outOfRange && h == nil && !p.inFlight {
			ended = append(ended, p.position)
		}
	}
	return sum, m.RestartPartitions(ctx, ended)
}

// sendDueMessages collects the messages that were due at their cutoff, and hands them to the
// publisher goroutine as one batch. It sends nothing while the previous batch is in flight. It
// returns how long Poll may wait.
func (m *groupMember) sendDueMessages(now clockReading) time.Duration {
	if m.inFlight {
		return pollEvery
	}

	pause := pollEvery
	if time.Since(m.lastReadAt) > idleAfter {
		pause = wait.ClockAlignedPause(idlePollEvery)
	}

	b := m.batch
	b.reset(!m.brokerClockProbed && !now.known)
	for i, p := range m.order {
		if !p.canPublishNow() {
			continue
		}

		cutoff, recheck := m.cutoff(p, now)
		if at, left := p.nextDueTime(m.delay, cutoff); left > 0 {
			pause = min(pause, recheck)
		} else if at != 0 && m.checkMembershipOrScheduleCommit() {
			b.addDueMessages(p, m.delay, cutoff)
		}

		if b.full { // start the next batch with the partitions that were not reached
			if p.inFlight { // p is in this batch
				i++
			}
			m.order = append(m.order[i:len(m.order):len(m.order)], m.order[:i]...)
			break
		}
	}

	if len(b.messages) == 0 {
		return pause
	}

	b.removeMarked()
	m.inFlight = true
	m.batches <- b // never blocks: there is one batch
	return pollEvery
}

// applyOffsetPoll processes the result of an offset poll. It restarts the partitions of a
// recreated topic, because librdkafka may not have noticed and would read the new topic at an
// offset of the old one.
func (m *groupMember) applyOffsetPoll(ctx context.Context, s offsetPoll) error {
	if s.stopErr != nil {
		return s.stopErr
	}

	m.status.SetError(nil) // Kafka is reachable
	m.updateFetchErrorStatus()
	m.updateJoinErrorStatus(s)
	if err := m.checkForStalledPartitions(s); err != nil {
		return err
	}

	for _, p := range m.order {
		p.topicMissing = true
	}

	var others []rdkafka.Position
	for i := range s.partitions {
		f := &s.partitions[i]
		p := m.Partitions[f.Key()]
		if p == nil {
			m.RememberCommittedOffset(f)
			continue
		}

		p.topicMissing = false
		p.leaderless = f.Leaderless
		switch {
		// The topic was recreated. Keep the old topic's end offset in p.end: chooseStartOffset uses
		// it to count the lost messages.
		case p.id != f.ID && f.ID != "":
			if !p.stopResendingMessages() { // otherwise the next offset poll retries
				others = append(others, p.position)
			}
		case f.Leaderless: // the end offset is unknown
		default:
			p.end = f.End
		}
	}
	return m.RestartPartitions(ctx, others)
}

// handleBatchAck handles the acknowledgement of the batch in flight.
func (m *groupMember) handleBatchAck(b *batch) {
	now := m.clock.readNodeAndBrokerTime()
	m.inFlight = false
	m.brokerClockProbed = m.brokerClockProbed || b.hasProbe
	m.status.countResentMessages(b, now, m.turns.allowance())

	for _, p := range b.partitions {
		for _, c := range p.releaseAckedChunks() {
			m.buffers.recycle(c)
		}
	}
}

// publishBatches is the publisher: it publishes one batch at a time while the member continues
// reading, until the channel is closed or publishing fails. Canceling ctx aborts publishing.
func (d *Delayer) publishBatches(ctx context.Context, out sink.Sink, batches <-chan *batch, acked chan<- *batch, wake func()) error {
	defer wake()
	defer close(acked)
	for b := range batches {
		// A delay message is two bytes longer than its original, and a topic's limit may have been
		// lowered since. Such a message must not hold up all others.
		b.messages = d.refusals.Filter(b.messages, func(m *kafkasync.Message, why string) {
			d.status.countLostMessages(m.Topic, 1)
			d.log.WarnContext(ctx, "a delay message is lost, because Kafka refuses it", "topic", m.Topic, "why", why)
		})

		if d.cfg.Dropped != nil {
			b.removeTables(d.cfg.Dropped())
		}

		if err := out.Publish(ctx, b.messages); err != nil {
			d.refusals.Add(err)
			return fmt.Errorf("publishing delay messages: %w", err)
		}
		acked <- b // never blocks: there is only one batch
		wake()
	}
	return nil
}
