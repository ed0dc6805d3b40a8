package consumer

import (
	"context"
	"errors"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// pollInterval is how often a member compares what it reads with what the brokers have.
const pollInterval = 10 * time.Second

// offsetPoll is what the brokers have of every partition of the topics.
type offsetPoll struct {
	began      time.Time
	partitions []group.Partition
	lost       error // why only a new client can go on; partitions is empty then
}

// errRecreated is why a partition is not read on: its next offset is one of a topic that is gone.
var errRecreated = errors.New("the topic was deleted and created again")

// runPolls asks the brokers every m.pollInterval until ctx ends, and hands the answers to the member's goroutine.
func (m *member) runPolls(ctx context.Context) {
	var contact group.Contact
	for wait.For(ctx, wait.Aligned(m.pollInterval)) {
		s := offsetPoll{began: time.Now()}
		var err error
		s.partitions, err = m.group.Survey(ctx, m.cfg.Topics)
		if s.lost = contact.Check(ctx, m.group, err); err != nil && s.lost == nil {
			continue // if Kafka is away, the member's own requests show it
		}
		select {
		case m.polls <- s:
			m.wake()
		default: // the member has not taken the last one yet
		}
	}
}

// polled compares the partitions that are being read with those that the brokers have. It returns an error if one stands still.
func (m *member) polled(s offsetPoll) error {
	if s.lost != nil {
		return &rejoin{s.lost}
	}
	if err := m.status.errorBefore(s.began); err != nil && m.disproves(s, err) {
		m.status.setError(nil)
	}
	for i := range s.partitions {
		f := &s.partitions[i]
		p := m.Partitions[f.Key()]
		if p == nil {
			m.Remember(f)
			continue
		}
		if s.began.Before(p.began) { // f may be older than what p has begun with
			continue
		}
		// librdkafka does not notice another topic of the same name if that has grown past the offset before the next look at the
		// metadata. It then reads on in the middle.
		if group.Recreated(p.note.id, f.ID) {
			p.invalidate(errRecreated) // startWorkers restarts it
			continue
		}
		if f.Leaderless { // librdkafka goes on by itself once there is a leader
			p.end = 0
			continue
		}
		reads := !p.busy && !p.stopping && p.gap == nil && m.lingering[p.PartitionKey] == nil && p.fetchErrs == 0
		if err := m.CheckProgress(rdkafka.Place{Topic: p.Topic, Partition: p.Number, Offset: p.done.Load()}, p.end, reads); err != nil {
			return &rejoin{err}
		}
		p.end = f.End
	}
	return nil
}

// disproves reports whether an error in the status cannot be true any more, because the brokers have answered s.
func (m *member) disproves(s offsetPoll, err error) bool {
	if !m.IsIdle() {
		return false // its requests are tried until they succeed, and then remove the error
	}
	if rdkafka.IsMissing(err) {
		return !slices.ContainsFunc(m.cfg.Topics, func(topic string) bool {
			return !slices.ContainsFunc(s.partitions, func(f group.Partition) bool { return f.Topic == topic })
		})
	}
	// An offset poll needs only the right Describe, and a member needs Read.
	return !rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed, ck.ErrGroupAuthorizationFailed)
}
