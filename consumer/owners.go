package consumer

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// unownedAfter is how long a partition may have no owner, besides the drain of its former one. A
// group needs up to 10 s to notice a new partition.
const unownedAfter = 15 * time.Second

// ownerWatch finds partitions that no member reads, whatever the cause. Asking the coordinator
// takes a new Kafka client, so it asks only about partitions that show no sign of an owner: they
// have no committed offset, or one that stands still before their end.
type ownerWatch map[rdkafka.PartitionKey]suspect

type suspect struct {
	committed int64
	unowned   time.Time // since when; zero if it had an owner at the last poll
}

// findUnowned returns the next state of the watch, and the partitions that have had no owner for
// too long. It runs on the goroutine that polls the offsets.
func (m *groupMember) findUnowned(
	ctx context.Context, last ownerWatch, found []group.Partition,
) (next ownerWatch, unowned []rdkafka.PartitionKey) {
	var own map[rdkafka.PartitionKey]*partition
	m.status.update(func(s *status) { own = s.partitions })

	next = ownerWatch{}
	var ask []rdkafka.Position
	for i := range found {
		f := &found[i]
		if f.Leaderless || own[f.Key()] != nil || f.Committed >= f.End {
			continue
		}

		next[f.Key()] = suspect{committed: f.Committed}
		if before, seen := last[f.Key()]; f.Committed < 0 || seen && before.committed == f.Committed {
			ask = append(ask, f.Key().At(f.Committed))
		}
	}
	if len(ask) == 0 {
		return next, nil
	}

	ask, _ = m.group.ExcludePartitionsOfOthers(ctx, ask) // none after an error; the next poll asks again
	for _, at := range ask {
		limit := unownedAfter
		if at.Offset >= 0 { // the coordinator lists no owner while the former one drains it
			limit += m.cfg.Drain
		}

		since := cmp.Or(last[at.Key()].unowned, time.Now())
		next[at.Key()] = suspect{at.Offset, since}
		if time.Since(since) >= limit {
			unowned = append(unowned, at.Key())
		}
	}
	return next, unowned
}

// checkAllAreRead shows a missing topic or an unowned partition in the status, and rejoins the
// group for the latter.
func (m *groupMember) checkAllAreRead(ctx context.Context, s offsetPoll) error {
	unowned := slices.DeleteFunc(s.unowned, func(at rdkafka.PartitionKey) bool { return m.Partitions[at] != nil })
	if len(unowned) == 0 || m.IsRebalancing() {
		m.showMissingTopics(m.cfg.missingTopics(s.partitions))
		return nil
	}

	err := fmt.Errorf("no member of the consumer group %s reads partition %d of topic %s", m.cfg.Name, unowned[0].Number, unowned[0].Topic)
	m.status.update(func(s *status) {
		s.unreadTopic = unowned[0].Topic
		s.unread = err
	})

	if time.Since(m.rejoinedAt) < rejoinMax {
		return nil
	}

	m.rejoinedAt = time.Now()
	m.log.WarnContext(ctx, "partitions have no owner, so the consumer makes its group rebalance", "count", len(unowned), "err", err)
	if err := m.group.Rejoin(m.cfg.Topics); err != nil {
		return &rejoinError{fmt.Errorf("making the consumer group rebalance: %w", err)}
	}
	return nil
}

// showMissingTopics shows in the status that these topics do not exist, or that all do.
func (m *groupMember) showMissingTopics(missing []string) {
	m.status.update(func(s *status) {
		s.unread = nil
		if len(missing) > 0 {
			s.unreadTopic = missing[0]
			s.unread = m.cfg.explainKafkaError(ck.NewError(ck.ErrUnknownTopicOrPart, "there is no topic "+missing[0], false))
		}
	})
}
