package consumer

import (
	"context"
	"errors"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// pollInterval is how often a member compares its progress with the brokers' offsets.
const pollInterval = 10 * time.Second

// pollsPerRecommit is the number of offset polls after which a standalone consumer (one that does
// not join its group) commits all offsets again. Kafka expires the offsets of a group without
// members after offsets.retention.minutes (KIP-211). If the group once had members, later commits
// do not postpone the expiry. Only the first commit after the expiry restores the offsets.
const pollsPerRecommit = 6

// offsetPoll holds the brokers' offsets for every partition of the topics.
type offsetPoll struct {
	began      time.Time
	partitions []group.Partition
	unowned    []rdkafka.PartitionKey
	recommit   bool  // see pollsPerRecommit
	lost       error // why the client must be replaced; if set, partitions is empty
}

// errRecreated means that the topic was deleted and created again, so the consumer's offset belongs
// to the old topic. The consumer then reopens the partition and chooses a new start offset.
var errRecreated = errors.New("the topic was deleted and created again")

// pollOffsetsPeriodically fetches the offsets every m.pollInterval until ctx ends, and sends the
// results to the member's goroutine.
func (m *groupMember) pollOffsetsPeriodically(ctx context.Context) {
	var contact group.LostBrokerDetector
	var owners ownerWatch
	for n := 1; wait.For(ctx, wait.ClockAlignedPause(m.pollInterval)); n++ {
		s := offsetPoll{began: time.Now(), recommit: m.cfg.pool.IsStandalone() && n%pollsPerRecommit == 0}
		var err error
		s.partitions, err = m.group.FetchOffsets(ctx, m.cfg.Topics)

		s.lost = contact.Check(ctx, m.group, err)
		if member, ok := m.group.(*group.Kafka); ok && s.lost == nil && errors.Is(err, rdkafka.ErrFetchCommitted) {
			s.lost = member.CheckCoordinator(ctx, m.cfg.Topics[0]) // contact needs a minute
		}
		if err != nil && s.lost == nil {
			continue // the member's own requests will report an outage
		}

		owners, s.unowned = m.findUnowned(ctx, owners, s.partitions)
		select {
		case m.polls <- s:
			m.interruptPoll()
		default: // the member has not received the last result yet
		}
	}
}

// applyOffsetPoll compares the assigned partitions with the result of an offset poll. It
// returns an error if a partition is stalled.
func (m *groupMember) applyOffsetPoll(ctx context.Context, s offsetPoll) error {
	if s.lost != nil {
		return &rejoinError{s.lost}
	}

	if err := m.status.errorIfOlderThan(s.began); err != nil && m.pollShowsErrorIsResolved(s, err) {
		m.status.setError(nil)
	}
	if s.recommit {
		m.ScheduleFullCommit()
	}

	for i := range s.partitions {
		f := &s.partitions[i]
		p := m.Partitions[f.Key()]
		if p == nil {
			m.RememberCommittedOffset(f)
			continue
		}
		if s.began.Before(p.assignedAt) { // f may predate p's start offset
			continue
		}

		// librdkafka does not notice that a topic was recreated if the new topic grows past the
		// consumer's offset before the next metadata refresh. librdkafka then continues in the
		// middle of the new topic.
		if group.TopicRecreated(p.meta.TopicID, f.ID) {
			p.stopReading(errRecreated) // startWorkers restarts it
			continue
		}
		if f.Leaderless { // librdkafka resumes by itself once there is a leader
			p.end = 0
			continue
		}

		reads := !p.busy && !wait.IsClosed(p.stop) && p.gap == nil && m.lingering[p.PartitionKey] == nil && p.fetchErrs == 0
		if err := m.CheckPartitionNotStalled(p.At(p.done.Load()), p.end, reads); err != nil {
			return &rejoinError{err}
		}

		p.end = f.End
		p.seeEnd(f.End)
	}

	return m.checkAllAreRead(ctx, s)
}

// pollShowsErrorIsResolved reports whether the successful offset poll s proves that err, the
// error shown in Status, no longer applies.
func (m *groupMember) pollShowsErrorIsResolved(s offsetPoll, err error) bool {
	if !m.HasNoPendingAssignOrCommit() {
		return false // the pending requests clear the error once they succeed
	}
	if rdkafka.IsTopicMissing(err) {
		return len(m.cfg.missingTopics(s.partitions)) == 0
	}
	// Successfully fetching offsets does not prove that an authorization error is resolved:
	// fetching offsets needs only the Describe ACL, whereas consuming needs Read.
	return !rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed, ck.ErrGroupAuthorizationFailed)
}
