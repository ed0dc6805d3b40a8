package pipeline

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
)

// Pairs stores in the cluster which topics carry which delays. Delayers subscribe only to these
// topics.
type Pairs interface {
	// Use returns once a quorum has stored the topic with its delay.
	Use(ctx context.Context, pair kafkasync.Pair) error
}

// pairRegistry registers each combination of topic and delay in the cluster before the first
// message with that combination is published. Once acknowledged, the message must be resent after
// its delay, and delayers read only registered topics. Each run registers its topics again, because
// a topic may have been recreated.
type pairRegistry struct {
	sink  sink.Sink
	pairs Pairs

	last   topicDelay // consecutive messages usually share a topic
	stored map[topicDelay]bool
}

type topicDelay struct {
	topic string
	delay time.Duration
}

func newPairRegistry(out sink.Sink, pairs Pairs) *pairRegistry {
	return &pairRegistry{sink: out, pairs: pairs, stored: map[topicDelay]bool{}}
}

// ensure registers each topic and delay among the messages that this run has not registered yet.
func (p *pairRegistry) ensure(ctx context.Context, msgs []kafkasync.Message) error {
	for i := range msgs {
		m := &msgs[i]
		if m.Delay == 0 || m.Delay == p.last.delay && m.Topic == p.last.topic {
			continue
		}
		one := topicDelay{m.Topic, m.Delay}
		if !p.stored[one] {
			if err := p.store(ctx, one); err != nil {
				return fmt.Errorf("registering topic %s for delay messages (delay: %s): %w", one.topic, one.delay, err)
			}
			p.stored[one] = true
		}
		p.last = one
	}
	return nil
}

func (p *pairRegistry) store(ctx context.Context, one topicDelay) error {
	pair, err := p.sink.Locate(ctx, one.topic, one.delay)
	if err != nil {
		return err
	}
	return p.pairs.Use(ctx, pair)
}
