package leader

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Groups manages the consumer groups of the stores, one for each generation.
type Groups interface {
	// Reset sets the offsets of a group in a topic, as consumer.Reset does.
	Reset(ctx context.Context, group, topic string, to consumer.Start) ([]consumer.PartitionLag, error)
	// Delete deletes a group that has no members. A missing group is not an error.
	Delete(ctx context.Context, group string) error
}

// KafkaGroups implements Groups for real brokers.
type KafkaGroups struct {
	cluster string // the name in the config file
	cfg     kafka.Config
	pool    *group.Pool
}

// NewKafkaGroups returns a KafkaGroups that connects on first use, and disconnects when idle.
func NewKafkaGroups(cfg kafka.Config, cluster string) KafkaGroups {
	return KafkaGroups{cfg: cfg, cluster: cluster, pool: group.NewPool()}
}

// Reset implements Groups.
func (k KafkaGroups) Reset(ctx context.Context, name, topic string, to consumer.Start) ([]consumer.PartitionLag, error) {
	cfg := consumer.Config{
		Brokers: k.cfg.Brokers,
		Kafka:   k.cfg.Properties,
		Token:   k.cfg.Token,
		Topics:  []string{topic},
		Name:    name,
	}
	return consumer.Reset(ctx, cfg.WithPool(k.pool).ForStore(record.GroupPrefix(k.cluster)), to)
}

// Delete implements Groups.
func (k KafkaGroups) Delete(ctx context.Context, name string) error {
	if err := k.pool.Admin(k.cfg.Brokers, name, group.Settings{User: k.cfg.Properties, Token: k.cfg.Token}).DeleteGroup(ctx); err != nil {
		return fmt.Errorf("deleting group %s: %w", name, err)
	}
	return nil
}

// tryDeleteOldConsumerGroup deletes the consumer group of a replaced generation, and
// reports whether it has succeeded or given up. Kafka rejects the deletion while the group has
// members, and always if the ACL is missing.
func (l *Leader) tryDeleteOldConsumerGroup(ctx context.Context, name, generation string) bool {
	const tries = 60
	err := l.deleteConsumerGroup(ctx, name, generation)

	h := l.states.Of(name)
	h.mu.Lock()
	defer h.mu.Unlock()

	if h.groupDeleteAttempts == nil {
		h.groupDeleteAttempts = map[string]int{}
	}
	if h.groupDeleteAttempts[generation]++; err != nil && h.groupDeleteAttempts[generation] < tries {
		return false
	}

	delete(h.groupDeleteAttempts, generation)
	if err != nil {
		l.log.WarnContext(ctx, "the consumer group of a previous reindex could not be deleted, and stays until Kafka expires the group",
			"store", name, "err", err)
	}
	return true
}

func (l *Leader) deleteConsumerGroup(ctx context.Context, name, generation string) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	return l.groups.Delete(ctx, l.stores.Group(name, generation))
}
