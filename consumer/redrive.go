package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/deadletter"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// DeadLetter is a record of a dead-letter topic.
type DeadLetter struct {
	Partition int32 // in the dead-letter topic
	Offset    int64 // in the dead-letter topic

	Key, Value []byte
	Headers    []kafkasync.Header // the message's own

	Consumer        string    // Config.Name of the consumer that dead-lettered the message
	Topic           string    // the message's topic, to which Redrive sends it back
	SourcePartition int32     // the message's partition in Topic
	SourceOffset    int64     // the message's offset in Topic
	Attempts        int       // handler failures; 0 if the record was undecodable
	At              time.Time // when the message was dead-lettered
	Error           string    // the error of the last attempt
	// ChangeID is set in the letter of an OnChange, which stands for one change and not for its row.
	ChangeID string
}

// IsSweep reports whether the letter stands for a failed sweep. Its key is then that of an
// arbitrary row, and only Error can say which row has failed.
func (d *DeadLetter) IsSweep() bool {
	return slices.ContainsFunc(d.Headers, func(h kafkasync.Header) bool { return h.Key == "sweep" })
}

func (d *DeadLetter) record() broker.Record {
	return broker.Record{Key: d.Key, Value: d.Value, Headers: d.Headers}
}

// toolFor returns the config with which a function that acts for no consumer reaches a topic.
func (c Config) toolFor(topic string) Config {
	return Config{Name: "kafkasync-dead-letters", Topics: []string{topic}, Brokers: c.Brokers, Kafka: c.Kafka, Token: c.Token, Logger: c.Logger}
}

// DeadLetters calls visit for every dead letter in topic, until the end of the topic or until visit
// returns an error. The letters of one partition come in order. Records of other programs are only
// counted, in skipped. It uses the fields Brokers and Kafka of cfg.
func DeadLetters(ctx context.Context, cfg Config, topic string, visit func(*DeadLetter) error) (skipped int, err error) {
	cfg = cfg.toolFor(topic)
	ranges, err := cfg.findDeadLetters(ctx, topic)
	if err != nil {
		return 0, err
	}

	var visitErr error
	err = cfg.newScanner().Read(ctx, ranges, func(i int, r *group.Record) bool {
		letter, isLetter := decodeDeadLetter(ranges[i].Number, r)
		switch {
		case visitErr != nil:
		case isLetter:
			visitErr = visit(letter)
		case !deadletter.IsResolution(r):
			skipped++
		}
		return visitErr == nil
	})
	return skipped, cmp.Or(visitErr, cfg.explainKafkaError(err))
}

// ErrTooManyOpen means that OpenDeadLetters has left out rows, because 100,000 were open at once.
// DeadLetters has them all. The error lasts until DiscardAll has run for their consumer.
var ErrTooManyOpen = errors.New("the dead-letter topic has had too many open rows to track them all")

// OpenDeadLetters is DeadLetters for the rows that have neither succeeded since nor been discarded.
// It visits one letter for each such row of each consumer, and for each such change of an OnChange.
func OpenDeadLetters(ctx context.Context, cfg Config, topic string, visit func(*DeadLetter) error) (skipped int, err error) {
	cfg = cfg.toolFor(topic)
	if _, err := cfg.findDeadLetters(ctx, topic); err != nil {
		return 0, err
	}

	reader := cfg.newScanner()
	defer reader.Close()

	set := deadletter.NewSet(topic, "")
	if err := set.Update(ctx, reader); err != nil {
		return 0, cfg.explainKafkaError(err)
	}

	open := set.OpenOffsets()
	skipped, err = DeadLetters(ctx, cfg, topic, func(d *DeadLetter) error {
		if !open[d.Partition][d.Offset] {
			return nil
		}
		return visit(d)
	})

	for _, summary := range set.Summaries() {
		if summary.More {
			err = cmp.Or(err, ErrTooManyOpen)
		}
	}
	return skipped, err
}

// findDeadLetters returns the offsets that exist in a dead-letter topic.
func (c Config) findDeadLetters(ctx context.Context, topic string) ([]scan.Range, error) {
	o, found, err := c.fetchGroupOffsets(ctx)
	if err != nil {
		return nil, err
	}
	defer o.Close()

	if len(found) == 0 {
		return nil, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("Kafka at %s has no topic %s", strings.Join(c.Brokers, ","), topic),
			Fix:   "specify the dead-letter topic that the application sets in consumer.Config.DeadLetters",
		}
	}

	ranges := slicesx.Map(found, func(p group.Partition) scan.Range {
		return scan.Range{PartitionKey: p.Key(), From: p.Begin, To: p.End}
	})
	return ranges, leaderlessError(found)
}

