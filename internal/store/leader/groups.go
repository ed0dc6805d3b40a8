package leader

import (
	"context"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Groups manages the consumer groups of the fills.
type Groups interface {
	// Reset sets the offsets of a group in a topic, as consumer.Reset does.
	Reset(ctx context.Context, group, topic string, to consumer.Start) ([]consumer.PartitionLag, error)
	// Delete deletes a group that has no members. A group that does not exist is no error.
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
