package consumerops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/source"
)

const (
	maxExplainedMessages = 20
	// maxSeenTables bounds the names that are kept for a misspelt table.
	maxSeenTables = 1000
)

// Story is what Kafka knows about one row and one consumer.
type Story struct {
	Consumer, Table, Key string
	Since                time.Time

	// Read sets the other fields.
	Messages    []kafkasync.Message // the newest, oldest first
	Letters     []consumer.DeadLetter
	MoreLetters bool // too many rows were open to track them all

	partitions []consumer.PartitionLag
	// changesTopic is the dead-letter topic that has open changes of the row, if one does.
	changesTopic string

	pipeline    string // of the table's last message; "" if there was none
	otherTables map[string]bool
}

// Read reads the topics of some of the consumer's partitions, and its dead letters. explain words
// the error of reading a topic.
func (s *Story) Read(
	ctx context.Context, c consumer.Config, partitions []consumer.PartitionLag, explain func(context.Context, tail.Options, error) error,
) error {
	s.partitions = partitions
	if !slices.ContainsFunc(partitions, func(p consumer.PartitionLag) bool { return p.Done >= 0 }) {
		return &kafkasync.Fault{
			What: fmt.Sprintf("the consumer group %s has no committed offsets in %s", s.Consumer, strings.Join(c.Topics, ", ")),
			Fix:  "check the consumer's name and --topic, or start the consumer",
		}
	}

	s.otherTables = map[string]bool{}
	for _, topic := range slicesx.Distinct(slicesx.Map(partitions, func(p consumer.PartitionLag) string { return p.Topic })) {
		options := tail.Options{
			Brokers:       c.Brokers,
			Properties:    c.Kafka,
			Token:         c.Token,
			Topic:         topic,
			FromBeginning: true,
			Since:         s.Since,
			ToEnd:         true,
		}
		if err := tail.Run(ctx, options, s.note); err != nil {
			return explain(ctx, options, err)
		}
	}
	return s.readDeadLetters(ctx, c)
}

// note keeps a message if it concerns the row and the consumer.
func (s *Story) note(m kafkasync.Message) error {
	if m.Table != s.Table {
		if len(s.otherTables) < maxSeenTables {
			s.otherTables[m.Table] = true
		}
		return nil
	}

	s.pipeline = m.Pipeline
	if m.Op != kafkasync.Truncated && string(m.Key) != s.Key || m.For != "" && m.For != s.Consumer {
		return nil
	}

	// Each partition has a copy of a truncate. It is shown once, as pending if any copy is.
	copyAt := slices.IndexFunc(s.Messages, func(other kafkasync.Message) bool {
		return m.Op == kafkasync.Truncated && other.Op == m.Op && other.Seq == m.Seq && other.Pipeline == m.Pipeline
	})
	switch {
	case copyAt < 0:
		s.Messages = append(s.Messages, m)
	case !s.IsPassed(&m):
		s.Messages[copyAt] = m
	}

	slices.SortStableFunc(s.Messages, func(a, b kafkasync.Message) int { return cmp.Compare(consumer.Version(&a), consumer.Version(&b)) })
	s.Messages = s.Messages[max(0, len(s.Messages)-maxExplainedMessages):]
	return nil
}

// IsPassed reports whether the consumer has committed an offset beyond a message.
func (s *Story) IsPassed(m *kafkasync.Message) bool {
	return slices.ContainsFunc(s.partitions, func(p consumer.PartitionLag) bool {
		return p.Topic == m.Topic && p.Partition == m.Partition && m.Offset < p.Done
	})
}

func (s *Story) readDeadLetters(ctx context.Context, c consumer.Config) error {
	topics := slicesx.Map(s.partitions, func(p consumer.PartitionLag) string { return p.DeadLetters })

	for _, topic := range slicesx.Without(slicesx.Distinct(topics), "") {
		_, err := consumer.OpenDeadLetters(ctx, c, topic, func(d *consumer.DeadLetter) error {
			// A failed truncate or sweep concerns every row.
			if d.Consumer == s.Consumer && TableOf(d) == s.Table && (string(d.Key) == s.Key || d.Key == nil || d.IsSweep()) {
				s.Letters = append(s.Letters, *d)
				if d.ChangeID != "" {
					s.changesTopic = topic
				}
			}
			return nil
		})
		switch {
		case errors.Is(err, consumer.ErrTooManyOpen):
			s.MoreLetters = true
		case err != nil:
			return fmt.Errorf("reading the dead letters of consumer %s: %w", s.Consumer, err)
		}
	}
	return nil
}

// Verdict says what the messages and dead letters mean for the row.
func (s *Story) Verdict() string {
	pending := slicesx.Filter(s.Messages, func(m kafkasync.Message) bool { return !s.IsPassed(&m) })

	switch {
	case len(s.Letters) > 0:
		return "The consumer has failed on this row. Fix the cause that the dead letter names."
	case len(pending) > 0:
		return "The consumer has yet to pass " + human.PluralizeWithoutCommas(len(pending), "message") +
			". 'kafkasync status' says whether it is behind or blocked."
	case len(s.Messages) > 0:
		return "The consumer has passed every message. If its copy is wrong, it has mishandled or skipped one, or a later change had none."
	case s.pipeline == "":
		return "The consumer's topics have no message of this table in that time: " +
			typo.DidYouMean(s.Table, slices.Sorted(maps.Keys(s.otherTables)), "check that TABLE is written as schema.table, or try an earlier --since.")
	}
	return "The row has no message in that time. Check ID, or try an earlier --since. If the row has changed, its change was not published."
}

// ResendCommand returns the command line that sends the row to the consumer again.
func (s *Story) ResendCommand() string {
	if s.changesTopic != "" { // a backfill has no changes
		redrive := quote.Kafkasync("dlq redrive", s.changesTopic).WithFlag("--consumer", s.Consumer).WithFlag("--key", s.Key)
		return redrive.WithFlagIf(true, "--yes").String()
	}

	resend := api.StartBackfill{Pipeline: cmp.Or(s.pipeline, "PIPELINE"), Table: source.PatternOf(s.Table), IDs: []string{s.Key}, For: s.Consumer}
	return resend.CommandLine()
}

// OperationName returns the display name of a message's operation, such as "created".
func OperationName(op kafkasync.Op) string {
	names := map[kafkasync.Op]string{
		kafkasync.Created:   "created",
		kafkasync.Updated:   "updated",
		kafkasync.Deleted:   "deleted",
		kafkasync.Truncated: "truncated",
		kafkasync.Refreshed: "refreshed",
	}
	return cmp.Or(names[op], "-")
}
