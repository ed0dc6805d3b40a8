package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/consumerops"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func newConsumeCmd() *cobra.Command {
	var g consumerGroupFlags
	var options tail.Options
	var selection selectionFlags

	cmd := &cobra.Command{
		Use:   "consume TOPIC",
		Short: "Print the messages of a topic, one per line",
		Long: `Prints each message of a topic as one line: commit time, operation, table, key, value,
sequence number (seq), partition and offset. It starts at the end of the topic and runs
until interrupted. With --until, it starts at the oldest message or at --since, and exits
by itself. It commits offsets only if --group is given.

With --json, each line is an object. Fields that a record lacks are omitted; the value
of a tombstone is null.`,
		Example: `  kafkasync consume products
  kafkasync consume products --from-beginning --limit 10
  kafkasync consume products --key 42 --since 2h --until now
  kafkasync consume products --json | jq -c '{op, id: .value.id}'
  kafkasync consume products --brokers 127.0.0.1:9092`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usageErrorf("consume needs exactly one TOPIC, but was given %s", human.PluralizeWithoutCommas(len(args), "argument"))
			}
			return nil
		},
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error {
			if options.Limit < 0 {
				return usageErrorf("--limit cannot be %d: use a positive number, or 0 for no limit", options.Limit)
			}
			if err := selection.apply(cmd, &options); err != nil {
				return err
			}

			c, err := g.consumerConfig(cmd, "")
			if err != nil {
				return err
			}
			options.Topic = args[0]
			options.Brokers = c.Brokers
			options.Properties = c.Kafka
			options.Token = c.Token

			hasFile := len(g.brokers) == 0 || cmd.Flags().Changed("config")
			show := withSchemaDecoding(cmd, g.file, hasFile, newMessagePrinter(cmd.OutOrStdout(), g.asJSON))
			err = tail.Run(cmd.Context(), options, show)
			if cmd.Context().Err() != nil {
				return nil //nolint:nilerr // interrupted, which is how the command normally ends
			}
			return explainReadError(cmd.Context(), options, err)
		},
	}

	g.addKafkaFlags(cmd)
	selection.addFlags(cmd)
	flags := cmd.Flags()
	flags.BoolVar(&options.FromBeginning, "from-beginning", false, "start at the oldest message instead of the end")
	flags.StringVar(&options.Group, "group", "", "join the consumer group `NAME` and resume from its offsets")
	flags.IntVar(&options.Limit, "limit", 0, "exit after `N` messages; 0 means no limit")
	flags.BoolVar(&g.asJSON, "json", false, "print JSON objects, one per line")
	return cmd
}

// explainReadError adds a suggested remedy to the error of reading a topic, if one is known.
func explainReadError(ctx context.Context, options tail.Options, err error) error {
	var problem ck.Error
	if !errors.As(err, &problem) {
		return err
	}

	switch problem.Code() {
	case ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic:
		return &kafkasync.Fault{
			What: fmt.Sprintf("Kafka at %s has no topic %s", strings.Join(options.Brokers, ","), options.Topic),
			Err:  err,
			Fix:  adviceForMissingTopic(options),
		}
	case ck.ErrTransport, ck.ErrAllBrokersDown, ck.ErrResolve, ck.ErrTimedOut:
		// err does not distinguish rejected credentials from an outage, so probe the brokers.
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		cfg := kafka.Config{Brokers: options.Brokers, Properties: options.Properties, Token: options.Token}
		return cmp.Or(kafka.CheckBrokersReachable(ctx, cfg), err)
	default:
		return err
	}
}

// adviceForMissingTopic names the topics that the user may have meant. Users often type the name of
// a table, whose topic has a prefix or lacks the schema.
func adviceForMissingTopic(options tail.Options) string {
	const maxListed = 20
	const ifCorrect = "if the name is correct, change a row in the topic's table: the first message creates the topic"

	topics, _ := tail.Topics(options) // without them, the rest of the advice still holds
	topics = slices.DeleteFunc(topics, func(topic string) bool { return strings.HasPrefix(topic, "__") })
	similar := slicesx.WithoutFunc(topics, func(topic string) bool {
		return !strings.HasSuffix(topic, "."+options.Topic) && !strings.HasSuffix(options.Topic, "."+topic)
	})
	if near := typo.Nearest(options.Topic, topics); near != "" && len(similar) == 0 {
		similar = []string{near}
	}

	switch {
	case len(similar) == 1:
		return "use the topic " + similar[0] + "; or, " + ifCorrect
	case len(similar) > 1:
		topics = similar
	case len(topics) == 0:
		return "check the topic name; " + ifCorrect
	}
	return "use one of the topics " + human.AbridgedList(topics, maxListed) + "; or, " + ifCorrect
}

func newMessagePrinter(w io.Writer, asJSON bool) func(kafkasync.Message) error {
	return func(m kafkasync.Message) error {
		if asJSON {
			return writeMessageJSON(w, m)
		}
		return writeMessage(w, m)
	}
}

// timeLayoutMillis is RFC 3339 with the precision of a message's commit time.
const timeLayoutMillis = "2006-01-02T15:04:05.000Z07:00"

