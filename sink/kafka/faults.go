package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/sink"
)

// explainKafkaError turns a librdkafka error into a Fault for the operator.
func (s *Sink) explainKafkaError(err error, msgs []kafkasync.Message) error {
	if refused, ok := errors.AsType[*deliveryError](err); ok {
		explained := s.deliveryFault(refused, msgs)
		if refused.wide {
			return s.wideDeliveryFault(refused, explained)
		}
		s.health.resetBackoff()
		return explained
	}

	if e, ok := errors.AsType[ck.Error](err); ok && e.IsFatal() {
		return s.fatalProducerFault(err)
	}
	return err
}

// fatalProducerFault describes a fatal error of the idempotent producer. Unless an ACL is missing,
// the remedy is a new producer that resends from the checkpoint.
func (s *Sink) fatalProducerFault(err error) error {
	if cause := s.producer.FatalError(); cause != nil {
		err = cause // a record's error only says that a fatal error occurred
	}

	if rdkafka.IsCode(err, ck.ErrClusterAuthorizationFailed, ck.ErrTopicAuthorizationFailed) {
		return new(kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "Kafka does not allow kafkasync to use an idempotent producer",
			Err:   err,
		}).WithFix("grant the Write ACL on the topics; brokers before 2.8 also require: " +
			step.Command(s.cfg.formatGrantACLCommand("--cluster --operation IdempotentWrite")))
	}
	return &kafkasync.Fault{Class: kafkasync.Retry, What: "the idempotent producer failed and is being replaced", Err: err}
}

// produceFault describes why librdkafka refused a record.
func (s *Sink) produceFault(err error, m *kafkasync.Message) error {
	switch {
	case rdkafka.IsCode(err, ck.ErrMsgSizeTooLarge, ck.ErrQueueFull):
		return s.tooLargeFault(err, m)
	case rdkafka.IsCode(err, ck.ErrFatal):
		return s.fatalProducerFault(err)
	case isUnknownTopic(err):
		return s.admin.topicDeletedFault(m.Topic, err)
	default:
		// librdkafka caches a broker's error about the topic and returns it at once.
		return s.admin.explainTopicError(m.Topic, err)
	}
}

// deliveryFault describes why a broker refused a record.
func (s *Sink) deliveryFault(refused *deliveryError, msgs []kafkasync.Message) error {
	err := refused.err
	switch {
	case isTooLarge(err):
		return s.refusedSizeFault(refused, msgs)
	case rdkafka.IsCode(err, ck.ErrFatal):
		return s.fatalProducerFault(err)
	case isUnknownTopic(err), rdkafka.IsCode(err, ck.ErrUnknownTopicID):
		return s.admin.topicDeletedFault(refused.topic, err)
	case rdkafka.IsCode(err, ck.ErrOffsetOutOfRange):
		return &kafkasync.Fault{
			Class: kafkasync.Retry,
			What:  fmt.Sprintf("the topic %s has lost messages that Kafka had acknowledged", refused.topic),
			Risk:  "any of the lost messages that consumers had not read yet",
			Fix:   "no action is needed: the pipeline restarts and records a gap (missed changes), which a backfill repairs",
			Err:   err,
		}
	// ErrInvalidDifferentRecord is the error of the other records in the same batch.
	case rdkafka.IsCode(err, ck.ErrInvalidRecord, ck.ErrInvalidDifferentRecord):
		return s.invalidRecordFault(refused.topic, err, msgs)
	// Azure Event Hubs returns this to a producer that it has throttled for too long.
	case rdkafka.IsCode(err, ck.ErrPolicyViolation):
		return &kafkasync.Fault{
			Class: kafkasync.Retry,
			What:  fmt.Sprintf("the brokers are temporarily rejecting messages for the topic %s", refused.topic),
			Err:   err,
			Fix:   "lower the pipeline's backfill_rate, or raise the Kafka cluster's throughput limit (on Azure Event Hubs, add throughput units)",
		}
	case rdkafka.IsCode(err, ck.ErrInvalidTimestamp):
		return new(kafkasync.Fault{
			Class: kafkasync.Wait,
			Err:   err,
			What:  fmt.Sprintf("the topic %s rejects messages, because the clock of this node is too far from the brokers' clock", refused.topic),
		}).WithFix("synchronize the clock of this node, or let the brokers set " +
			"the timestamps: " + step.Command(s.admin.formatAlterTopicCommand(refused.topic, timestampType+"=LogAppendTime")))
	default:
		return s.admin.explainTopicError(refused.topic, err)
	}
}

const riskOfRefusal = "consumers lack this message, and those that wait behind it"

// invalidRecordFault describes a record that a broker permanently rejects because of its content.
func (s *Sink) invalidRecordFault(topic string, err error, msgs []kafkasync.Message) error {
	refused := &sink.RefusedError{Topic: topic, Err: err}
	fault := &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("Kafka rejects a message for the topic %s because of its content", topic),
		Risk:  riskOfRefusal,
		Fix:   "turn off broker-side validation of messages for this topic, such as schema validation (confluent.value.schema.validation)",
		Err:   refused,
	}

	keyless := func(m kafkasync.Message) bool { return m.Topic == topic && m.Key == nil }
	if i := slices.IndexFunc(msgs, keyless); i >= 0 {
		fault.What = fmt.Sprintf("the topic %s rejects the truncate message for table %s: the topic is compacted, and the message has no key",
			topic, msgs[i].Table)
		fault.WithFix(s.admin.adviceForTruncateOnCompactedTopic(topic))
		refused.Keyless = true
	}
	return fault
}

