// Package broker declares the Kafka interface that package consumer uses. Package consumer
// implements it with Kafka, and tests implement it in memory, so that tests run the same consumer
// code as production.
package broker

import (
	"context"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// Broker is a consumer's access to Kafka: it joins the consumer group, and opens producers.
type Broker interface {
	// Join joins the group for the consumer's topics, and returns the topics that do not exist yet.
	Join(ctx context.Context) (joined group.Client, missing []string, err error)
	// OpenDeadLetters returns the clients for a dead-letter topic, which it creates if necessary.
	OpenDeadLetters(ctx context.Context, topic string) (Sender, scan.Reader, error)
	// Tail reads a topic without joining the group, as tail.Run does.
	Tail(ctx context.Context, o tail.Options, each func(kafkasync.Message) error) error
}

// Sender produces records to one topic. Send is safe for concurrent use, and fails after Close.
type Sender interface {
	// Send returns nil once Kafka has acknowledged all the records. After an error, some of them
	// may have been written anyway.
	Send(ctx context.Context, letters []Record) error
	Close()
}

// Record is a record to send.
type Record struct {
	Key, Value []byte
	Headers    []kafkasync.Header
}
