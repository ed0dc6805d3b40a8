package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func newDLQCmd() *cobra.Command {
	return newParentCmd("dlq", "List, redrive and discard dead letters", "",
		"  kafkasync dlq list products-dead\n  kafkasync dlq redrive products-dead --consumer indexer --yes",
		newDLQListCmd(), newDLQRedriveCmd(), newDLQDiscardCmd())
}

// dlqFlags holds the flags that select dead letters.
type dlqFlags struct {
	consumerGroupFlags

	source, consumer, key, since string
	limit                        int
	all                          bool
}

func (f *dlqFlags) addFlags(cmd *cobra.Command) {
	f.addKafkaFlags(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&f.asJSON, "json", false, "print JSON objects, one per line")
	flags.StringVar(&f.source, "topic", "", "select only messages whose original topic is `TOPIC`")
	flags.StringVar(&f.consumer, "consumer", "", "select only messages dead-lettered by consumer `NAME`")
	flags.StringVar(&f.key, "key", "", "select only messages whose key is `KEY`")
	flags.StringVar(&f.since, "since", "", "select only messages dead-lettered at `TIME` or later, such as 2026-11-30T08:00:00Z")
	flags.IntVar(&f.limit, "limit", 0, "stop after `N` messages in total, reading each partition oldest first; 0 means no limit")
}

func (f *dlqFlags) addAllFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.all, "all", false, "select every dead letter, instead of one for each open row")
}

// forEachDeadLetter calls do for each dead letter in topic that matches the flags. It returns the
// number of records that it skipped because they are not dead letters.
func (f *dlqFlags) forEachDeadLetter(
	cmd *cobra.Command, c consumer.Config, topic string, do func(*consumer.DeadLetter) error,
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

	read := consumer.OpenDeadLetters
	if f.all {
		read = consumer.DeadLetters
	}

	seen := 0
	skipped, err = read(cmd.Context(), c, topic, func(d *consumer.DeadLetter) error {
		if !f.matches(d) || d.At.Before(since) || f.limit > 0 && seen == f.limit {
			return nil
		}
		seen++
		return do(d)
	})

	if errors.Is(err, consumer.ErrTooManyOpen) {
		cmd.PrintErrln("The topic has had too many open rows to track them all. 'dlq list' and 'dlq redrive' find the others with --all.")
		return skipped, nil
	}
	return skipped, err
}

func (f *dlqFlags) matches(d *consumer.DeadLetter) bool {
	isSelected := func(flag, value string) bool { return flag == "" || flag == value }
	return isSelected(f.source, d.Topic) && isSelected(f.consumer, d.Consumer) && isSelected(f.key, string(d.Key))
}

