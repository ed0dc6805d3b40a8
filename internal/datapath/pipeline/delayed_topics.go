package pipeline

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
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
	gate      *DelayedTopicGate
	stored    map[topicDelay]bool
	releases  int // of the gate, as far as stored reflects them

	used []topicDelay // reused, so that a batch allocates nothing
}

type topicDelay struct {
	topic string
	delay time.Duration
}

// DelayedTopicGate lets a node unregister a topic that its pipelines may publish to again at any
// time. Without it, a pipeline could find the topic registered, and publish just before the
// registration ends, so that no delayer would read the message. The zero value is ready to use.
type DelayedTopicGate struct {
	mu       wait.Mutex // held while Raft unregisters a topic
	releases int

	lastUse, earlierUse map[topicDelay]time.Time // since the last rotation, and the one before
	rotated             time.Time
}

// useMemory is how long a DelayedTopicGate remembers a use, at least.
const useMemory = time.Hour

// use records that messages are about to be published. It returns the number of releases so far.
func (g *DelayedTopicGate) use(topics []topicDelay) (releases int) {
	g.mu.Lock()
	defer g.mu.Unlock()

	now := time.Now()
	if now.Sub(g.rotated) > useMemory {
		g.earlierUse, g.lastUse = g.lastUse, map[topicDelay]time.Time{}
		g.rotated = now
	}

	for _, one := range topics {
		g.lastUse[one] = now
	}
	return g.releases
}

// ReleaseIfUnusedSince calls unregister, unless a pipeline has published to the pair since a time.
// The pipelines wait meanwhile, and register the pair again before its next message.
func (g *DelayedTopicGate) ReleaseIfUnusedSince(pair kafkasync.Pair, since time.Time, unregister func() error) (released bool, _ error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	one := topicDelay{pair.Topic, pair.Delay}
	if g.lastUse[one].After(since) || g.earlierUse[one].After(since) {
		return false, nil
	}

	g.releases++
	err := unregister()
	return err == nil, err
}

// newDelayedTopicRegistry returns a registry for one sink. topicIDs maps each topic to the ID
// that Kafka reported at the start of the run. A topic is not registered again if Raft already
// holds it with that ID. Registering hundreds of topics would delay the first changes by seconds.
func newDelayedTopicRegistry(out sink.Sink, raftStore DelayedTopicStore, gate *DelayedTopicGate, topicIDs map[string]string) *delayedTopicRegistry {
	stored := map[topicDelay]bool{}
	for _, p := range raftStore.DelayedTopics() {
		stored[topicDelay{p.Topic, p.Delay}] = p.ID != "" && p.ID == topicIDs[p.Topic]
	}
	return &delayedTopicRegistry{sink: out, raftStore: raftStore, gate: gate, stored: stored}
}

// saveNewTopicsInRaft records in Raft the topic and delay of each message. It skips
// messages without a delay, and combinations that it has recorded before.
func (r *delayedTopicRegistry) saveNewTopicsInRaft(ctx context.Context, msgs []kafkasync.Message) error {
	r.used = appendDelayedTopics(r.used[:0], msgs)
	if len(r.used) == 0 {
		return nil
	}
	if releases := r.gate.use(r.used); releases != r.releases {
		r.releases = releases
		r.forgetUnregistered()
	}

	var pairs []kafkasync.Pair
	for _, one := range r.used {
		if !r.stored[one] {
			pairs = append(pairs, kafkasync.Pair{Topic: one.topic, Delay: one.delay})
			r.stored[one] = true
		}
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

// appendDelayedTopics may append a pair more than once.
func appendDelayedTopics(used []topicDelay, msgs []kafkasync.Message) []topicDelay {
	var last topicDelay // consecutive messages usually share a topic
	for i := range msgs {
		if one := (topicDelay{msgs[i].Topic, msgs[i].Delay}); one.delay > 0 && one != last {
			used = append(used, one)
			last = one
		}
	}
	return used
}

func (r *delayedTopicRegistry) forgetUnregistered() {
	registered := map[topicDelay]bool{}
	for _, p := range r.raftStore.DelayedTopics() {
		registered[topicDelay{p.Topic, p.Delay}] = true
	}
	maps.DeleteFunc(r.stored, func(one topicDelay, _ bool) bool { return !registered[one] })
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
