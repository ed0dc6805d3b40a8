package leader

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// The embedded broker is empty after each start, so unread messages are lost. A store's live
// generation catches up in one of three ways:
//
//   - If the store had applied all messages before the shutdown (record.CleanStop), it resumes at
//     the new broker's first offset.
//   - Otherwise, if documents can be read back from the target, the store compares them all with
//     the query, and writes those that differ.
//   - Otherwise a backfill resends all rows.

// RecordBrokerRestart records a restart of the embedded broker in each store's Raft state, and
// decides whether the store can resume without a repair. It must finish before any pipeline
// acquires its lease. Acquiring the lease starts a new epoch, which would invalidate the stores'
// records of a clean shutdown (record.CleanStop).
func (l *Leader) RecordBrokerRestart(ctx context.Context) error {
	return l.forEachStore(func(name string) error { return l.stores.Update(ctx, name, l.resetStateIfBrokerChanged) })
}

func (l *Leader) resetStateIfBrokerChanged(known *record.Record) {
	known.ResetIfBrokerChanged(l.cfg.BrokerID, l.started, l.pipelineEpoch)
}

func (l *Leader) pipelineEpoch(pipeline string) uint64 {
	return cluster.PipelineState(l.records, pipeline).Epoch
}

// forEachStore calls do for all stores concurrently, so that Raft batches their writes.
func (l *Leader) forEachStore(do func(name string) error) error {
	names := slices.Collect(maps.Keys(l.records.Stores()))
	return errors.Join(slicesx.MapConcurrently(names, do)...)
}

// recoverGenerationOnNewBroker sets the offsets of a store's consumer group after the Kafka broker
// was restarted or replaced. After a clean shutdown, the store simply continues. Otherwise unread
// messages may have been lost. The store then compares all documents with the query. If the target
// cannot be read, all rows are resent instead.
func (c *storeCoordinator) recoverGenerationOnNewBroker(ctx context.Context, gen *record.Generation) error {
	// The kind of recovery depends on whether the target can be read back (d.report.Verifiable). A
	// process reports that only for the target in its own config file. If this generation has a
	// different target, wait for another report.
	if c.report.Definition.Place != gen.Definition.Place {
		return nil
	}

	group := c.stores.Group(c.name, gen.Name)
	topic := gen.Definition.Topic
	// If possible, replay the new broker's topic from its beginning, which has the changes made
	// during the downtime. Reconciliation would also find them, but would need an operator's
	// approval for a mass delete, even one that the WAL or binlog confirms.
	replays := c.cfg.BrokerID != "" && (gen.Resuming || c.report.Verifiable)
	if replays {
		lags, err := c.groups.Reset(ctx, group, topic, consumer.Earliest())
		if err != nil {
			return err
		}
		replays = !topicHasExpiredMessages(lags)
	}

	if replays && gen.Resuming {
		return c.updateGenerationState(ctx, gen.Name, func(_ *record.Record, gen *record.Generation) { gen.ResumeWithoutBackfill() })
	}
	if !replays {
		if _, err := c.groups.Reset(ctx, group, topic, consumer.Latest()); err != nil {
			return err
		}
	}

	if err := c.cancelBackfills(ctx, c.name, []string{gen.Name}, c.pipeline); err != nil {
		return err
	}
	if c.report.Verifiable {
		return c.updateGenerationState(ctx, gen.Name, func(_ *record.Record, gen *record.Generation) { gen.RequestRepairAfterMessageLoss() })
	}
	return c.startFullBackfill(ctx, gen, (*record.Generation).RecordBackfillStarted)
}

// topicHasExpiredMessages reports whether any partition no longer begins at offset 0.
func topicHasExpiredMessages(lags []consumer.PartitionLag) bool {
	return slices.ContainsFunc(lags, func(l consumer.PartitionLag) bool { return l.Begin > 0 })
}

// StoppedBroker is the embedded broker during a shutdown, once nothing publishes to it any more:
// the pipelines have stopped, and so has the sending of delay messages.
type StoppedBroker interface {
	// HasPendingDelays reports whether a topic has delay messages that were not sent yet.
	HasPendingDelays(topic string) bool
	// Err returns an error if the broker may have lost messages that it has acknowledged.
	Err() error
}

// DrainStores waits during a shutdown until the stores have applied all messages. For each store
// that has caught up, it saves a record.CleanStop, so that the store needs no repair at the next
// start. The caller must have stopped everything that publishes messages.
func (l *Leader) DrainStores(ctx context.Context, broker StoppedBroker) {
	_ = l.forEachStore(func(name string) error { // it returns only nil
		if err := l.drainStore(ctx, name, broker); err != nil {
			l.log.WarnContext(ctx, "the store has not applied all changes, so the next start reconciles all of its documents",
				"store", name, "err", err)
		}
		return nil
	})
}

func (l *Leader) drainStore(ctx context.Context, name string, broker StoppedBroker) error {
	known, err := l.stores.Record(name)
	gen := known.Live
	if err != nil || gen == nil || !l.stores.InConfig(name) { // an initial load restarts anyway
		return err
	}

	if known.IsPaused() {
		return errors.New("the store is paused")
	}
	live := l.stores.Live(name)
	if len(live) == 0 || gen.Resending || known.Broker != l.cfg.BrokerID {
		return errors.New("the store is not following its table yet")
	}

	stop := record.CleanStop{Epoch: l.pipelineEpoch(gen.Definition.Pipeline)}
	stop.Delayed = broker.HasPendingDelays(gen.Definition.Topic) && l.missesDelayMessages(gen, live[0].Verifiable)
	if stop.Delayed && !live[0].Verifiable { // reconciling this target would resend all rows
		return errors.New("delay messages are pending, and the store relies on them to repair stale reads")
	}

	request := l.waiter.Ask(name, record.ToDrain)
	err = wait.Until(ctx, func() (bool, error) { return l.waiter.IsServed(name, request, l.stores.Live(name)...), broker.Err() })
	if err != nil {
		return fmt.Errorf("applying the remaining messages: %w", err)
	}

	return l.stores.Update(ctx, name, func(stored *record.Record) {
		if current := stored.Live; current != nil && current.Name == gen.Name {
			current.CleanStop = &stop
		}
	})
}

// missesDelayMessages reports whether a store must make up for lost delay messages. Most of them
// only repeat a write, which a background pass checks too, and which is not worth a resend.
func (l *Leader) missesDelayMessages(gen *record.Generation, verifiable bool) bool {
	return l.mayLoadStaleRows(gen) || verifiable && l.stores.PipelineConfig(gen.Definition.Pipeline).BackgroundShare == 0
}

// mayLoadStaleRows reports whether the store may read a changed row before the change is visible to
// queries. The store would then write a stale document, which only the delay message repairs.
// One cause is a touch, whose query does not wait for the transaction.
func (l *Leader) mayLoadStaleRows(gen *record.Generation) bool {
	m := l.pipelines.Find(gen.Definition.Pipeline)
	if m == nil || m.Router.HasTouchRules() && m.Router.RepublishesUnchangedRows(gen.Definition.Table) {
		return true
	}
	db, ok := m.Source.(source.EarlyLoader)
	return ok && db.MayLoadBeforeVisible(cluster.PipelineState(l.records, m.Name).Position)
}
