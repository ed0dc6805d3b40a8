package pipeline

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

// DelayedTopicStore stores in Raft which topics have messages to be resent, and after which delays.
// The delayers, which resend the messages, subscribe only to these topics.
type DelayedTopicStore interface {
	// RegisterDelayedTopic returns once a quorum has stored the topic with its delay.
	RegisterDelayedTopic(ctx context.Context, pair kafkasync.Pair) error
}

// delayedTopicRegistry registers each combination of topic and delay in the cluster before the
// first message with that combination is published. Once acknowledged, the message must be resent
// after its delay, and delayers read only registered topics. Each run registers its topics again,
// because a topic may have been recreated.
type delayedTopicRegistry struct {
	sink  sink.Sink
	pairs DelayedTopicStore

	last   topicDelay // consecutive messages usually share a topic
	stored map[topicDelay]bool
}

type topicDelay struct {
	topic string
	delay time.Duration
}

func newDelayedTopicRegistry(out sink.Sink, pairs DelayedTopicStore) *delayedTopicRegistry {
	return &delayedTopicRegistry{sink: out, pairs: pairs, stored: map[topicDelay]bool{}}
}

// registerNewTopics registers each topic and delay among the messages that this run has not
// registered yet.
func (p *delayedTopicRegistry) registerNewTopics(ctx context.Context, msgs []kafkasync.Message) error {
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
	return p.pairs.RegisterDelayedTopic(ctx, pair)
}
