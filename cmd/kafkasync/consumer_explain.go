package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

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

func newConsumerExplainCmd() *cobra.Command {
	var g consumerGroupFlags
	var since string

	cmd := &cobra.Command{
		Use:   "explain NAME TABLE ID",
		Short: "Show why a consumer's copy of a row may be stale",
		Long: `Prints the newest messages about one row, including the truncates of its table, and says
for each whether the consumer has passed it. Then it prints the row's open dead letters,
and the command that resends the row. ID is the row's message key.

The command reads all messages of the consumer's topics from --since on.`,
		Example: `  kafkasync consumer explain indexer public.products 42
  kafkasync consumer explain indexer public.order_lines '["acme",7]' --since 168h --topic order_lines`,
		Args:              requireArgs("NAME", "TABLE", "ID"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			story := &rowStory{consumer: args[0], table: args[1], key: args[2]}
			if story.since, err = parsePastTime("--since", since); err != nil {
				return err
			}

			if err := story.gather(cmd, &g); err != nil {
				return err
			}
			if g.asJSON {
				return writeJSON(cmd.OutOrStdout(), story.toJSON())
			}
			return story.write(cmd.OutOrStdout())
		},
	}

	g.addKafkaFlags(cmd)
	flags := cmd.Flags()
	flags.StringSliceVar(&g.topics, "topic", nil, "read only `TOPIC,...` (default: all topics that the consumer has started to read)")
	flags.StringVar(&since, "since", "24h", "read the messages published from `TIME` on: "+timeFlagExamples)
	flags.BoolVar(&g.asJSON, "json", false, "print a JSON object")
	return cmd
}

const (
	maxExplainedMessages = 20
	// maxSeenTables bounds the names that are kept for a misspelt TABLE.
	maxSeenTables = 1000
)

// rowStory is what Kafka knows about one row and one consumer.
type rowStory struct {
	consumer, table, key string
	since                time.Time

	partitions []consumer.PartitionLag
	messages   []kafkasync.Message // the newest, oldest first
	letters    []consumer.DeadLetter
	// changesTopic is the dead-letter topic that has open changes of the row, if one does.
	changesTopic string

	pipeline    string // of the table's last message; "" if there was none
	otherTables map[string]bool
}

func (s *rowStory) gather(cmd *cobra.Command, g *consumerGroupFlags) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), groupTimeout)
	defer cancel()
	c, partitions, err := g.fetchLag(ctx, cmd, s.consumer)
	if err != nil {
		return err
	}

	s.partitions = partitions
	if !slices.ContainsFunc(partitions, func(p consumer.PartitionLag) bool { return p.Done >= 0 }) {
		return &kafkasync.Fault{
			What: fmt.Sprintf("the consumer group %s has no committed offsets in %s", s.consumer, strings.Join(c.Topics, ", ")),
			Fix:  "check the consumer's name and --topic, or start the consumer",
		}
	}

	s.otherTables = map[string]bool{}
	for _, topic := range topicsOf(partitions) {
		options := tail.Options{
			Brokers:       c.Brokers,
			Properties:    c.Kafka,
			Token:         c.Token,
			Topic:         topic,
			FromBeginning: true,
			Since:         s.since,
			ToEnd:         true,
		}
		if err := tail.Run(cmd.Context(), options, s.note); err != nil {
			return explainReadError(cmd.Context(), options, err)
		}
	}
	return s.gatherDeadLetters(cmd, c)
}

// note keeps a message if it concerns the row and the consumer.
func (s *rowStory) note(m kafkasync.Message) error {
	if m.Table != s.table {
		if len(s.otherTables) < maxSeenTables {
			s.otherTables[m.Table] = true
		}
		return nil
	}

	s.pipeline = m.Pipeline
	if m.Op != kafkasync.Truncated && string(m.Key) != s.key || m.For != "" && m.For != s.consumer {
		return nil
	}

	// Each partition has a copy of a truncate. It is shown once, as pending if any copy is.
	copyAt := slices.IndexFunc(s.messages, func(other kafkasync.Message) bool {
		return m.Op == kafkasync.Truncated && other.Op == m.Op && other.Seq == m.Seq && other.Pipeline == m.Pipeline
	})
	switch {
	case copyAt < 0:
		s.messages = append(s.messages, m)
	case !s.isPassed(&m):
		s.messages[copyAt] = m
	}

	slices.SortStableFunc(s.messages, func(a, b kafkasync.Message) int { return cmp.Compare(consumer.Version(&a), consumer.Version(&b)) })
	s.messages = s.messages[max(0, len(s.messages)-maxExplainedMessages):]
	return nil
}

