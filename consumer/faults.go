package consumer

import (
	"errors"
	"fmt"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

// isDuplicateGroupInstanceID reports whether another process has joined the group with the same
// Config.Instance.
func isDuplicateGroupInstanceID(err error) bool { return rdkafka.IsCode(err, ck.ErrFencedInstanceID) }

// isAuthOrTLSError reports whether authentication or the TLS handshake failed.
func isAuthOrTLSError(err error) bool {
	return rdkafka.IsAuthFailure(err) || rdkafka.IsCode(err, ck.ErrSsl)
}

// grantACLCommand returns the command that grants ACLs to this consumer's principal.
func (c Config) grantACLCommand(rights string) string {
	return rdkafka.FormatACLGrantCommand(c.Brokers, c.Kafka, rights)
}

// explainProducerError is explainKafkaError for errors of the producer that writes to topic.
func (c Config) explainProducerError(topic string, err error) error {
	switch {
	case rdkafka.IsCode(err, ck.ErrClusterAuthorizationFailed):
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "Kafka does not allow this consumer to use an idempotent producer for the topic " + topic,
			Fix: c.grantACLCommand(quote.Flag("--topic", topic)+" --operation Describe --operation Write") + "; brokers before 2.8 also " +
				"require: " + c.grantACLCommand("--cluster --operation IdempotentWrite"),
			Err: err,
		}
	case rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed):
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What:  "Kafka does not allow this consumer to write to the topic " + topic,
			Fix:   c.grantACLCommand(quote.Flag("--topic", topic) + " --operation Describe --operation Write"),
			Err:   err,
		}
	default:
		return err
	}
}

// explainKafkaError wraps a Kafka error in a Fault that says how to fix it. Unknown errors are
// returned unchanged.
func (c Config) explainKafkaError(err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, Err: err}
	switch {
	case errors.As(err, new(*kafkasync.Fault)): // already explained
		return err
	case rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed):
		fault.What = "Kafka does not allow this consumer to use the group " + c.Name
		fault.Fix = c.grantACLCommand(c.groupACL())
	case rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed):
		fault.What = "Kafka does not allow this consumer to read at least one of its topics (" + strings.Join(c.Topics, ", ") + ")"
		fault.Fix = c.grantACLCommand("--topic TOPIC --operation Describe --operation Read")
	case rdkafka.IsCode(err, ck.ErrInvalidSessionTimeout):
		fault.What = "Kafka refuses the session timeout of the consumer group " + c.Name
		fault.Fix = rdkafka.SessionTimeoutFix("in " + c.settingNames().properties)
	case isDuplicateGroupInstanceID(err):
		fault.Class = kafkasync.Stop
		fault.What = fmt.Sprintf("another process has joined the consumer group %s with the same instance id, %s", c.Name, c.Instance)
		fault.Fix = "give each process its own Config.Instance, and start a replacement only after the old process has exited"
	case rdkafka.IsTopicMissing(err):
		fault.What = "at least one of the consumer's topics (" + strings.Join(c.Topics, ", ") + ") does not exist"
		fault.Fix = "if a topic name is wrong, correct " + c.settingNames().topics + "; otherwise wait until kafkasync creates the topic"
	default:
		client := rdkafka.ClientSettings{
			Brokers:         c.Brokers,
			Properties:      c.Kafka,
			BrokersKey:      c.settingNames().brokers,
			PropertiesPlace: "in " + c.settingNames().properties,
		}
		if fault = client.ExplainConnectionError(err); fault == nil {
			return err
		}
	}
	return fault
}

// settingNames are the places where an operator corrects the settings of a consumer.
type settingNames struct{ brokers, properties, topics string }

func (c Config) settingNames() settingNames {
	if c.storeGroups != "" {
		return settingNames{"kafka.brokers", "kafka.config", "the table's rule"}
	}
	return settingNames{"Config.Brokers", "Config.Kafka", "Config.Topics"}
}

// groupACL returns the flags of the ACL that the consumer's group needs. Each reindex of a store
// has a group of its own, which the leader deletes later.
func (c Config) groupACL() string {
	if c.storeGroups != "" {
		return quote.Flag("--group", c.storeGroups) + " --resource-pattern-type prefixed --operation Read --operation Delete"
	}
	return quote.Flag("--group", c.Name) + " --operation Read"
}
