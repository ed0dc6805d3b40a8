// Package tail reads a topic to display its messages.
//
// It reads every record from the start offsets onward, in order within each partition. Without a
// consumer group it changes nothing on the brokers: it joins no group, commits nothing and creates
// no topic.
package tail

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// pollTimeout limits each poll, and thus how long Run takes to notice that ctx has ended.
const pollTimeout = 100 * time.Millisecond

// metadataTimeout limits each request for metadata before reading.
const metadataTimeout = 10 * time.Second

// Options configure Run.
type Options struct {
	Brokers       []string
	Properties    map[string]string // librdkafka properties, as under kafka.config
	Token         rdkafka.TokenFunc // for SASL/OAUTHBEARER; may be nil
	Topic         string
	FromBeginning bool      // default is the end; committed offsets take precedence
	Group         string    // optional consumer group to join and commit for
	Limit         int       // stop after this many records; 0 means no limit
	Start         StartFunc // without a group, replaces the default; may be nil

	// These are for reading without a group. Times are those of publishing, and may be zero.
	Since time.Time // replaces any other start
	ToEnd bool      // stop at the topic's present end, or at Until
	Until time.Time
	Wants func(*kafkasync.Message) bool // selects the records for fn and Limit; may be nil
}

// StartFunc returns the first offset to read in one of a topic's partitions, given its end.
type StartFunc func(partition int32, partitions int, end int64) int64

// Run calls fn with each record. It returns nil after Limit records or at the end, ctx's error when
// ctx ends, or the first other error. For a record that kafkasync did not write, Run fills in only
// the message fields that the record has. A known header with an invalid value is an error. With a
// group, a record is committed only after fn has returned nil for it. fn may retain the message.
func Run(ctx context.Context, opts Options, fn func(kafkasync.Message) error) (err error) {
	consumer, err := ck.NewConsumer(consumerConfig(opts))
	if err != nil {
		return fmt.Errorf("opening a consumer: %w", err)
	}
	defer func() {
		if closing := consumer.Close(); closing != nil && err == nil {
			err = fmt.Errorf("closing the consumer: %w", closing)
		}
	}()
	defer rdkafka.RenewTokens(consumer, opts.Token)()

	var unfinished ends
	if opts.Group != "" {
		err = consumer.Subscribe(opts.Topic, nil)
	} else {
		unfinished, err = assignAllPartitions(ctx, consumer, opts)
	}
	if err != nil {
		return fmt.Errorf("starting to read topic %s: %w", opts.Topic, err)
	}

	return pollRecords(ctx, consumer, opts, unfinished, fn)
}

func consumerConfig(opts Options) *ck.ConfigMap {
	m := ck.ConfigMap{
		// librdkafka requires a group.id, even if no group is joined.
		"group.id":                           "kafkasync-consume",
		"enable.auto.commit":                 opts.Group != "",
		"enable.auto.offset.store":           false,
		"allow.auto.create.topics":           false,
		"enable.partition.eof":               opts.ToEnd, // the last offsets may be compacted away
		"go.logs.channel.enable":             false,
		"log_level":                          0, // the calls return the errors that matter
		"topic.metadata.refresh.interval.ms": 10000,
	}

	properties := rdkafka.DefaultProperties("kafkasync-consume")
	maps.Copy(properties, opts.Properties)
	for name, value := range properties {
		m[name] = value // producer-only properties are harmless here
	}
	m["bootstrap.servers"] = strings.Join(opts.Brokers, ",")

	switch {
	case opts.Group == "":
		// assignAllPartitions sets explicit offsets. An automatic reset would silently skip or
		// repeat records.
		m["auto.offset.reset"] = "error"
	case opts.FromBeginning:
		m["group.id"] = opts.Group
		m["auto.offset.reset"] = "earliest"
	default:
		m["group.id"] = opts.Group
		m["auto.offset.reset"] = "latest"
	}
	return &m
}

// assignAllPartitions assigns all partitions at explicit offsets fetched from the brokers, so that
// every record published after it returns is read.
func assignAllPartitions(ctx context.Context, consumer *ck.Consumer, opts Options) (unfinished ends, _ error) {
	spans, err := fetchSpans(ctx, consumer, opts)
	if err == nil {
		err = narrowToTimes(consumer, opts, spans)
	}
	if err != nil {
		return nil, err
	}

	if opts.ToEnd {
		unfinished = ends{}
	}
	var positions []ck.TopicPartition
	for partition, s := range spans {
		positions = append(positions, ck.TopicPartition{Topic: &opts.Topic, Partition: partition, Offset: ck.Offset(s.from)})
		if opts.ToEnd && s.from < s.to {
			unfinished[partition] = s.to
		}
	}
	return unfinished, consumer.Assign(positions)
}

