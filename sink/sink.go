// Package sink defines the interface for publishing messages durably.
//
// When Publish returns nil, its messages are as durable as Kafka's acks=all
// makes them. A Sink never drops, skips or reorders a message to make progress. The
// suite in sink/sinktest defines what a Sink must do.
package sink

import (
	"context"

	"github.com/kafkasync/kafkasync"
)

// Sink publishes messages durably.
type Sink interface {
	// Publish returns nil once every message is durable. After an error, some messages may be
	// durable anyway, and the Sink is unusable: the caller closes it and republishes all of them
	// through a new Sink. The exception is a *PartialError. Messages with the same topic and key
	// keep their order. A message with Op Truncated goes to every partition of its topic. Publish
	// must not be called concurrently, and does not retain msgs.
	Publish(ctx context.Context, msgs []kafkasync.Message) error
	// EnsureTopicsExist returns once Kafka responds and the topics exist. It creates missing topics
	// if the config allows it, and waits while Kafka is unreachable. Publish does the same for
	// topics that were not prepared. After a RefusedTopicsError, the other topics exist, and the
	// Sink is still usable.
	EnsureTopicsExist(ctx context.Context, topics []string) error
	// PrepareDelayedTopics ensures that the pairs' topics exist, as Publish does, and sets each
	// pair's ID and current end offsets. Messages published afterwards get offsets at or above
	// those. PrepareDelayedTopics waits while Kafka is unreachable, and must not run concurrently
	// with Publish. After an error the Sink is unusable.
	PrepareDelayedTopics(ctx context.Context, pairs []kafkasync.Pair) error
	// SetKnownEndOffsets supplies the end offsets that earlier Sinks have seen. Publish then fails
	// if Kafka gives a record a lower offset than an earlier record. Call SetKnownEndOffsets after
	// EnsureTopicsExist and before the first message. It ignores topics that the Sink has not
	// opened yet.
	SetKnownEndOffsets(topics []Topic)
	// AckedEndOffsets returns the topics in use, with the end offsets known from SetKnownEndOffsets
	// and from acknowledgements. It may run concurrently with Publish.
	AckedEndOffsets() []Topic
	// FetchTopics fetches the IDs and end offsets of the named topics that exist. It does not wait
	// while Kafka is unreachable, and may run concurrently with Publish. A changed ID or a lower
	// end offset means that Kafka has lost acknowledged messages. With a RefusedTopicsError, it
	// returns the other topics.
	FetchTopics(ctx context.Context, names []string) ([]Topic, error)
	// Close discards the messages that are not yet durable and frees the connection.
	Close() error
}

// Topic holds a topic's ID and end offsets. They are either fetched from Kafka, or derived from the
// offsets of the records that Kafka has acknowledged.
type Topic struct {
	Name string
	// ID is Kafka's topic ID, which changes when the topic is recreated. It is "" if unknown.
	ID string
	// Ends holds each partition's end offset, or -1 if unknown.
	//
	// A value below -1 marks a partition whose log was truncated: Kafka acknowledged a record at a
	// lower offset than an earlier record. The value is the bitwise complement of the end offset
	// before the truncation, such as ^120 for offset 120. The mark stays even if the log grows
	// back.
	Ends []int64
}
