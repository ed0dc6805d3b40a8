package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func newDLQCmd() *cobra.Command {
	return newParentCmd("dlq", "List and redrive dead letters", "",
		"  kafkasync dlq list products-dead\n  kafkasync dlq redrive products-dead --consumer indexer --yes", newDLQListCmd(), newDLQRedriveCmd())
}

// dlqFlags holds the flags that select dead letters.
type dlqFlags struct {
	consumerGroupFlags

	source, consumer, since string
	limit                   int
}

func (f *dlqFlags) addFlags(cmd *cobra.Command) {
	f.addKafkaFlags(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&f.asJSON, "json", false, "print JSON objects, one per line")
	flags.StringVar(&f.source, "topic", "", "select only messages whose original topic is `TOPIC`")
	flags.StringVar(&f.consumer, "consumer", "", "select only messages dead-lettered by consumer `NAME`")
	flags.StringVar(&f.since, "since", "", "select only messages dead-lettered at `TIME` or later, such as 2026-11-30T08:00:00Z")
	flags.IntVar(&f.limit, "limit", 0, "stop after `N` messages in total, reading each partition oldest first; 0 means no limit")
}

// forEachDeadLetter calls do for each dead letter in topic that matches the flags. It returns the
// number of records that it skipped because they are not dead letters.
func (f *dlqFlags) forEachDeadLetter(
	ctx context.Context, c consumer.Config, topic string, do func(*consumer.DeadLetter) error,
) (skipped int, err error) {
	var since time.Time
	if f.since != "" {
		if since, err = time.Parse(time.RFC3339, f.since); err != nil {
			return 0, usageErrorf("--since must be a time such as 2026-11-30T08:00:00Z, not %q", f.since)
		}
	}
	if f.limit < 0 {
		return 0, usageErrorf("--limit cannot be %d: use a positive number, or 0 for no limit", f.limit)
	}

	seen := 0
	return consumer.DeadLetters(ctx, c, topic, func(d *consumer.DeadLetter) error {
		filtered := f.source != "" && d.Topic != f.source || f.consumer != "" && d.Consumer != f.consumer || d.At.Before(since)
		if filtered || f.limit > 0 && seen == f.limit {
			return nil
		}
		seen++
		return do(d)
	})
}

func newDLQListCmd() *cobra.Command {
	var l dlqFlags

	cmd := &cobra.Command{
		Use:   "list TOPIC",
		Short: "Print the messages of a dead-letter topic",
		Long: `Prints each message that a consumer of the Go library has dead-lettered: the time, the
consumer, the original topic, partition and offset, the number of attempts, the key, the
value and the error. Other records in the topic are skipped; their count is printed to
standard error.`,
		Example: `  kafkasync dlq list products-dead
  kafkasync dlq list products-dead --consumer indexer --since 2026-11-30T08:00:00Z --json`,
		Args:              requireArgs("TOPIC"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := l.consumerConfig(cmd, "")
			if err != nil {
				return err
			}

			others, err := l.forEachDeadLetter(cmd.Context(), c, args[0], func(d *consumer.DeadLetter) error {
				return l.writeDeadLetter(cmd.OutOrStdout(), d)
			})
			if err == nil && others > 0 {
				cmd.PrintErrf("Skipped %s without dead-letter headers.\n", human.PluralizeWithoutCommas(others, "record"))
			}
			return err
		},
	}

	l.addFlags(cmd)
	return cmd
}

func newDLQRedriveCmd() *cobra.Command {
	var l dlqFlags
	var yes bool

	cmd := &cobra.Command{
		Use:   "redrive TOPIC",
		Short: "Resend dead letters to their original topics",
		Long: `Resends messages, byte for byte, to their original topics, where every consumer receives
them. Some consumers then handle an id twice, which is harmless. Dead letters stay in
the dead-letter topic until its retention expires: use --since to resend only those
added since the last redrive. Without --yes, the command only lists the messages.`,
		Example: `  kafkasync dlq redrive products-dead --consumer indexer
  kafkasync dlq redrive products-dead --topic products --limit 100 --yes`,
		Args:              requireArgs("TOPIC"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := l.consumerConfig(cmd, "")
			if err != nil {
				return err
			}

			var sent int
			var chunk []consumer.DeadLetter
			flush := func() error {
				if err := consumer.Redrive(cmd.Context(), c, chunk); err != nil {
					return fmt.Errorf("the redrive stopped after %d messages were resent: %w", sent, err)
				}
				sent += len(chunk)
				chunk = chunk[:0]
				return nil
			}

			_, err = l.forEachDeadLetter(cmd.Context(), c, args[0], func(d *consumer.DeadLetter) error {
				if !yes {
					sent++
					return l.writeDeadLetter(cmd.OutOrStdout(), d)
				}
				chunk = append(chunk, *d)
				if len(chunk) < 1000 {
					return nil
				}
				return flush()
			})
			if err == nil {
				err = flush()
			}
			if err != nil {
				return err
			}

			if !yes {
				cmd.PrintErrf("Nothing was sent. Repeat the command with --yes to resend %s.\n",
					human.PluralizeWithoutCommas(sent, "message"))
				return errReported
			}
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "Resent %s.\n", human.PluralizeWithoutCommas(sent, "message"))
			return err
		},
	}

	l.addFlags(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, yesFlagUsage)
	return cmd
}

// writeDeadLetter prints a dead letter as one line.
func (f *dlqFlags) writeDeadLetter(w io.Writer, d *consumer.DeadLetter) error {
	if f.asJSON {
		return writeDeadLetterJSON(w, d)
	}

	key, value := keyAndValueForText(d.Key, d.Value)
	reason := quoteIfUnprintable([]byte(strings.Join(strings.Fields(d.Error), " ")))
	_, err := fmt.Fprintf(w, "%s  %s  %s %d@%d  %s  %s  %s  %s\n",
		d.At.UTC().Format(timeLayoutMillis), quoteIfUnprintable([]byte(d.Consumer)),
		quoteIfUnprintable([]byte(d.Topic)), d.SourcePartition, d.SourceOffset,
		key, value, formatAttempts(d.Attempts), reason)
	return err
}

func formatAttempts(n int) string {
	if n == 0 {
		return "unreadable"
	}
	return human.PluralizeWithoutCommas(n, "attempt")
}

// deadLetterJSON is a dead letter as --json shows it.
type deadLetterJSON struct {
	At        int64           `json:"at"` // milliseconds
	Consumer  string          `json:"consumer"`
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	Offset    int64           `json:"offset"`
	Key       *string         `json:"key"`
	Value     json.RawMessage `json:"value"` // a string if it is not valid JSON
	Attempts  int             `json:"attempts"`
	Error     string          `json:"error"`
}

func writeDeadLetterJSON(w io.Writer, d *consumer.DeadLetter) error {
	line := deadLetterJSON{
		At:        d.At.UnixMilli(),
		Consumer:  d.Consumer,
		Topic:     d.Topic,
		Partition: d.SourcePartition,
		Offset:    d.SourceOffset,
		Attempts:  d.Attempts,
		Error:     d.Error,
	}
	line.Key, line.Value = keyAndValueForJSON(d.Key, d.Value)
	return writeJSONLine(w, line)
}
