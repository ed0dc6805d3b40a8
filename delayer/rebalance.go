package delayer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// subscribe subscribes to the topics that are currently configured with the delay m.cfg.Delay. The
// channel changed is closed when the configured topics or delays change.
func (m *groupMember) subscribe() (changed <-chan struct{}, err error) {
	pairs, changed := m.cfg.Pairs()
	if err := m.replacePairs(topicsWithDelay(pairs, m.cfg.Delay)); err != nil {
		return nil, err
	}
	if err := group.CheckPartitionGrowth(m.group, countPartitions(m.pairs)); err != nil {
		return nil, err
	}

	topics := slices.Sorted(maps.Keys(m.pairs))
	if len(topics) == 0 {
		return changed, nil // the node stops a delayer that has no topics
	}
	if err := m.group.Subscribe(topics); err != nil {
		return nil, fmt.Errorf("subscribing to %d topics: %w", len(topics), m.cfg.explainKafkaError(err))
	}
	return changed, nil
}

// errManyTopicsGone asks for new Kafka clients, which is the only way to free what they keep for
// each topic that they have used.
var errManyTopicsGone = errors.New("most topics of the session are gone")

// replacePairs forgets the topics that are no longer registered.
func (m *groupMember) replacePairs(pairs map[string]*kafkasync.Pair) error {
	const minTopicsPerSession = 1000

	for topic := range m.pairs {
		if pairs[topic] == nil {
			m.goneTopics++
		}
	}
	m.pairs = pairs

	maps.DeleteFunc(m.Last, func(p rdkafka.PartitionKey, _ rdkafka.Position) bool { return pairs[p.Topic] == nil })
	maps.DeleteFunc(m.outOfRange, func(p rdkafka.PartitionKey, _ bool) bool { return pairs[p.Topic] == nil })

	if m.goneTopics >= max(minTopicsPerSession, len(pairs)) {
		return errManyTopicsGone
	}
	return nil
}

// reportKafkaError shows a Kafka error in the status. It returns an error only if the credential
// files have changed, which requires a new client.
func (m *groupMember) reportKafkaError(ctx context.Context, kafkaErr error) error {
	if rdkafka.IsTopicMissing(kafkaErr) { // needs no operator action
		m.log.DebugContext(ctx, "a table rule with a delay names a topic that does not exist", "err", kafkaErr)
		return nil
	}
	err := m.cfg.explainKafkaError(kafkaErr)
	if rdkafka.IsJoinRefused(kafkaErr) {
		m.outside.refused = true
		m.status.setJoinError(err)
	}
	m.status.SetError(err)
	return m.files.CheckUnchanged(err)
}

// openPartition starts reading a partition.
func (m *groupMember) openPartition(p *partition, feed group.PartitionReader) {
	p.reader = feed
	m.lastReadAt = time.Now()
	m.order = append(m.order, p)
	delete(m.outOfRange, p.position.Key())
}

// offsetsToCommit returns the offsets to commit. It is the callback group.AssignmentConfig.Done.
func (m *groupMember) offsetsToCommit(partitions []*partition) []rdkafka.Position {
	now := m.clock.readNodeAndBrokerTime()
	pairs, _ := m.cfg.Pairs() // m.pairs may be older
	known := topicsWithDelay(pairs, m.cfg.Delay)

	positions := make([]rdkafka.Position, len(partitions))
	for i, p := range partitions {
		used := known[p.position.Topic] != nil
		positions[i] = p.offsetToCommit(m.delay, m.turns.allowance(), now, used)
		if used && p.topicMissing {
			// Leave the partitions of a deleted topic out of the commit, or librdkafka would fail
			// the whole commit until they are revoked, a few seconds later. Commits must keep
			// succeeding, because this node resends messages only while a recent commit proves that
			// it is still in the group.
			positions[i].Offset = -1
		}
	}
	return positions
}

// dropPartition forgets a partition and closes its reader.
func (m *groupMember) dropPartition(p *partition) {
	p.reader.Close()
	m.order = slices.DeleteFunc(m.order, func(o *partition) bool { return o == p })
}

func (m *groupMember) resizeMessageBuffers() { m.buffers.divide(len(m.order)) }

// leaveGroup waits up to revokeGrace for the in-flight batch, commits all offsets and releases all
// partitions.
func (m *groupMember) leaveGroup(ctx context.Context) {
	if m.inFlight && slices.ContainsFunc(m.order, func(p *partition) bool { return p.inFlight }) {
		select {
		case b, ok := <-m.acked:
			if ok { // otherwise publishing failed
				m.handleBatchAck(b)
			}
		case <-time.After(revokeGrace):
			m.log.InfoContext(ctx, "partitions were revoked before Kafka acknowledged the delay messages in flight; "+
				"these messages will be sent again", "after", revokeGrace)
		}
	}

	m.Leave(ctx)
}

const (
	// commitEvery is the commit interval. It bounds how much is republished after a crash.
	commitEvery = 500 * time.Millisecond
	// confirmationTTL is how long an accepted commit proves that this process is a group member.
	// The TTL is shorter than the session timeout, so a process that was paused for a whole session
	// must commit again before publishing. The TTL starts when the commit is sent, so nothing is
	// published while the broker takes longer than the TTL to respond.
	confirmationTTL = sessionTimeout * 2 / 3
)

// isMembershipConfirmed reports whether the group has recently accepted a commit of this member.
func (m *groupMember) isMembershipConfirmed() bool { return time.Since(m.Confirmed) < confirmationTTL }

func (m *groupMember) hasDueMessage(now clockReading) bool {
	return slices.ContainsFunc(m.order, func(p *partition) bool {
		at, left := p.nextDueTime(m.delay, now)
		return at != 0 && left == 0 && p.canPublishNow()
	})
}

// checkMembershipOrScheduleCommit reports whether group membership is confirmed. If it is not, the
// method schedules a commit to confirm it. Kafka rejects commits from an older generation of the
// consumer group, so a paused process cannot publish for partitions that have since been
// reassigned.
func (m *groupMember) checkMembershipOrScheduleCommit() bool {
	if m.isMembershipConfirmed() {
		return true
	}
	m.CommitSoon(pollEvery) // limits the retry rate while commits are rejected
	return false
}
