package node

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// openDelayer creates the worker that sends messages a second time after the given delay. The
// worker's producer never creates topics, because a deleted topic has no messages left to send
// again.
func (n *Node) openDelayer(delay time.Duration) (*delayer.Delayer, error) {
	settings := n.cfg.Kafka
	settings.Topics.Create = false
	settings.Properties = map[string]string{
		// The second copy of a message must go to the same partition as the first. The partition
		// depends on the key and the partition count, so the producer has to notice added
		// partitions quickly.
		"topic.metadata.refresh.interval.ms": "10000",
	}
	maps.Copy(settings.Properties, n.cfg.Kafka.Properties)

	log := n.log.With("delay", delay.String())
	var made *delayer.Delayer
	made, err := n.deps.NewDelayer(delayer.Config{
		Name:       n.cfg.Name,
		Delay:      delay,
		Brokers:    settings.Brokers,
		Properties: settings.Properties,
		Token:      settings.Token,
		Pairs:      n.topicsWithDelay,
		Dropped:    n.droppedTables,
		Clock:      n.clock,
		Logger:     n.log,
		OpenSink: func(ctx context.Context) (sink.Sink, error) {
			return kafka.Open(ctx, settings, kafka.Options{
				Logger:   log,
				Notify:   made.Status().SetStallError,
				Appended: n.clock.ObserveBrokerTime,
				InFlight: kafka.DefaultInFlight / 2,
				Health:   &n.delayHealth,
			})
		},
	})
	return made, err
}

// droppedTables returns the tables that await their truncate, or have had it. A renamed table is
// not among them, because its consumers may load from the new name.
func (n *Node) droppedTables() map[delayer.Table]bool {
	dropped := map[delayer.Table]bool{}
	for _, p := range n.raft.Status().Pipelines {
		for _, c := range slices.Concat(p.Dropped, p.Settled) {
			if c.AwaitsTruncate() || c.Drop().State == source.DropSent {
				dropped[delayer.Table{Pipeline: p.Name, Name: c.Table}] = true
			}
		}
	}
	return dropped
}

// publishers implements delays.Publishers.
type publishers struct {
	*pipeline.DelayedTopicGate

	node *Node
}

func (p publishers) NeededTopics() (topics map[string]bool, known bool) {
	return p.node.report.NeededTopics()
}

// slowedBy returns the causes of slow publishing, for a pipeline and for this node's delayers.
func (n *Node) slowedBy(producers *kafka.Health) func() []string {
	return func() []string {
		return slicesx.SortedSet(producers.Notes(), n.delayHealth.Notes())
	}
}

const (
	registerEvery   = time.Second
	registerTimeout = 5 * time.Second
)

// registerDelayRules stores in Raft the topics and delays for which this node's config file enables
// delay messages. It retries until a leader accepts them. Followers register too, because their
// config files may differ from the leader's, and the cluster stops any delayer that no node
// has registered.
func (n *Node) registerDelayRules(ctx context.Context) {
	wait.Poll(ctx, registerEvery, func() bool {
		asking, cancel := context.WithTimeout(ctx, registerTimeout)
		defer cancel()
		err := n.raft.RegisterDelayRules(asking, n.delayRules)
		if err != nil {
			n.log.DebugContext(ctx, "could not register the topics that use delay messages; retrying", "err", err)
		}
		return err == nil
	})
}
