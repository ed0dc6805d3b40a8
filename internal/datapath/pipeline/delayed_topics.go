package pipeline

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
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

	last   topicDelay // consecutive messages usually share a topic
	stored map[topicDelay]bool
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
func (p *delayedTopicRegistry) saveNewTopicsInRaft(ctx context.Context, msgs []kafkasync.Message) error {
	for i := range msgs {
		m := &msgs[i]
		if m.Delay == 0 || m.Delay == p.last.delay && m.Topic == p.last.topic {
			continue
		}
		one := topicDelay{m.Topic, m.Delay}
		if !p.stored[one] {
			if err := p.registerTopic(ctx, one); err != nil {
				return fmt.Errorf("registering topic %s for delay messages (delay: %s): %w", one.topic, one.delay, err)
			}
			p.stored[one] = true
		}
		p.last = one
	}
	return nil
}

func (p *delayedTopicRegistry) registerTopic(ctx context.Context, one topicDelay) error {
	pair, err := p.sink.PrepareDelayedTopic(ctx, one.topic, one.delay)
	if err != nil {
		return err
	}
	return p.raftStore.RegisterDelayedTopic(ctx, pair)
}
