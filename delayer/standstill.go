package delayer

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
)

const (
	// standstillPolls is how many offset polls in a row must find a standstill. Together they last longer than a group
	// needs to notice that a member is dead and to assign its partitions to other members.
	standstillPolls = 10
	// unreadPolls is the same for partitions that no member reads: an Assigned event for them may be under way.
	unreadPolls = 3
)

// offsetPoll is the result that the poller sends to the member.
type offsetPoll struct {
	partitions []group.Partition // of all topics with the delay
	unclaimed  []rdkafka.Place   // those that stand still, and that are assigned to no other member
	ended      error             // why only new clients can go on; the other fields are empty
}

// checkProgress returns an error if a partition stands still for a reason that only a new membership removes. It must be called
// before the partitions take their ends from the offset poll.
func (m *member) checkProgress(found offsetPoll) error {
	for _, p := range m.order {
		reads := len(p.chunks) < chunksHeld && !p.outOfRange && !p.stopped && !p.leaderless && p.fetchErr == nil
		if err := m.CheckProgress(rdkafka.Place{Topic: p.place.Topic, Partition: p.place.Partition, Offset: p.taken}, p.end, reads); err != nil {
			return err
		}
		// The sink gives no message up, so only a new one can go on without this partition.
		if !p.leaderless || !p.inFlight {
			p.undelivered = 0
		} else if p.undelivered++; p.undelivered >= standstillPolls {
			return fmt.Errorf("partition %d of topic %s has no leader, and has blocked the delay messages of all partitions for %s. "+
				"The other partitions now continue; this partition resumes once it has a leader",
				p.place.Partition, p.place.Topic, standstillPolls*pollInterval)
		}
	}

	unread := -1
	for i, at := range found.unclaimed {
		if m.Partitions[at.Key()] == nil {
			unread = i
		}
	}
	if unread < 0 {
		m.unread = 0
	} else if m.unread++; m.unread >= unreadPolls {
		at := found.unclaimed[unread]
		return fmt.Errorf("partition %d of topic %s is stalled at offset %d: no member of the consumer group is reading the partition. "+
			"This node rejoins the group so that the partition is reassigned",
			at.Partition, at.Topic, at.Offset)
	}

	if m.isConfirmed() || !m.Committing && !m.due(m.clock.read()) {
		m.unconfirmed = 0
	} else if m.unconfirmed++; m.unconfirmed >= standstillPolls {
		return fmt.Errorf("delay messages are late: this node has been unable to commit offsets for %s, although Kafka is reachable. "+
			"The node rejoins the consumer group",
			min(time.Since(m.Confirmed), standstillPolls*pollInterval).Round(time.Second))
	}
	return nil
}

// fetchFailed records that a broker has answered with an error instead of a partition's records. librdkafka asks again by itself, and the
// other partitions go on.
func (m *member) fetchFailed(ctx context.Context, p *partition, err error) {
	if rdkafka.IsMissing(err) { // nobody has to mend that, and the partition is revoked soon
		return
	}
	err = fmt.Errorf("reading partition %d of topic %s: %w", p.place.Partition, p.place.Topic, m.cfg.explain(err))
	if p.fetchErr == nil {
		m.log.WarnContext(ctx, "fetching records from a partition failed; retrying", "err", err)
	}
	p.fetchErr, p.fetchErrAt = err, time.Now()
	m.status.fetchFailed(err)
}

// showFetchErrors shows in the status whether a partition is still not fetched. librdkafka reports most errors twice a second, but a missing
// right only once. As long as that is missing, the answers have no end of the partition.
func (m *member) showFetchErrors() {
	var last error
	for _, p := range m.order {
		if p.fetchErr != nil && time.Since(p.fetchErrAt) > pollInterval && m.group.Fetched(p.place.Topic, p.place.Partition) >= 0 {
			p.fetchErr = nil
		}
		if p.fetchErr != nil {
			last = p.fetchErr
		}
	}
	m.status.fetchFailed(last)
}
