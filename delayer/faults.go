package delayer

import (
	"fmt"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

// explainKafkaError wraps a Kafka error in a Fault that says how to fix it. Unknown errors are
// returned unchanged.
func (c Config) explainKafkaError(err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Wait, Err: err}
	switch {
	case rdkafka.IsCode(err, ck.ErrGroupAuthorizationFailed):
		fault.What = "Kafka does not allow kafkasync to use the consumer group " + ConsumerGroupName(c.Name, c.Delay)
		fault.WithFix(step.Command(rdkafka.FormatACLGrantCommand(c.Brokers, c.Properties,
			quote.Flag("--group", c.Name+"-delayer-")+" --resource-pattern-type prefixed --operation Read")))
	case rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed):
		fault.What = "Kafka does not allow kafkasync to read at least one of the topics that have a delay of " + c.Delay.String()
		fault.WithFix(step.Command(rdkafka.FormatACLGrantCommand(c.Brokers, c.Properties, "--topic TOPIC --operation Describe --operation Read")))
	case rdkafka.IsCode(err, ck.ErrInvalidSessionTimeout):
		fault.What = fmt.Sprintf("Kafka refuses the session timeout of %s for the consumer group %s",
			SessionTimeout(c.Properties), ConsumerGroupName(c.Name, c.Delay))
		fault.Fix = rdkafka.SessionTimeoutFix("under kafka.config")
	case rdkafka.IsJoinRefused(err):
		return c.notJoinedFault(err)
	default:
		client := rdkafka.ClientSettings{
			Brokers:         c.Brokers,
			Properties:      c.Properties,
			BrokersKey:      "kafka.brokers",
			PropertiesPlace: "under kafka.config",
		}
		if fault = client.ExplainConnectionError(err); fault == nil {
			return err
		}
	}

	fault.Risk = riskOfWaiting
	return fault
}

const riskOfWaiting = "delay messages are sent late, but are not lost as long as the topics retain the original messages"

// notJoinedFault returns the Fault for a member that its group does not accept. cause may be nil.
func (c Config) notJoinedFault(cause error) error {
	name := ConsumerGroupName(c.Name, c.Delay)
	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  "kafkasync cannot join the consumer group " + name,
		Risk:  riskOfWaiting,
		Err:   cause,
	}).WithFix("stop any other program that uses the group, and check the brokers' group.max.size and their logs; to see the members: " +
		step.Command(rdkafka.CLICommandPrefix("kafka-consumer-groups.sh", c.Brokers, c.Properties)+" --describe --members "+quote.Flag("--group", name)))
}

// leaderlessFault returns a Fault if any of the partitions has no leader, else nil.
func (c Config) leaderlessFault(partitions []group.Partition) error {
	leaderless := slicesx.Filter(partitions, func(p group.Partition) bool { return p.Leaderless })
	if len(leaderless) == 0 {
		return nil
	}

	count := len(leaderless)
	first := leaderless[0]
	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("Kafka has no leader for %d partition(s), including partition %d of topic %s", count, first.Number, first.Topic),
		Risk:  "the delay messages of these partitions are late; other partitions are not affected",
	}).WithFix("start the brokers that host these partitions: " +
		step.Command(rdkafka.CLICommandPrefix("kafka-topics.sh", c.Brokers, c.Properties)+" --describe --unavailable-partitions"))
}
