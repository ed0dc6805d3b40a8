package delayer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

// subscribe joins the group for the topics that have the delay now. changed is closed when the pairs change again.
func (m *member) subscribe() (changed <-chan struct{}, err error) {
	pairs, changed := m.cfg.Pairs()
	m.pairs = byTopic(pairs, m.cfg.Delay)
	if err := group.CheckSize(m.group, partitionsOf(m.pairs)); err != nil {
		return nil, err
	}
	topics := slices.Sorted(maps.Keys(m.pairs))
	if len(topics) == 0 {
		return changed, nil // the node ends a delayer that has no topics
	}
	if err := m.group.Subscribe(topics); err != nil {
		return nil, fmt.Errorf("subscribing to %d topics: %w", len(topics), m.cfg.explain(err))
	}
	return changed, nil
}

// heard handles an error that Kafka has reported.
func (m *member) heard(ctx context.Context, said error) error {
	if rdkafka.IsMissing(said) { // nobody has to mend that
		m.log.DebugContext(ctx, "a table rule with a delay names a topic that does not exist", "err", said)
		return nil
	}
	err := m.cfg.explain(said)
	m.status.SetError(err)
	return m.files.Renewed(err)
}

// open begins to read a partition.
func (m *member) open(p *partition, feed group.Feed) {
	p.feed, m.tookAt = feed, time.Now()
	m.order = append(m.order, p)
	delete(m.outOfRange, p.place.Key())
}

// done returns the offsets to commit. See group.Work.
func (m *member) done(partitions []*partition) []rdkafka.Place {
	now := m.clock.read()
	pairs, _ := m.cfg.Pairs() // m.pairs may be older
	known := byTopic(pairs, m.cfg.Delay)
	places := make([]rdkafka.Place, len(partitions))
	for i, p := range partitions {
		used := known[p.place.Topic] != nil
		if places[i] = p.committable(m.delay, now, used); used && p.topicMissing {
			// librdkafka fails the whole commit because of it, and it takes some seconds until the topic's partitions are revoked. Without
			// them, the commit can confirm the membership meanwhile.
			places[i].Offset = -1
		}
	}
	return places
}

// drop forgets a partition and closes its feed.
func (m *member) drop(p *partition) {
	p.feed.Close()
	m.order = slices.DeleteFunc(m.order, func(o *partition) bool { return o == p })
}

// divide sets the size of chunks, so that those of all partitions together stay within heldBytes.
func (m *member) divide() {
	m.share = min(max(heldBytes/chunksHeld/max(1, len(m.order)), leastShare), maxShare)
	m.maxRecords = max(1, m.share/sizeOfRecord)
	m.free = slices.DeleteFunc(m.free, func(c *chunk) bool { return c.records.Size() > m.share })
}

// leave waits for the batch in flight, at most for revokeGrace, commits all offsets, and gives all partitions back.
func (m *member) leave(ctx context.Context) {
	if m.inFlight && slices.ContainsFunc(m.order, func(p *partition) bool { return p.inFlight }) {
		timer := time.NewTimer(revokeGrace)
		defer timer.Stop()
		select {
		case b, ok := <-m.acked:
			if ok { // else publishing has failed
				m.batchAcked(b)
			}
		case <-timer.C:
			m.log.InfoContext(ctx, "partitions were revoked before Kafka acknowledged the delay messages in flight; "+
				"these messages will be sent again", "after", revokeGrace)
		}
	}
	m.Leave(ctx)
}

const (
	// commitEvery is the time between two commits. It bounds what is published again after a crash.
	commitEvery = 500 * time.Millisecond
	// confirmationLasts is how long an accepted commit proves that this process is a member of the group. It is shorter than the
	// session, so a process that was frozen for as long as a session needs a new proof before it publishes. The time counts from
	// the sending of the commit, so nothing is published while the broker takes longer than this to answer.
	confirmationLasts = sessionTimeout * 2 / 3
)

// isConfirmed reports whether the group has recently accepted a commit of this member.
func (m *member) isConfirmed() bool { return time.Since(m.Confirmed) < confirmationLasts }

// due reports whether any message is due.
func (m *member) due(now reading) bool {
	for _, p := range m.order {
		if at, left := p.next(m.delay, now); at != 0 && left == 0 && p.writable() {
			return true
		}
	}
	return false
}

// confirmMembership reports whether the group has recently accepted a commit of this member. If it has not, the next commit is made
// soon. The group refuses commits of an older generation, so a process that was frozen does not publish messages of partitions
// that another member has by now.
func (m *member) confirmMembership() bool {
	if m.isConfirmed() {
		return true
	}
	m.CommitSoon(pollEvery) // while commits are refused, no more often
	return false
}
