// Package sink defines the interface for publishing messages durably.
//
// When Publish returns nil, its messages are as durable as Kafka's acks=all
// makes them. A Sink never drops, skips or reorders a message to make progress. The
// suite in sink/sinktest defines what a Sink must do.
package sink

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
)

// Sink is where messages become durable.
type Sink interface {
	// Publish returns nil once every message is durable. After an error some of
	// them may be durable all the same, and the Sink cannot be used any more: the caller closes it,
	// and publishes all of them again through a new one. Messages with the same
	// topic and key keep their order. A message with Op Truncated goes to every
	// partition of its topic. Publish must not be called concurrently. It does not
	// keep msgs after it has returned.
	Publish(ctx context.Context, msgs []kafkasync.Message) error
	// Prepare returns once Kafka answers and the topics exist. It creates missing topics
	// if the configuration allows it, and waits while Kafka is unreachable. Publish does the same for topics that Prepare was not given.
	Prepare(ctx context.Context, topics []string) error
	// Locate makes sure that the topic exists, as Publish does, and returns it as
	// a pair with the delay and the current ends of its partitions. Messages that are published after Locate has returned get offsets at or
	// above the pair's Ends. Locate waits while Kafka is unreachable. It must not run concurrently with
	// Publish. After an error the Sink cannot be used any more.
	Locate(ctx context.Context, topic string, delay time.Duration) (kafkasync.Pair, error)
	// Partition returns where Publish will put a message; -1: that is not known yet. With it, a caller can publish the messages of some
	// partitions at a time, so that those of other Sinks do not wait for a request to each partition. It must not run concurrently with Publish.
	Partition(m *kafkasync.Message) int32
	// Recall makes Publish compare offsets also with the Ends of these topics, which earlier Sinks have seen: it fails once a record gets a
	// lower offset than an earlier one. Recall comes between Prepare and the first message, and ignores topics that were not prepared.
	Recall(topics []Topic)
	// Acknowledged returns the topics in use, each with the Ends that follow from Recall and the acknowledgements. It may run concurrently
	// with Publish.
	Acknowledged() []Topic
	// Survey asks Kafka for those of the topics that exist. It does not wait while Kafka is unreachable, and may run concurrently with
	// Publish. If a topic has another ID than before, or lower Ends, Kafka has lost what it had acknowledged.
	Survey(ctx context.Context, names []string) ([]Topic, error)
	// Close discards the messages that are not yet durable and frees the connection.
	Close() error
}

// Topic is a topic as Kafka has it, or as it must still be.
type Topic struct {
	Name string
	// ID is Kafka's id of the topic. A topic that is deleted and created again gets another one. "" if that is not known.
	ID string
	// Ends holds, by partition, the offset after the last record. -1: it is not known. Once a record was acknowledged with a lower offset
	// than an earlier one, it is the complement (^end) of the highest end: the log was cut back, and may have grown again since.
	Ends []int64
}
