package consumer

import (
	"context"
	"fmt"
	"slices"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
)

func (c Config) topicExists(ctx context.Context, topic string) (bool, error) {
	admin, err := c.openAdmin()
	if err != nil {
		return false, err
	}
	defer rdkafka.CloseWithTimeout(admin.Close)

	found, err := (&rdkafka.Offsets{Admin: admin}).ListPartitions(ctx, []string{topic})
	return len(found) > 0, err
}

// isCompacted returns false for a topic that is missing, or whose settings an ACL hides.
func (c Config) isCompacted(ctx context.Context, topic string) (bool, error) {
	admin, err := rdkafka.NewAdmin("kafkasync-consumer", c.Brokers, c.Kafka, c.Token)
	if err != nil {
		return false, c.badPropertiesFault(err)
	}
	defer rdkafka.CloseWithTimeout(admin.Close)

	ctx, cancel := context.WithTimeout(ctx, groupOffsetsTimeout)
	defer cancel()

	found, err := admin.DescribeConfigs(ctx, []ck.ConfigResource{{Type: ck.ResourceTopic, Name: topic}}, rdkafka.TimeoutOption(ctx))
	if err != nil {
		return false, fmt.Errorf("reading the settings of topic %s: %w", topic, c.explainKafkaError(err))
	}

	compacts := func(r ck.ConfigResourceResult) bool {
		return strings.Contains(r.Config["cleanup.policy"].Value, "compact")
	}
	return slices.ContainsFunc(found, compacts), nil
}

func (c Config) refuseMissingTopic(_ context.Context, topic string) error {
	return &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("the destination topic %s does not exist", topic),
		Fix:   c.createTopicCommand(topic),
	}
}

func (c Config) createTopicCommand(topic string) string {
	return rdkafka.CLICommandPrefix("kafka-topics.sh", c.Brokers, c.Kafka) + " --create " + quote.Flag("--topic", topic)
}

// createDeadLetterTopic creates a topic that keeps its records forever, because an open letter may
// be the only trace of a stale row.
func (c Config) createDeadLetterTopic(ctx context.Context, topic string) error {
	admin, err := rdkafka.NewAdmin("kafkasync-consumer", c.Brokers, c.Kafka, c.Token)
	if err != nil {
		return c.badPropertiesFault(err)
	}
	defer rdkafka.CloseWithTimeout(admin.Close)

	creating, cancel := context.WithTimeout(ctx, groupOffsetsTimeout)
	defer cancel()

	spec := ck.TopicSpecification{
		Topic:         topic,
		NumPartitions: 1,
		Config:        map[string]string{"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"},
	}
	err = admin.CreateReplicatedTopics(creating, []ck.TopicSpecification{spec}, false)[topic]

	switch {
	case err == nil:
		c.Logger.InfoContext(ctx, "the dead-letter topic was created", "consumer", c.Name, "dead_letters", topic)
		return nil
	case rdkafka.IsTransient(err) || ctx.Err() != nil:
		return fmt.Errorf("creating the dead-letter topic %s: %w", topic, err)
	default:
		return &kafkasync.Fault{
			Class: kafkasync.Stop,
			What:  fmt.Sprintf("the dead-letter topic %s does not exist, and Kafka refuses to create it", topic),
			Fix:   c.createTopicCommand(topic) + " --partitions 1 --config retention.ms=-1",
			Err:   err,
		}
	}
}
