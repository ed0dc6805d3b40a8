package leader

import (
	"context"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Groups manages the consumer groups of the fills.
type Groups interface {
	// Reset sets the offsets of a group in a topic, as consumer.Reset does.
	Reset(ctx context.Context, group, topic string, to consumer.Start) ([]consumer.PartitionLag, error)
	// Delete deletes a group that has no members. A missing group is not an error.
	Delete(ctx context.Context, group string) error
}

// KafkaGroups implements Groups for real brokers.
type KafkaGroups kafka.Config

// Reset implements Groups.
func (k KafkaGroups) Reset(ctx context.Context, group, topic string, to consumer.Start) ([]consumer.PartitionLag, error) {
	cfg := consumer.Config{Brokers: k.Brokers, Kafka: k.Properties, Token: k.Token, Topics: []string{topic}, Name: group}
	return consumer.Reset(ctx, cfg, to)
}

// Delete implements Groups.
func (k KafkaGroups) Delete(ctx context.Context, group string) error {
	groups := kafka.NewGroups(kafka.Config(k))
	defer groups.Close()
	return groups.Delete(ctx, group)
}

// removeGroup deletes the consumer group of a retired fill, and reports whether it has succeeded or
// given up. Kafka rejects the deletion while the group has members, and always if the ACL is
// missing.
func (s *Leader) removeGroup(ctx context.Context, h *storeState, name, fill string) bool {
	const tries = 60
	err := s.deleteGroup(ctx, name, fill)
	if h.groupDeleteAttempts[fill]++; err != nil && h.groupDeleteAttempts[fill] < tries {
		return false
	}
	delete(h.groupDeleteAttempts, fill)
	if err != nil {
		s.log.WarnContext(ctx, "the consumer group of a previous reindex could not be deleted, and stays until Kafka expires the group",
			"store", name, "err", err)
	}
	return true
}

func (s *Leader) deleteGroup(ctx context.Context, name, fill string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return s.groups.Delete(ctx, record.Group(s.cfg.Name, name, fill))
}