// decodeDeadLetter decodes a record, and reports whether it is a dead letter.
func decodeDeadLetter(partition int32, r *group.Record) (*DeadLetter, bool) {
	l := &DeadLetter{Partition: partition, Offset: r.Offset, Key: slices.Clone(r.Key), Value: slices.Clone(r.Value)}

	for _, h := range r.Headers {
		text := string(h.Value)
		number := func() int64 {
			n, _ := strconv.ParseInt(text, 10, 64) // 0 if invalid; the number is only displayed
			return n
		}

		switch string(h.Name) {
		case deadletter.HeaderConsumer:
			l.Consumer = text
		case deadletter.HeaderTopic:
			l.Topic = text
		case deadletter.HeaderPartition:
			l.SourcePartition = int32(number())
		case deadletter.HeaderOffset:
			l.SourceOffset = number()
		case deadletter.HeaderAttempts:
			l.Attempts = int(number())
		case deadletter.HeaderAt:
			l.At = time.UnixMilli(number())
		case deadletter.HeaderError:
			l.Error = text
		case deadletter.HeaderChange:
			l.ChangeID = text
		default:
			l.Headers = append(l.Headers, kafkasync.Header{Key: string(h.Name), Value: slices.Clone(h.Value)})
		}
	}
	return l, l.Topic != ""
}

// Redrive sends dead-lettered messages back to their original topics, byte for byte, and returns
// once all are acknowledged. Every consumer of those topics receives them, except that the letter
// of an OnChange is addressed to its own consumer. A letter stays open until its message has
// succeeded. Sending it twice costs work, but does no harm. Redrive refuses a compacted topic. It
// connects with cfg.Brokers, cfg.Kafka and cfg.Token.
func Redrive(ctx context.Context, cfg Config, letters []DeadLetter) error {
	byTopic := map[string][]broker.Record{}
	for i := range letters {
		l := &letters[i]
		byTopic[l.Topic] = append(byTopic[l.Topic], l.record())
	}

	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		first := slices.IndexFunc(letters, func(l DeadLetter) bool { return l.Topic == topic })
		if err := cfg.refuseCompactedTopic(ctx, &letters[first]); err != nil {
			return err
		}

		if err := cfg.sendRecords(ctx, topic, byTopic[topic]); err != nil {
			return fmt.Errorf("sending %d messages back to topic %s: %w", len(byTopic[topic]), topic, err)
		}
	}
	return nil
}

// refuseCompactedTopic keeps an old message from becoming the last record of its key, where it would
// bring back a deleted row or an old payload.
func (c Config) refuseCompactedTopic(ctx context.Context, letter *DeadLetter) error {
	c = c.toolFor(letter.Topic)
	if err := c.prepare(); err != nil {
		return err
	}

	if compacted, err := c.isCompacted(ctx, letter.Topic); err != nil || !compacted {
		return err
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the topic %s is compacted, so it takes no redrive", letter.Topic),
		Risk:  "an old message would replace its row's newest record, or its tombstone",
	}).WithFix("send the current rows instead: " + step.Command(quote.Kafkasync("consumer rebuild", letter.Consumer).String()) +
		"\nthen discard the letters of the rows that no longer exist")
}

// Discard closes the rows of dead letters in topic, without repairing them. It connects as Redrive
// does.
func Discard(ctx context.Context, cfg Config, topic string, letters []DeadLetter) error {
	resolutions := slicesx.Map(letters, func(l DeadLetter) broker.Record {
		return deadletter.ForChange(deadletter.Resolution(l.Consumer, l.Topic, l.record()), l.ChangeID)
	})
	return cfg.sendRecords(ctx, topic, resolutions)
}

// DiscardAll closes all rows of the consumer cfg.Name in a dead-letter topic.
func DiscardAll(ctx context.Context, cfg Config, topic string) error {
	return cfg.sendRecords(ctx, topic, []broker.Record{deadletter.ResolutionOfAll(cfg.Name)})
}

// redriveBatchSize limits the messages handed to the producer at once, because it copies them.
const redriveBatchSize = 1000

func (c Config) sendRecords(ctx context.Context, topic string, records []broker.Record) error {
	c = c.toolFor(topic)
	if err := c.prepare(); err != nil {
		return err
	}

	sender, err := (&kafkaBroker{c}).openSender(ctx, topic, c.refuseMissingTopic)
	if err != nil {
		return c.explainKafkaError(err)
	}
	defer sender.Close()

	for chunk := range slices.Chunk(records, redriveBatchSize) {
		if err := sender.Send(ctx, chunk); err != nil {
			return c.explainKafkaError(err)
		}
	}
	return nil
}