// topicDeletedFault describes a topic that was deleted while it was in use. After restarting, the
// pipeline creates the topic, or waits for an operator to create it.
func (a *topicAdmin) topicDeletedFault(name string, err error) error {
	fix := step.Prose("no action is needed: the pipeline restarts and creates the topic")
	if !a.cfg.Topics.Create {
		fix = step.Command(a.formatCreateTopicCommand(name))
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the topic %s was deleted while it was in use", name),
		Risk:  "the messages that consumers had not read yet, and the topic's delay messages",
		Err:   err,
	}).WithFix(fix)
}

// missingTopicFault describes a missing topic when kafka.topics.create is false.
func (a *topicAdmin) missingTopicFault(name string, err error) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		Kind:  faultkind.TopicMissing,
		What:  fmt.Sprintf("the topic %s does not exist, and kafka.topics.create is false", name),
		Err:   err,
	}).WithFix(step.Command(a.formatCreateTopicCommand(name)))
}

// refusedTopicFault is explainTopicError for a topic that cannot be described or created, with a
// Fault for any error.
func (a *topicAdmin) refusedTopicFault(name string, err error) *kafkasync.Fault {
	if fault, ok := errors.AsType[*kafkasync.Fault](a.explainTopicError(name, err)); ok {
		return fault
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		Kind:  faultkind.TopicRefused,
		What:  "Kafka refuses the topic " + name,
		Err:   err,
	}).WithFix(step.Command(a.formatCreateTopicCommand(name)))
}

// explainTopicError turns a Kafka error about a topic into a Fault. For an unknown error code it
// only adds the topic's name.
func (a *topicAdmin) explainTopicError(name string, err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, Kind: faultkind.TopicRefused, Err: err}
	e, ok := errors.AsType[ck.Error](err)
	if !ok || errors.As(err, new(*kafkasync.Fault)) {
		return err
	}

	switch e.Code() {
	case ck.ErrTopicAuthorizationFailed, ck.ErrClusterAuthorizationFailed:
		fault.Kind = faultkind.TopicDenied
		fault.What = fmt.Sprintf("Kafka does not allow kafkasync to use the topic %s", name)
		fault.WithFix(step.Command(a.commandToGrantTopicAccess(name)))
	case ck.ErrPolicyViolation:
		fault.What = fmt.Sprintf("a broker policy forbids creating the topic %s with the settings that kafkasync uses", name)
		fault.WithFix(step.Command(a.formatCreateTopicCommand(name)))
	case ck.ErrInvalidReplicationFactor:
		fault.What = fmt.Sprintf("the topic %s cannot be created with the brokers' default number of replicas", name)
		if replicas := a.cfg.Topics.Replication; replicas > 0 {
			fault.What = fmt.Sprintf("the topic %s cannot be created with %s", name, human.PluralizeWithoutCommas(replicas, "replica"))
		}
		fault.Fix = "start the missing brokers, or lower kafka.topics.replication"
	case ck.ErrUnsupportedFeature:
		fault.What = fmt.Sprintf("the brokers are too old to create or use the topic %s", name)
		fault.Fix = "use Kafka 2.4 or later, or set kafka.topics.replication, which older brokers require for creating a topic"
	case ck.ErrInvalidPartitions, ck.ErrInvalidConfig:
		fault.Class = kafkasync.Stop
		fault.What = fmt.Sprintf("the topic %s cannot be created with the settings under kafka.topics", name)
		fault.Fix = "correct kafka.topics.partitions or kafka.topics.config in the config file"
	case ck.ErrTopicException, ck.ErrInvalidArg:
		fault.Class = kafkasync.Stop
		fault.Kind = "" // each name has its own mistake
		fault.What = fmt.Sprintf("%q is not a valid topic name", name)
		fault.Fix = "set a valid topic name in the table rule"
	default:
		if isUnknownTopic(err) {
			return a.topicDeletedFault(name, err)
		}
		return fmt.Errorf("using topic %s: %w", name, err)
	}
	return fault
}

// noResponseFault explains why Kafka has not responded for the given time.
func (s *Sink) noResponseFault(silent time.Duration) error {
	err := s.window.getLastError()
	if s.health.isThrottled() { // a long pause also makes requests time out
		return &kafkasync.Fault{Class: kafkasync.Wait, What: whatQuota, Fix: fixQuota, Err: err}
	}

	client := rdkafka.ClientSettings{
		Brokers:         s.cfg.Brokers,
		Properties:      s.cfg.Properties,
		BrokersKey:      "kafka.brokers",
		PropertiesPlace: "under kafka.config",
	}
	if fault := client.ExplainConnectionError(err); fault != nil {
		return fault
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return client.UnreachableFault(err)
	}

	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("Kafka at %s has not acknowledged any message for %s", s.cfg.bootstrapServers(), silent.Round(time.Second)),
		Err:   err,
	}).WithFix("check that each partition has a leader and enough in-sync replicas (min.insync.replicas): " +
		step.Command(s.cfg.kafkaCLICommand("kafka-topics.sh")+" --describe --under-min-isr-partitions"))
}

// adviceForTruncateOnCompactedTopic returns the advice for an operator whose compacted topic cannot
// take TRUNCATE messages.
func (a *topicAdmin) adviceForTruncateOnCompactedTopic(topic string) step.List {
	return "set truncate: skip in the table rule, or run: " + step.Command(a.formatAlterTopicCommand(topic, cleanupPolicy+"=delete"))
}

func (a *topicAdmin) commandToGrantTopicAccess(name string) string {
	return a.cfg.formatGrantACLCommand(quote.Flag("--topic", name) + " --operation Describe --operation Write --operation Create --operation Read")
}
