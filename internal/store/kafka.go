package store

import (
	"context"
	"sync"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// Client holds all of a store's calls to Kafka. Tests replace them.
type Client struct {
	NewConsumer func(consumer.Config) (*consumer.Consumer, error)
	Lag         func(context.Context, consumer.Config) ([]consumer.PartitionLag, error)
	Barrier     func(context.Context, consumer.Config) error
	Tail        func(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error
	NewEnds     func() Ends
}

// KafkaClient returns the Client for real brokers.
func KafkaClient() Client {
	return Client{
		NewConsumer: consumer.New, Lag: consumer.Lag, Barrier: consumer.Barrier, Tail: tail.Run,
		NewEnds: func() Ends { return &topicEnds{} },
	}
}

// Ends queries the first and last offsets of partitions.
type Ends interface {
	// Of returns the partitions of a group's topics.
	Of(ctx context.Context, group *consumer.Config) ([]rdkafka.Standing, error)
	// Close must not be called during Of.
	Close()
}

// barrier returns once the fill has handled every message that its topic contains now.
func (f *fill) barrier(ctx context.Context) error { return f.store.cfg.Client.Barrier(ctx, f.group) }

// tail reads a topic from shortly before its end, because an edit may have arrived before the store
// noticed its backlog.
func (s *Store) tail(ctx context.Context, topic string, each func(kafkasync.Message) error) error {
	options := tail.Options{Brokers: s.cfg.Brokers, Properties: s.cfg.Kafka, Token: s.cfg.Token, Topic: topic, Rewind: maxEdits}
	return s.cfg.Client.Tail(ctx, options, each)
}

// topicEnds implements Ends. It reuses its client, because connecting takes longer than the rest of
// a 'store wait'.
type topicEnds struct {
	mu    sync.Mutex
	admin *rdkafka.Admin
}

func (e *topicEnds) Of(ctx context.Context, group *consumer.Config) (partitions []rdkafka.Standing, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.admin == nil {
		if e.admin, err = rdkafka.NewAdmin("kafkasync-store", group.Brokers, group.Kafka, group.Token); err != nil {
			return nil, err
		}
	}
	offsets := rdkafka.Offsets{Admin: e.admin}
	if partitions, err = offsets.Partitions(ctx, group.Topics); err == nil {
		err = offsets.Bounds(ctx, partitions)
	}
	if err != nil { // a new client reads renewed certificates
		e.Close()
	}
	return partitions, err
}

func (e *topicEnds) Close() {
	if e.admin != nil {
		rdkafka.Release(e.admin.Close)
		e.admin = nil
	}
}