// fetchSpans returns, by partition, the offsets from the start that opts asks for to the end.
func fetchSpans(ctx context.Context, consumer *ck.Consumer, opts Options) (map[int32]*span, error) {
	timeout := int(metadataTimeout.Milliseconds())
	metadata, err := consumer.GetMetadata(&opts.Topic, false, timeout)
	if err != nil {
		return nil, fmt.Errorf("fetching the topic's partitions from Kafka at %s: %w", strings.Join(opts.Brokers, ","), err)
	}

	topic := metadata.Topics[opts.Topic]
	if topic.Error.Code() != ck.ErrNoError {
		return nil, topic.Error
	}

	spans := map[int32]*span{}
	for _, p := range topic.Partitions {
		low, high, err := fetchWatermarks(ctx, consumer, opts.Topic, p.ID)
		if err != nil {
			return nil, fmt.Errorf("fetching the end offset of partition %d: %w", p.ID, err)
		}

		at := high
		if opts.FromBeginning {
			at = low
		} else if opts.Start != nil {
			at = max(low, opts.Start(p.ID, len(topic.Partitions), high))
		}
		spans[p.ID] = &span{at, high}
	}
	return spans, nil
}

// fetchWatermarks returns a partition's start and end offsets. It retries, because the partitions
// of a new topic are briefly leaderless.
func fetchWatermarks(ctx context.Context, consumer *ck.Consumer, topic string, partition int32) (low, high int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, metadataTimeout)
	defer cancel()
	for {
		low, high, err = consumer.QueryWatermarkOffsets(topic, partition, int(metadataTimeout.Milliseconds()))
		if !rdkafka.IsCode(err, ck.ErrNotLeaderForPartition, ck.ErrLeaderNotAvailable) || !wait.For(ctx, pollTimeout) {
			return low, high, err
		}
	}
}

func pollRecords(ctx context.Context, consumer *ck.Consumer, opts Options, unfinished ends, fn func(kafkasync.Message) error) error {
	seen := 0
	deliver := func(m kafkasync.Message) error {
		if opts.Wants != nil && !opts.Wants(&m) {
			return nil
		}
		seen++
		return fn(m)
	}

	for (opts.Limit == 0 || seen < opts.Limit) && !unfinished.areReached() {
		if ctx.Err() != nil {
			return fmt.Errorf("reading topic %s: %w", opts.Topic, context.Cause(ctx))
		}

		switch e := consumer.Poll(int(pollTimeout.Milliseconds())).(type) {
		case *ck.Message:
			if e.TopicPartition.Error == nil && !unfinished.admit(e.TopicPartition) {
				continue
			}
			if err := deliverRecord(consumer, opts, e, deliver); err != nil {
				return err
			}
		case ck.PartitionEOF:
			delete(unfinished, e.Partition)
		case ck.Error:
			// librdkafka looks for the coordinator of its group.id even if it joins no group.
			harmless := opts.Group == "" && e.Code() == ck.ErrGroupAuthorizationFailed
			permanent := rdkafka.IsCode(e, ck.ErrUnknownTopicOrPart, ck.ErrUnknownTopic, ck.ErrTopicAuthorizationFailed,
				ck.ErrGroupAuthorizationFailed, ck.ErrAuthentication, ck.ErrAllBrokersDown)
			// The retention has overtaken the reader, so that partition would never end.
			permanent = permanent || opts.ToEnd && e.Code() == ck.ErrAutoOffsetReset
			if e.IsFatal() || permanent && !harmless {
				return fmt.Errorf("reading topic %s: %w", opts.Topic, e)
			}
		}
	}
	return nil
}

func deliverRecord(consumer *ck.Consumer, opts Options, record *ck.Message, fn func(kafkasync.Message) error) error {
	if record.TopicPartition.Error != nil {
		return fmt.Errorf("reading topic %s: %w", opts.Topic, record.TopicPartition.Error)
	}

	message, err := decode(record)
	if err != nil {
		return fmt.Errorf("reading %s: %w", record.TopicPartition, err)
	}
	if err := fn(message); err != nil {
		return err
	}

	if opts.Group == "" {
		return nil
	}
	if _, err := consumer.StoreMessage(record); err != nil && !rdkafka.IsCode(err, ck.ErrState) {
		// ErrState is ignored: it means that the partition has been reassigned meanwhile.
		return fmt.Errorf("storing the consumer offset %s: %w", record.TopicPartition, err)
	}
	return nil
}

func decode(record *ck.Message) (kafkasync.Message, error) {
	m := kafkasync.Message{
		Topic:     *record.TopicPartition.Topic,
		Partition: record.TopicPartition.Partition,
		Offset:    int64(record.TopicPartition.Offset),
		Key:       record.Key,
		Value:     record.Value,
	}

	for _, h := range record.Headers {
		if err := m.SetHeader(h.Key, h.Value); err != nil {
			return m, err
		}
	}
	return m, nil
}