// sendInChunks passes the selected dead letters to send, and returns how many it has accepted.
func (f *dlqFlags) sendInChunks(cmd *cobra.Command, c consumer.Config, topic string, send func([]consumer.DeadLetter) error) (sent int, err error) {
	var chunk []consumer.DeadLetter
	flush := func() error {
		if err := send(chunk); err != nil {
			return fmt.Errorf("the command stopped after %d messages: %w", sent, err)
		}
		sent += len(chunk)
		chunk = chunk[:0]
		return nil
	}

	_, err = f.forEachDeadLetter(cmd, c, topic, func(d *consumer.DeadLetter) error {
		chunk = append(chunk, *d)
		if len(chunk) < 1000 {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	return sent, err
}

// preview lists the selected dead letters for a command without --yes. advice has one %s, for the
// number of messages.
func (f *dlqFlags) preview(cmd *cobra.Command, c consumer.Config, topic, advice string) error {
	listed := 0
	_, err := f.forEachDeadLetter(cmd, c, topic, func(d *consumer.DeadLetter) error {
		listed++
		return f.writeDeadLetter(cmd.OutOrStdout(), d)
	})
	if err != nil {
		return err
	}

	cmd.PrintErrf(advice+"\n", human.PluralizeWithoutCommas(listed, "message"))
	return errReported
}

func newDLQListCmd() *cobra.Command {
	var l dlqFlags

	cmd := &cobra.Command{
		Use:   "list TOPIC",
		Short: "Print the open rows of a dead-letter topic",
		Long: `Prints the newest dead letter of each row that has neither succeeded since nor been
discarded: the time, the consumer, the original topic, partition and offset, the key, the
value, the number of attempts and the error. The records of other programs are skipped;
their count is printed to standard error. A consumer.OnChange has a letter for each change.`,
		Example: `  kafkasync dlq list products-dead
  kafkasync dlq list products-dead --consumer indexer --since 2026-11-30T08:00:00Z --json`,
		Args:              requireArgs("TOPIC"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := l.consumerConfig(cmd, "")
			if err != nil {
				return err
			}

			others, err := l.forEachDeadLetter(cmd, c, args[0], func(d *consumer.DeadLetter) error {
				return l.writeDeadLetter(cmd.OutOrStdout(), d)
			})
			if err == nil && others > 0 {
				cmd.PrintErrf("Skipped %s without dead-letter headers.\n", human.PluralizeWithoutCommas(others, "record"))
			}
			return err
		},
	}

	l.addFlags(cmd)
	l.addAllFlag(cmd)
	return cmd
}

func newDLQRedriveCmd() *cobra.Command {
	var l dlqFlags
	var yes bool

	cmd := &cobra.Command{
		Use:   "redrive TOPIC",
		Short: "Resend dead letters to their original topics",
		Long: `Resends the messages that 'dlq list' shows, byte for byte, to their original topics, where
every consumer receives them. Some consumers then handle an id twice, which is harmless. A
row stays open until its message has succeeded. Without --yes, the command only lists the
messages. Those of a consumer.OnChange reach only that consumer.`,
		Example: `  kafkasync dlq redrive products-dead --consumer indexer
  kafkasync dlq redrive products-dead --topic products --limit 100 --yes`,
		Args:              requireArgs("TOPIC"),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := l.consumerConfig(cmd, "")
			if err != nil {
				return err
			}

			if !yes {
				return l.preview(cmd, c, args[0], "Nothing was sent. Repeat the command with --yes to resend %s.")
			}

			sent, err := l.sendInChunks(cmd, c, args[0], func(chunk []consumer.DeadLetter) error {
				return consumer.Redrive(cmd.Context(), c, chunk)
			})
			if err != nil {
				return err
			}

			_, err = fmt.Fprintf(cmd.OutOrStdout(), "Resent %s.\n", human.PluralizeWithoutCommas(sent, "message"))
			return err
		},
	}

	l.addFlags(cmd)
	l.addAllFlag(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, yesFlagUsage)
	return cmd
}

// writeDeadLetter prints a dead letter as one line.
func (f *dlqFlags) writeDeadLetter(w io.Writer, d *consumer.DeadLetter) error {
	if f.asJSON {
		return writeDeadLetterJSON(w, d)
	}

	key, value := keyAndValueForText(d.Key, d.Value)
	if d.IsSweep() { // its id is that of an arbitrary row
		key, value = "(sweep)", "-"
	}

	if changes := changesOf(d); changes != nil {
		value += "  changes " + quoteIfUnprintable(changes)
	}

	reason := quoteIfUnprintable([]byte(strings.Join(strings.Fields(d.Error), " ")))
	_, err := fmt.Fprintf(w, "%s  %s  %s %d@%d  %s  %s  %s  %s\n",
		d.At.UTC().Format(timeLayoutMillis), quoteIfUnprintable([]byte(d.Consumer)),
		quoteIfUnprintable([]byte(d.Topic)), d.SourcePartition, d.SourceOffset,
		key, value, formatAttempts(d.Attempts), reason)
	return err
}

// changesOf returns a letter's header "changes", or nil.
func changesOf(d *consumer.DeadLetter) []byte {
	for _, h := range d.Headers {
		if h.Key == "changes" {
			return h.Value
		}
	}
	return nil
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
	Sweep     bool            `json:"sweep,omitempty"` // a sweep has failed, and not the row of Key

	Changes  json.RawMessage `json:"changes,omitempty"`
	ChangeID string          `json:"change_id,omitempty"` // only in the letter of an OnChange
}

func writeDeadLetterJSON(w io.Writer, d *consumer.DeadLetter) error {
	return writeJSONLine(w, newDeadLetterJSON(d))
}

func newDeadLetterJSON(d *consumer.DeadLetter) deadLetterJSON {
	line := deadLetterJSON{
		At:        d.At.UnixMilli(),
		Consumer:  d.Consumer,
		Topic:     d.Topic,
		Partition: d.SourcePartition,
		Offset:    d.SourceOffset,
		Attempts:  d.Attempts,
		Error:     d.Error,
		Sweep:     d.IsSweep(),
		ChangeID:  d.ChangeID,
	}
	line.Key, line.Value = keyAndValueForJSON(d.Key, d.Value)
	if changes := changesOf(d); changes != nil {
		_, line.Changes = keyAndValueForJSON(nil, changes)
	}
	return line
}
