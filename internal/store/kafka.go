package store

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// Client holds the functions through which a store accesses Kafka. Tests replace them.
type Client struct {
	// NewConsumer returns a consumer. A standalone consumer reads all partitions without joining
	// its group, and shares a Kafka client with others.
	NewConsumer func(cfg consumer.Config, standalone bool) (*consumer.Consumer, error)
	Lag         func(context.Context, consumer.Config) ([]consumer.PartitionLag, error)
	Barrier     func(context.Context, consumer.Config) error
	Tail        func(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error
	// Ends returns the partitions of a group's topics, with their first and last offsets. It
	// includes leaderless partitions, whose offsets are unknown.
	Ends func(context.Context, consumer.Config) ([]rdkafka.PartitionOffsets, error)
}

// KafkaClient returns the Client for real brokers. All stores that use the returned Client share
// Kafka clients, so they must have the same brokers and credentials.
func KafkaClient() Client {
	pool := group.NewPool()
	return Client{
		NewConsumer: func(cfg consumer.Config, standalone bool) (*consumer.Consumer, error) {
			if standalone {
				return consumer.New(cfg.WithPool(pool.Standalone()))
			}
			return consumer.New(cfg.WithPool(pool))
		},
		Lag: func(ctx context.Context, cfg consumer.Config) ([]consumer.PartitionLag, error) {
			return consumer.Lag(ctx, cfg.WithPool(pool))
		},
		Barrier: func(ctx context.Context, cfg consumer.Config) error { return consumer.Barrier(ctx, cfg.WithPool(pool)) },
		Tail:    tail.Run,
		Ends: func(ctx context.Context, cfg consumer.Config) ([]rdkafka.PartitionOffsets, error) {
			return pool.Admin(cfg.Brokers, cfg.Name, group.Settings{User: cfg.Kafka, Token: cfg.Token}).EndOffsets(ctx, cfg.Topics)
		},
	}
}