// writeMessage prints a message as one line of text. It accepts any content, because the topic may
// hold records of other programs.
func writeMessage(w io.Writer, m kafkasync.Message) error {
	var line strings.Builder
	when := "-"
	if !m.Committed.IsZero() {
		when = m.Committed.UTC().Format(timeLayoutMillis)
	}
	table := "-"
	if m.Table != "" {
		table = quoteIfUnprintable([]byte(m.Table))
	}

	key, value := keyAndValueForText(m.Key, m.Value)
	fmt.Fprintf(&line, "%-24s  %-9s  %s  %s  %s", when, consumerops.OperationName(m.Op), table, key, value)
	if m.Changes != nil {
		fmt.Fprintf(&line, "  changes %s", quoteIfUnprintable(m.Changes))
	}
	if m.Seq != 0 {
		fmt.Fprintf(&line, "  seq %d", m.Seq)
	}
	fmt.Fprintf(&line, "  %d@%d", m.Partition, m.Offset)

	if m.Delay != 0 {
		fmt.Fprintf(&line, "  delay %s", m.Delay)
	}
	if m.Delayed != 0 {
		fmt.Fprintf(&line, "  delayed by %s", m.Delayed)
	}
	if m.For != "" {
		fmt.Fprintf(&line, "  for %s", quoteIfUnprintable([]byte(m.For)))
	}
	if m.Routine {
		line.WriteString("  routine")
	}
	if m.Dropped {
		line.WriteString("  the table was dropped")
	}
	if m.Sweep != 0 {
		line.WriteString("  ends a backfill")
	}

	line.WriteByte('\n')
	_, err := io.WriteString(w, line.String())
	return err
}

func keyAndValueForText(key, value []byte) (keyText, valueText string) {
	keyText, valueText = "-", "tombstone"
	if key != nil {
		keyText = quoteIfUnprintable(key)
	}
	if value != nil {
		valueText = quoteIfUnprintable(value)
	}
	return keyText, valueText
}

// quoteIfUnprintable returns text unchanged if all of it is printable, and quoted otherwise, so
// that it neither breaks the line nor controls the terminal.
func quoteIfUnprintable(text []byte) string {
	s := string(text)
	if s == "" || !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return strconv.Quote(s)
	}
	return s
}

// jsonMessage is the --json form of a message. Missing headers are omitted, and times are in
// milliseconds.
type jsonMessage struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`

	Key *string `json:"key"` // null if there is none
	// Value is the record's value: a JSON string if the value is not valid JSON, and null for a
	// tombstone.
	Value json.RawMessage `json:"value"`
	// Changes is the header of that name, encoded like Value.
	Changes json.RawMessage `json:"changes,omitempty"`

	Op       string `json:"op,omitempty"`
	Pipeline string `json:"pipeline,omitempty"`
	Table    string `json:"table,omitempty"`
	Seq      int64  `json:"seq,omitempty"`
	TS       *int64 `json:"ts,omitempty"`
	Pos      string `json:"pos,omitempty"`
	Xid      uint32 `json:"xid,omitempty"`

	Delay   int64  `json:"delay,omitempty"`
	Delayed int64  `json:"delayed,omitempty"`
	For     string `json:"for,omitempty"`
	Routine bool   `json:"routine,omitempty"`
	Sweep   int64  `json:"sweep,omitempty"`
	Dropped bool   `json:"dropped,omitempty"`

	Installation string `json:"installation,omitempty"`
}

// writeMessageJSON prints a message as one line of JSON.
func writeMessageJSON(w io.Writer, m kafkasync.Message) error {
	return writeJSONLine(w, newJSONMessage(&m))
}

func newJSONMessage(m *kafkasync.Message) jsonMessage {
	r := jsonMessage{
		Topic:     m.Topic,
		Partition: m.Partition,
		Offset:    m.Offset,
		Pipeline:  m.Pipeline,
		Table:     m.Table,
		Seq:       m.Seq,
		Pos:       m.Pos,
		Xid:       m.Xid,
		Delay:     m.Delay.Milliseconds(),
		Delayed:   m.Delayed.Milliseconds(),
		For:       m.For,
		Routine:   m.Routine,
		Sweep:     m.Sweep,
		Dropped:   m.Dropped,

		Installation: m.Installation,
	}

	r.Key, r.Value = keyAndValueForJSON(m.Key, m.Value)
	if m.Changes != nil {
		_, r.Changes = keyAndValueForJSON(nil, m.Changes)
	}
	if m.Op != 0 {
		r.Op = m.Op.String()
	}
	if !m.Committed.IsZero() {
		r.TS = new(m.Committed.UnixMilli())
	}
	return r
}

// keyAndValueForJSON returns the key and value of a record for --json. A value that is not valid
// JSON becomes a string.
func keyAndValueForJSON(key, value []byte) (*string, json.RawMessage) {
	if value != nil && !json.Valid(value) {
		value, _ = json.Marshal(string(value)) // marshaling a string cannot fail
	}
	if key == nil {
		return nil, value
	}
	return new(string(key)), value
}
