package main

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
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

	letters consumerops.Letters
	since   string
}

func (f *dlqFlags) addFlags(cmd *cobra.Command) {
	f.addKafkaFlags(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&f.asJSON, "json", false, "print JSON objects, one per line")
	flags.StringVar(&f.letters.Source, "topic", "", "select only messages whose original topic is `TOPIC`")
	flags.StringVar(&f.letters.Consumer, "consumer", "", "select only messages dead-lettered by consumer `NAME`")
	flags.StringVar(&f.letters.Table, "table", "", "select only messages of `TABLE`, given as schema.table")
	flags.StringVar(&f.letters.Key, "key", "", "select only messages whose key is `KEY`")
	flags.StringVar(&f.since, "since", "", "select only messages dead-lettered at `TIME` or later, such as 2026-11-30T08:00:00Z")
	flags.IntVar(&f.letters.Limit, "limit", 0, "stop after `N` messages in total, reading each partition oldest first; 0 means no limit")
}

func (f *dlqFlags) addAllFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&f.letters.All, "all", false, "select every dead letter, instead of one for each open row")
}

// selectLetters returns the dead letters in topic that match the flags, and the way to Kafka.
func (f *dlqFlags) selectLetters(cmd *cobra.Command, topic string) (_ *consumerops.Letters, c consumer.Config, err error) {
	if c, err = f.consumerConfig(cmd, ""); err != nil {
		return nil, c, err
	}

	f.letters.Topic = topic
	if f.since != "" {
		if f.letters.Since, err = time.Parse(time.RFC3339, f.since); err != nil {
			return nil, c, usageErrorf("--since must be a time such as 2026-11-30T08:00:00Z, not %q", f.since)
		}
	}
	if f.letters.Limit < 0 {
		return nil, c, usageErrorf("--limit cannot be %d: use a positive number, or 0 for no limit", f.letters.Limit)
	}
	return &f.letters, c, nil
}

// warnIfTooMany follows the reading of the letters.
func (f *dlqFlags) warnIfTooMany(cmd *cobra.Command) {
	if f.letters.TooMany {
		cmd.PrintErrln("The topic has had too many open rows to track them all. 'dlq list' and 'dlq redrive' find the others with --all.")
	}
}

// preview lists the selected dead letters for a command without --yes. advice has one %s, for the
// number of messages.
func (f *dlqFlags) preview(cmd *cobra.Command, c consumer.Config, advice string) error {
	listed := 0
	_, err := f.letters.ForEach(cmd.Context(), c, func(d *consumer.DeadLetter) error {
		listed++
		return f.writeDeadLetter(cmd.OutOrStdout(), d)
	})
	if err != nil {
		return err
	}

	f.warnIfTooMany(cmd)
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
			letters, c, err := l.selectLetters(cmd, args[0])
			if err != nil {
				return err
			}

			others, err := letters.ForEach(cmd.Context(), c, func(d *consumer.DeadLetter) error {
				return l.writeDeadLetter(cmd.OutOrStdout(), d)
			})
			l.warnIfTooMany(cmd)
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
			letters, c, err := l.selectLetters(cmd, args[0])
			if err != nil {
				return err
			}

			if !yes {
				return l.preview(cmd, c, "Nothing was sent. Repeat the command with --yes to resend %s.")
			}

			sent, err := letters.Redrive(cmd.Context(), c)
			l.warnIfTooMany(cmd)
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
	Table     string          `json:"table,omitempty"`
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
		Table:     consumerops.TableOf(d),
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
