// Package consumerops explains a consumer's stale row, and redrives, discards and skips its
// messages. It talks only to Kafka. The command line uses Story and Letters with its own
// connection, and the leader uses them through Commands, for the status page.
package consumerops

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// Commands executes the admin commands about consumers. Its caller checks the names in them.
type Commands struct {
	Kafka consumer.Config // only Brokers, Kafka and Token
}

func (c *Commands) configOf(group string, topics ...string) consumer.Config {
	cfg := c.Kafka
	cfg.Name = group
	cfg.Topics = topics
	return cfg
}

// Explain looks for a row in some of a consumer's topics.
func (c *Commands) Explain(ctx context.Context, cmd api.ExplainRow, topics []string) (api.Result, error) {
	cfg := c.configOf(cmd.Group, topics...)
	partitions, err := consumer.Lag(ctx, cfg)
	if len(partitions) == 0 && err != nil { // otherwise only some partitions have no leader
		return api.Result{}, err
	}

	story := &Story{Consumer: cmd.Group, Table: cmd.Table, Key: cmd.ID, Since: time.Now().Add(-cmd.Period())}
	err = story.Read(ctx, cfg, partitions, func(_ context.Context, o tail.Options, err error) error {
		return fmt.Errorf("reading topic %s: %w", o.Topic, err)
	})
	if err != nil {
		return api.Result{}, err
	}

	row := &api.RowStory{
		Messages:    []api.RowMessage{},
		DeadLetters: api.EmptyIfNil(slicesx.Map(story.Letters, describeLetter)),
		Resend:      story.ResendCommand(),
	}
	for i := range story.Messages {
		m := &story.Messages[i]
		row.Messages = append(row.Messages, api.RowMessage{
			Topic:     m.Topic,
			Partition: m.Partition,
			Offset:    m.Offset,
			Op:        OperationName(m.Op),
			Committed: m.Committed,
			Passed:    story.IsPassed(m),
		})
	}

	text := story.Verdict()
	if story.MoreLetters {
		text += " The consumer has had too many open dead letters to track them all, so this row may have another."
	}
	return api.Result{Done: true, Text: text, Row: row}, nil
}

func describeLetter(d consumer.DeadLetter) api.DeadLetter {
	return api.DeadLetter{Source: d.Topic, Table: TableOf(&d), Sweep: d.IsSweep(), Error: d.Error, At: d.At}.WithKey(string(d.Key), false)
}

// SettleLetters redrives or discards open dead letters.
func (c *Commands) SettleLetters(ctx context.Context, cmd api.SettleLetters) (api.Result, error) {
	letters := &Letters{Topic: cmd.Topic, Consumer: cmd.Group, Source: cmd.Source, Table: cmd.Table, Key: cmd.Key}

	settle, text := letters.Redrive, "Resent %s. A row stays open until its message has succeeded."
	if cmd.Discard {
		settle, text = letters.Discard, "Discarded %s."
	}

	n, err := settle(ctx, c.configOf(cmd.Group))
	if err != nil {
		return api.Result{}, err
	}

	text = fmt.Sprintf(text, human.Pluralize(n, "message"))
	if letters.TooMany && !cmd.Discard {
		text += " The topic has had too many open rows to track them all: 'kafkasync dlq redrive' finds the others with --all."
	}
	return api.Result{Done: true, Text: text}, nil
}

// Skip moves a consumer past its next message of a partition.
func (c *Commands) Skip(ctx context.Context, cmd api.SkipMessage) (api.Result, error) {
	if err := consumer.Skip(ctx, c.configOf(cmd.Group), cmd.Topic, cmd.Partition, cmd.Offset); err != nil {
		return api.Result{}, err
	}

	text := fmt.Sprintf("Consumer %s will resume at offset %d of partition %d of topic %s.",
		cmd.Group, cmd.Offset+1, cmd.Partition, cmd.Topic)
	return api.Result{Done: true, Text: text}, nil
}
