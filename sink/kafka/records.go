package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/sink"
)

// Records reads records from outside any consumer group, and appends single ones.
type Records struct {
	*scan.Kafka

	cfg Config
}

// NewRecords returns a client that connects when it is first used.
func NewRecords(cfg Config, group string) *Records {
	return &Records{&scan.Kafka{Brokers: cfg.Brokers, Properties: cfg.Properties, Token: cfg.Token, Group: group}, cfg}
}

// Append returns once a record is durable. If the config file allows it, a missing topic is created
// with one partition, whose records never expire.
func (r *Records) Append(ctx context.Context, topic string, key, value []byte) error {
	cfg := r.cfg
	cfg.Topics.Partitions = 1
	cfg.Topics.keepsForever = true

	cfg.Topics.Config = maps.Clone(cfg.Topics.Config)
	delete(cfg.Topics.Config, cleanupPolicy)
	delete(cfg.Topics.Config, retentionTime)

	s, err := Open(ctx, cfg, Options{})
	if err != nil {
		return err
	}

	record := kafkasync.Message{Topic: topic, Key: key, Value: value, Op: kafkasync.Refreshed, Committed: time.Now()}
	err = s.Publish(ctx, []kafkasync.Message{record})
	if isUnknownTopic(err) && !cfg.Topics.Create {
		err = fmt.Errorf("%w: %w", sink.ErrMayNotCreate, err)
	}
	return errors.Join(err, s.Close())
}
