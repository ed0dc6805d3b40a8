package delayer

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

const (
	// stallPolls is how many consecutive offset polls must find a stall before the member rejoins.
	// That takes longer than the group needs to detect a dead member and reassign its partitions.
	stallPolls = 10
	// A partition that no member reads counts as stalled only after unreadPolls consecutive offset
	// polls, because its Assigned event may still be on its way.
	unreadPolls = 3
)

// offsetPoll is the result of one periodic fetch of the group's committed and end offsets.
// offsetPoller sends it to the groupMember's goroutine.
type offsetPoll struct {
	partitions []group.Partition  // of all topics that this delayer reads
	unclaimed  []rdkafka.Position // stalled partitions not assigned to another member
	// If stopErr is set, the group member must stop and reconnect to Kafka, and the other fields
	// are empty.
	stopErr error
}

// checkForStalledPartitions returns an error if a partition is stalled in a way that only rejoining
// the group fixes. Call it before updating the partitions' end offsets from the poll.
func (m *groupMember) checkForStalledPartitions(found offsetPoll) error {
	for _, p := range m.order {
		reads := len(p.chunks) < ownChunks && !p.outOfRange && !p.stopped && !p.leaderless && p.fetchErr == nil
		if err := m.CheckPartitionNotStalled(p.position.Key().At(p.nextReadOffset), p.end, reads); err != nil {
			return err
		}

		// The producer retries a leaderless partition forever, which blocks the whole batch. Only a
		// restart with a new producer lets the other partitions continue.
		p.leaderlessPolls = countWhile(p.leaderless && p.inFlight, p.leaderlessPolls)
		if p.leaderlessPolls >= stallPolls {
			return fmt.Errorf("partition %d of topic %s has no leader, and has blocked the delay messages of all partitions for %s. "+
				"The other partitions now continue; this partition resumes once it has a leader",
				p.position.Partition, p.position.Topic, stallPolls*pollInterval)
		}
	}

	unread := -1
	for i, at := range found.unclaimed {
		if m.Partitions[at.Key()] == nil {
			unread = i
		}
	}
	m.pollsWithoutReader = countWhile(unread >= 0 && !m.outside.refused, m.pollsWithoutReader)
	if m.pollsWithoutReader >= unreadPolls {
		at := found.unclaimed[unread]
		return fmt.Errorf("partition %d of topic %s is stalled at offset %d: no member of the consumer group is reading the partition. "+
			"This node rejoins the group so that the partition is reassigned",
			at.Partition, at.Topic, at.Offset)
	}

	cannotCommit := !m.isMembershipConfirmed() && (m.Committing || m.hasDueMessage(m.clock.readNodeAndBrokerTime()))
	m.pollsWithoutCommit = countWhile(cannotCommit, m.pollsWithoutCommit)
	if m.pollsWithoutCommit >= stallPolls {
		return fmt.Errorf("delay messages are late: this node has been unable to commit offsets for %s, although Kafka is reachable. "+
			"The node rejoins the consumer group",
			min(time.Since(m.Confirmed), stallPolls*pollInterval).Round(time.Second))
	}
	return nil
}

// outside describes the time for which a delayer has not been in its group, across its sessions.
type outside struct {
	polls   int  // offset polls so far
	refused bool // the coordinator has said why
}

// updateJoinErrorStatus shows an error for as long as the member stays outside its group. The
// offset polls succeed all the same, and librdkafka does not report every cause.
func (m *groupMember) updateJoinErrorStatus(found offsetPoll) {
	if m.Joined || len(found.partitions) == 0 { // without topics, librdkafka does not try to join
		*m.outside = outside{}
		m.status.setJoinError(nil)
		return
	}

	// A rebalance waits for the session of a dead member.
	patience := stallPolls + int(SessionTimeout(m.cfg.Properties)/pollInterval)

	m.outside.polls++
	if !m.outside.refused && m.outside.polls >= patience {
		m.status.setJoinError(m.cfg.notJoinedFault(nil))
	}
}

// countWhile returns for how many polls in a row a condition has held, including this poll.
func countWhile(holds bool, earlier int) int {
	if !holds {
		return 0
	}
	return earlier + 1
}

// recordFetchError records a fetch error for a partition. librdkafka retries by itself, and the
// other partitions continue.
func (m *groupMember) recordFetchError(ctx context.Context, p *partition, err error) {
	if rdkafka.IsTopicMissing(err) { // needs no action: the partition is revoked soon
		return
	}

	err = fmt.Errorf("reading partition %d of topic %s: %w", p.position.Partition, p.position.Topic, m.cfg.explainKafkaError(err))
	if p.fetchErr == nil {
		m.log.WarnContext(ctx, "fetching records from a partition failed; retrying", "err", err)
	}

	p.fetchErr = err
	p.fetchErrAt = time.Now()
	m.status.setFetchError(err)
}

// updateFetchErrorStatus clears the fetch errors that are resolved, and shows a remaining one in
// the status. An error counts as resolved if it has not recurred for pollInterval, and a fetch
// response has carried the partition's end offset.
//
// librdkafka repeats most errors twice a second. The second condition is for authorization errors,
// which it reports only once: while they last, fetch responses carry no end offset.
func (m *groupMember) updateFetchErrorStatus() {
	var last error
	for _, p := range m.order {
		if p.fetchErr != nil && time.Since(p.fetchErrAt) > pollInterval &&
			m.group.FetchedEndOffset(p.position.Topic, p.position.Partition) >= 0 {
			p.fetchErr = nil
		}
		if p.fetchErr != nil {
			last = p.fetchErr
		}
	}
	m.status.setFetchError(last)
}
