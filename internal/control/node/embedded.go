package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// drainTimeout limits how long a shutdown waits for the stores to apply their remaining messages.
// The whole shutdown should fit within Docker's default stop timeout of ten seconds.
const drainTimeout = 4*time.Second + wait.MaxStall

// Broker is the embedded broker. It is implemented by *embedded.Broker.
type Broker interface {
	// HasUnreadMessages reports whether a topic has messages after a consumer group's committed
	// offsets.
	HasUnreadMessages(group, topic string) bool
	// Err returns an error if the broker may have lost messages that it has acknowledged.
	Err() error
}

// notifyStoresOfBrokerRestart tells the stores that the embedded broker has restarted and is empty.
// It returns once their clean-stop markers are cleared, or ctx has ended. Such a marker in Raft
// says that a store had applied all messages at the last shutdown.
//
// The markers must be cleared before a pipeline commits a checkpoint. If the node crashes after a
// checkpoint, the broker loses its messages, and the pipeline does not publish them again. An old
// marker would then wrongly tell the next start that the store had applied those messages.
func (n *Node) notifyStoresOfBrokerRestart(ctx context.Context) {
	if n.deps.Broker == nil {
		return
	}

	n.AwaitReady(ctx)
	err := n.raft.Barrier(ctx)
	if err == nil {
		err = n.stores.RecordBrokerRestart(ctx)
	}

	// After an error, Raft may still hold the stores' clean-stop markers, which could hide lost
	// messages after a later crash. Starting the pipelines is safe anyway: each start increments
	// the pipeline's lease epoch, and markers from older epochs are ignored.
	if err != nil && ctx.Err() == nil {
		n.log.WarnContext(ctx, "some stores cannot resume, and reconcile all of their documents instead", "err", err)
	}
}

// drainStores lets the stores apply the remaining messages. The pipelines and the delayers must
// have stopped.
func (n *Node) drainStores(ctx context.Context) {
	ctx, cancel := wait.WithGracePeriod(ctx, drainTimeout)
	defer cancel()
	n.stores.DrainStores(ctx, stoppedBroker{n.deps.Broker, n})
}

// stoppedBroker lets the stores ask the embedded broker, during shutdown, whether any messages were
// lost or still await their delay. It implements leader.StoppedBroker.
type stoppedBroker struct {
	Broker

	node *Node
}

func (b stoppedBroker) HasPendingDelays(topic string) bool {
	pairs, _ := b.node.raft.DelayedTopics()
	return slices.ContainsFunc(pairs, func(p kafkasync.Pair) bool {
		return p.Topic == topic && b.HasUnreadMessages(delayer.ConsumerGroupName(b.node.cfg.Name, p.Delay), topic)
	})
}

// topicsWithDelay returns the topics whose messages are sent a second time, each with its delay.
// It omits the topic IDs if the broker is embedded. That broker's topics get new IDs whenever the
// node starts, which would be reported as if someone had recreated the topics.
func (n *Node) topicsWithDelay() ([]kafkasync.Pair, <-chan struct{}) {
	pairs, changed := n.raft.DelayedTopics()
	if n.cfg.Embedded {
		pairs = slices.Clone(pairs)
		for i := range pairs {
			pairs[i].ID = ""
		}
	}
	return pairs, changed
}

// clearStaleOffsets deletes the pipeline's saved topic offsets. The embedded broker is empty after a
// restart. With the old offsets, the pipeline would conclude that messages were lost, and resend
// every table even to up-to-date stores.
func clearStaleOffsets(ctx context.Context, lease pipeline.Lease) error {
	if len(lease.TopicOffsets())+len(lease.Routes()) == 0 {
		return nil
	}

	if err := errors.Join(lease.SaveTopicOffsets(ctx, nil), lease.SaveRoutes(ctx, nil)); err != nil {
		return fmt.Errorf("clearing the saved topic offsets after a restart of the embedded broker: %w", err)
	}
	return nil
}