func (s *rowStory) isPassed(m *kafkasync.Message) bool {
	return slices.ContainsFunc(s.partitions, func(p consumer.PartitionLag) bool {
		return p.Topic == m.Topic && p.Partition == m.Partition && m.Offset < p.Done
	})
}

func (s *rowStory) gatherDeadLetters(cmd *cobra.Command, c consumer.Config) error {
	topics := slicesx.Map(s.partitions, func(p consumer.PartitionLag) string { return p.DeadLetters })

	for _, topic := range slicesx.Without(slicesx.Distinct(topics), "") {
		_, err := consumer.OpenDeadLetters(cmd.Context(), c, topic, func(d *consumer.DeadLetter) error {
			isOfTable := slices.ContainsFunc(d.Headers, func(h kafkasync.Header) bool { return h.Key == "table" && string(h.Value) == s.table })

			// A failed truncate or sweep concerns every row.
			if d.Consumer == s.consumer && isOfTable && (string(d.Key) == s.key || d.Key == nil || d.IsSweep()) {
				s.letters = append(s.letters, *d)
				if d.ChangeID != "" {
					s.changesTopic = topic
				}
			}
			return nil
		})
		switch {
		case errors.Is(err, consumer.ErrTooManyOpen):
			cmd.PrintErrln("The consumer has had too many open dead letters to track them all, so this row may have another.")
		case err != nil:
			return fmt.Errorf("reading the dead letters of consumer %s: %w", s.consumer, err)
		}
	}
	return nil
}

// verdict says what the messages and dead letters mean for the row.
func (s *rowStory) verdict() string {
	pending := slicesx.Filter(s.messages, func(m kafkasync.Message) bool { return !s.isPassed(&m) })

	switch {
	case len(s.letters) > 0:
		return "The consumer has failed on this row. Fix the cause that the dead letter names."
	case len(pending) > 0:
		return "The consumer has yet to pass " + human.PluralizeWithoutCommas(len(pending), "message") +
			". 'kafkasync status' says whether it is behind or blocked."
	case len(s.messages) > 0:
		return "The consumer has passed every message. If its copy is wrong, it has mishandled or skipped one, or a later change had none."
	case s.pipeline == "":
		return "The consumer's topics have no message of this table in that time: " +
			typo.DidYouMean(s.table, slices.Sorted(maps.Keys(s.otherTables)), "check that TABLE is written as schema.table, or try an earlier --since.")
	}
	return "The row has no message in that time. Check ID, or try an earlier --since. If the row has changed, its change was not published."
}

func (s *rowStory) resendCommand() string {
	if s.changesTopic != "" { // a backfill has no changes
		redrive := quote.Kafkasync("dlq redrive", s.changesTopic).WithFlag("--consumer", s.consumer).WithFlag("--key", s.key)
		return redrive.WithFlagIf(true, "--yes").String()
	}

	resend := api.StartBackfill{Pipeline: cmp.Or(s.pipeline, "PIPELINE"), Table: source.PatternOf(s.table), IDs: []string{s.key}, For: s.consumer}
	return resend.CommandLine()
}

func (s *rowStory) write(w io.Writer) error {
	var text strings.Builder
	for i := range s.messages {
		state := "pending  "
		if s.isPassed(&s.messages[i]) {
			state = "passed   "
		}
		text.WriteString(state)
		_ = writeMessage(&text, s.messages[i]) // a Builder never fails
	}

	for i := range s.letters {
		text.WriteString("dead     ")
		_ = new(dlqFlags).writeDeadLetter(&text, &s.letters[i])
	}
	if text.Len() > 0 {
		text.WriteByte('\n')
	}

	_, err := fmt.Fprintf(w, "%s%s\nTo resend the row: %s\n", &text, s.verdict(), s.resendCommand())
	return err
}

// rowStoryJSON is the --json form of a rowStory.
type rowStoryJSON struct {
	Messages    []explainedMessageJSON `json:"messages"`
	DeadLetters []deadLetterJSON       `json:"dead_letters"`
	Verdict     string                 `json:"verdict"`
	Resend      string                 `json:"resend"`
}

type explainedMessageJSON struct {
	jsonMessage

	Passed bool `json:"passed"`
}

func (s *rowStory) toJSON() rowStoryJSON {
	messages := slicesx.Map(s.messages, func(m kafkasync.Message) explainedMessageJSON {
		return explainedMessageJSON{newJSONMessage(&m), s.isPassed(&m)}
	})
	letters := slicesx.Map(s.letters, func(d consumer.DeadLetter) deadLetterJSON { return newDeadLetterJSON(&d) })
	return rowStoryJSON{api.EmptyIfNil(messages), api.EmptyIfNil(letters), s.verdict(), s.resendCommand()}
}
