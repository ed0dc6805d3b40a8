package kafka

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/sink"
)

// A broker limits the size of a record batch, not of a message, and its refusal names neither the
// limit nor a record. Neither producer splits a refused batch. So the Sink fails, and the Sinks
// that replace it send smaller batches, until those pass or a message is refused alone. Reading the
// topic's limit instead would need another ACL, and would miss segment.bytes.
const (
	// defaultBatchBytes is the default of librdkafka's batch.size and message.max.bytes.
	defaultBatchBytes = 1_000_000
	// minBatchBytes leaves no room for a second record.
	minBatchBytes = 100
	// batchDivisor is above 2, because each attempt repeats the messages since the checkpoint.
	batchDivisor = 4
)

func isTooLarge(err error) bool {
	return rdkafka.IsCode(err, ck.ErrMsgSizeTooLarge, ck.ErrRecordListTooLarge)
}

// batchBytes returns the size up to which the producers fill a record batch.
func (c Config) batchBytes() int64 {
	size := func(property string) int64 {
		n, _ := strconv.ParseInt(c.Properties[property], 0, 64) // librdkafka reports an invalid one
		return cmp.Or(n, defaultBatchBytes)
	}

	return min(size("batch.size"), size("message.max.bytes"))
}

// withBatchLimit returns the settings with batches of at most limit bytes. 0 means no limit.
func (c Config) withBatchLimit(limit int64) Config {
	if limit == 0 || limit >= c.batchBytes() {
		return c
	}

	properties := map[string]string{}
	maps.Copy(properties, c.Properties)
	properties["batch.size"] = strconv.FormatInt(limit, 10)
	c.Properties = properties

	return c
}

func (c Config) compresses() bool {
	codec := cmp.Or(c.Properties["compression.type"], c.Properties["compression.codec"], "none")
	return codec != "none"
}

// refusedSizeFault describes a record batch that a broker has refused as too large.
func (s *Sink) refusedSizeFault(refused *deliveryError, msgs []kafkasync.Message) error {
	largest, total := measureTopic(msgs, refused.topic)
	batch := min(s.cfg.batchBytes(), total)

	// If no batch was larger than one message, that message is too large. With compression, a
	// batch of other messages can have been larger after all.
	fillsBatch := recordBytes(largest) >= batch && !s.cfg.compresses()
	isOnlyMessage := recordBytes(largest) >= total
	if fillsBatch || isOnlyMessage || batch <= minBatchBytes {
		s.health.clearBatchLimit()
		return s.tooLargeFault(refused.err, largest)
	}

	limit := max(batch/batchDivisor, minBatchBytes)
	s.health.limitBatches(refused.topic, limit)

	return &kafkasync.Fault{
		Class: kafkasync.Retry,
		What:  fmt.Sprintf("a batch of up to %d bytes is too large for the topic %s", batch, refused.topic),
		Fix:   fmt.Sprintf("no action is needed: the messages are sent again, in batches of up to %d bytes", limit),
		Err:   refused.err,
	}
}

// measureTopic returns the largest message of a topic, and the size of all its messages.
func measureTopic(msgs []kafkasync.Message, topic string) (largest *kafkasync.Message, total int64) {
	largest = &kafkasync.Message{Topic: topic}
	for i := range msgs {
		m := &msgs[i]
		if m.Topic != topic {
			continue
		}

		total += recordBytes(m)
		if inFlightBytes(m) >= inFlightBytes(largest) {
			largest = m
		}
	}

	return largest, total
}

// recordBytes estimates the size of a message in a record batch, before compression.
func recordBytes(m *kafkasync.Message) int64 {
	const otherHeaders = 120
	return inFlightBytes(m) - recordOverhead + otherHeaders
}

// tooLargeFault names the message's table and sizes, never its content.
func (s *Sink) tooLargeFault(err error, m *kafkasync.Message) error {
	limit := 2 * (sink.RowBytes(m) + 1024)
	raise := s.admin.formatAlterTopicCommand(m.Topic, fmt.Sprintf("max.message.bytes=%d", max(limit, 1048588)))

	return new(kafkasync.Fault{
		Class: kafkasync.Stop,
		What: fmt.Sprintf("a message of table %s for topic %s is too large for Kafka (key %d bytes, value %d bytes)",
			m.Table, m.Topic, len(m.Key), len(m.Value)+len(m.Changes)),
		Risk: riskOfRefusal,
		Err:  &sink.RefusedError{Topic: m.Topic, MinBytes: sink.RowBytes(m), Err: err},
	}).WithFix("delete the row or shorten its key; or remove the large column from the table rule's payload; " +
		"or, unless the broker is embedded, raise both message.max.bytes (under kafka.config) and the topic's limit: " + step.Command(raise))
}
