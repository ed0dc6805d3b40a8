package consumer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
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
}

// DeadLetters calls visit for every dead letter in topic, until the end of the topic or until visit
// returns an error. The letters of one partition come in order. Records that are not dead letters
// are only counted, in skipped. It uses the fields Brokers and Kafka of cfg.
func DeadLetters(ctx context.Context, cfg Config, topic string, visit func(*DeadLetter) error) (skipped int, err error) {
	cfg.Name = "kafkasync-dead-letters"
	cfg.Topics = []string{topic}
	cfg.pool = nil // reading needs a client of its own

	o, found, err := cfg.fetchGroupOffsets(ctx)
	if err != nil {
		return 0, err
	}
	defer o.Close()

	if len(found) == 0 {
		return 0, &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("Kafka at %s has no topic %s", strings.Join(cfg.Brokers, ","), topic),
			Fix:   "specify the dead-letter topic that the application sets in consumer.Config.DeadLetters",
		}
	}
	if err := leaderlessError(found); err != nil {
		return 0, err
	}

	positions := make([]rdkafka.Position, len(found))
	for i := range found {
		positions[i] = found[i].Key().At(found[i].Begin)
	}

	partitions, err := o.client.Consumer.Assign(positions)
	for i := 0; err == nil && i < len(partitions); i++ {
		var others int
		others, err = o.readDeadLettersInPartition(ctx, positions[i], partitions[i], visit)
		skipped += others
	}
	return skipped, cfg.explainKafkaError(err)
}

func (o *offsetClient) readDeadLettersInPartition(
	ctx context.Context, position rdkafka.Position, p *rdkafka.Partition, each func(*DeadLetter) error,
) (others int, err error) {
	defer p.Close()
	var records rdkafka.Records
	for {
		if err := p.ReadFetchedRecords(&records, 100, maxBatchBytes); err != nil {
			return others, fmt.Errorf("reading partition %d of topic %s: %w", position.Partition, position.Topic, err)
		}

		for i := range records.Len() {
			letter, ok := decodeDeadLetter(position.Partition, &records, i)
			if !ok {
				others++
				continue
			}
			if err := each(letter); err != nil {
				return others, err
			}
		}

		if _, reached := records.PartitionEndOffset(); reached {
			return others, nil
		}
		if records.Len() > 0 {
			continue
		}

		if ctx.Err() != nil {
			return others, fmt.Errorf("reading topic %s: %w", position.Topic, context.Cause(ctx))
		}
		if problem, ok := o.client.Consumer.Poll(20 * time.Millisecond).(ck.Error); ok && problem.IsFatal() {
			return others, problem
		}
	}
}

// decodeDeadLetter decodes a record, and reports whether it is a dead letter.
func decodeDeadLetter(partition int32, records *rdkafka.Records, i int) (*DeadLetter, bool) {
	l := &DeadLetter{
		Partition: partition,
		Offset:    records.Offset(i),
		Key:       slices.Clone(records.Key(i)),
		Value:     slices.Clone(records.Value(i)),
	}

	for name, value := range records.Headers(i) {
		text := string(value)
		number := func() int64 {
			n, _ := strconv.ParseInt(text, 10, 64) // 0 if invalid; the number is only displayed
			return n
		}

		switch string(name) {
		case deadConsumer:
			l.Consumer = text
		case deadTopic:
			l.Topic = text
		case deadPartition:
			l.SourcePartition = int32(number())
		case deadOffset:
			l.SourceOffset = number()
		case deadAttempts:
			l.Attempts = int(number())
		case deadAt:
			l.At = time.UnixMilli(number())
		case deadError:
			l.Error = text
		default:
			l.Headers = append(l.Headers, kafkasync.Header{Key: string(name), Value: slices.Clone(value)})
		}
	}
	return l, l.Topic != ""
}

// Redrive sends dead-lettered messages back to their original topics, byte for byte, and returns
// once all are acknowledged. Every consumer of those topics receives them. The messages also stay
// in the dead-letter topic, so a second call sends them again, which costs work but does no harm.
// Redrive connects with cfg.Brokers, cfg.Kafka and cfg.Token.
func Redrive(ctx context.Context, cfg Config, letters []DeadLetter) error {
	byTopic := map[string][]broker.Record{}
	for i := range letters {
		l := &letters[i]
		byTopic[l.Topic] = append(byTopic[l.Topic], broker.Record{Key: l.Key, Value: l.Value, Headers: l.Headers})
	}

	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		if err := cfg.resendDeadLettersTo(ctx, topic, byTopic[topic]); err != nil {
			return fmt.Errorf("sending %d messages back to topic %s: %w", len(byTopic[topic]), topic, err)
		}
	}
	return nil
}

// redriveBatchSize limits the messages handed to the producer at once, because it copies them.
const redriveBatchSize = 1000

func (c Config) resendDeadLettersTo(ctx context.Context, topic string, letters []broker.Record) error {
	c.Name = "kafkasync-dead-letters"
	c.Topics = []string{topic}
	if err := c.prepare(); err != nil {
		return err
	}

	sender, err := (&kafkaBroker{c}).OpenSender(ctx, topic)
	if err != nil {
		return c.explainKafkaError(err)
	}
	defer sender.Close()

	for chunk := range slices.Chunk(letters, redriveBatchSize) {
		if err := sender.Send(ctx, chunk); err != nil {
			return c.explainKafkaError(err)
		}
	}
	return nil
}
