package pipeline

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink"
)

// DelayedTopicStore records in Raft which topics use delay messages, and with which delays.
// Such a topic's messages are sent a second time, for consumers that read from a lagging replica.
// The component that resends them (package delayer) subscribes only to the recorded topics.
type DelayedTopicStore interface {
	// RegisterDelayedTopic returns once a quorum has stored the topic with its delay.
	RegisterDelayedTopic(ctx context.Context, pair kafkasync.Pair) error
	// DelayedTopics returns the topics that any pipeline has registered.
	DelayedTopics() []kafkasync.Pair
}

// delayedTopicRegistry records a topic and its delay in Raft, before the first
// message with that delay is published to the topic. The order matters because package delayer
// resends messages only from recorded topics, and must not miss one that Kafka has acknowledged.
type delayedTopicRegistry struct {
	sink      sink.Sink
	raftStore DelayedTopicStore
	stored    map[topicDelay]bool
}

type topicDelay struct {
	topic string
	delay time.Duration
}

// newDelayedTopicRegistry returns a registry for one sink. topicIDs maps each topic to the ID
// that Kafka reported at the start of the run. A topic is not registered again if Raft already
// holds it with that ID. Registering hundreds of topics would delay the first changes by seconds.
func newDelayedTopicRegistry(out sink.Sink, raftStore DelayedTopicStore, topicIDs map[string]string) *delayedTopicRegistry {
	stored := map[topicDelay]bool{}
	for _, p := range raftStore.DelayedTopics() {
		stored[topicDelay{p.Topic, p.Delay}] = p.ID != "" && p.ID == topicIDs[p.Topic]
	}
	return &delayedTopicRegistry{sink: out, raftStore: raftStore, stored: stored}
}

// saveNewTopicsInRaft records in Raft the topic and delay of each message. It skips
// messages without a delay, and combinations that it has recorded before.
func (r *delayedTopicRegistry) saveNewTopicsInRaft(ctx context.Context, msgs []kafkasync.Message) error {
	var pairs []kafkasync.Pair
	var last topicDelay // consecutive messages usually share a topic
	for i := range msgs {
		one := topicDelay{msgs[i].Topic, msgs[i].Delay}
		if one.delay > 0 && one != last && !r.stored[one] {
			pairs = append(pairs, kafkasync.Pair{Topic: one.topic, Delay: one.delay})
			r.stored[one] = true
		}
		last = one
	}
	if len(pairs) == 0 {
		return nil
	}

	if err := r.register(ctx, pairs); err != nil {
		clear(r.stored) // registering a topic again is harmless
		return fmt.Errorf("registering topics for delay messages: %w", err)
	}
	return nil
}

func (r *delayedTopicRegistry) register(ctx context.Context, pairs []kafkasync.Pair) error {
	if err := r.sink.PrepareDelayedTopics(ctx, pairs); err != nil {
		return err
	}

	// Raft replicates concurrent commands in one round trip.
	errs := slicesx.MapConcurrently(pairs, func(pair kafkasync.Pair) error {
		return r.raftStore.RegisterDelayedTopic(ctx, pair)
	})
	return cmp.Or(errs...)
}
