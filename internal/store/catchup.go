package store

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// catchUpForStoreWait serves the command 'store wait': it handles all messages that Kafka has,
// makes the documents searchable, and tells the leader. For the protocol, see
// record.Answer.CatchUp.
func (f *generation) catchUpForStoreWait(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.Served || answer.CatchUp == 0 || answer.CatchUp == f.store.caughtUp.Load() {
		return nil
	}
	if err := f.awaitMessagesHandled(ctx); err != nil {
		return err
	}
	if err := f.refreshTarget(ctx); err != nil {
		return err
	}
	// While the embedding provider is unavailable, the command 'store wait' does not wait for the
	// vectors that are not computed yet, and mentions them in its result.
	waiting, err := f.hasPendingVectors(ctx)
	if err != nil || waiting && f.canEmbed() {
		return err
	}
	if waiting { // the last count may have run between two batches
		if _, err := f.listPendingVectors(ctx, 0); err != nil {
			return err
		}
	}
	f.store.caughtUp.Store(answer.CatchUp)
	// After an error, the next regular report tells the leader.
	_, _ = f.store.report(ctx, record.Report{})
	return nil
}

// drainForShutdown handles all messages that the embedded broker has, and tells the leader. It
// does not refresh the index: acknowledged writes are durable, and a busy search engine may queue
// a refresh for longer than the node waits.
func (f *generation) drainForShutdown(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.Served || answer.Drain == 0 || answer.Drain == f.store.drained.Load() {
		return nil
	}
	if err := f.awaitMessagesHandled(ctx); err != nil {
		return err
	}
	f.store.drained.Store(answer.Drain)
	_, err := f.store.report(ctx, record.Report{})
	return err
}

// awaitMessagesHandled waits until the messages now in the topic are handled. Unlike
// consumer.Barrier, it does not wait for the next offset commit of this process's own partitions.
func (f *generation) awaitMessagesHandled(ctx context.Context) error {
	endOffsets, err := f.store.cfg.Client.Ends(ctx, f.group)
	if err != nil || len(endOffsets) == 0 {
		return f.awaitConsumerBarrier(ctx) // the barrier retries, or returns a better error
	}
	foreign := false
	err = wait.Until(ctx, func() (bool, error) {
		var own []consumer.PartitionStatus
		if c := f.consumer.Load(); c != nil {
			own = c.Status().Partitions
		}
		var behind bool
		behind, foreign = checkPartitionProgress(endOffsets, own)
		return !behind || foreign, nil
	})
	if err == nil && foreign {
		return f.awaitConsumerBarrier(ctx)
	}
	return err
}

// checkPartitionProgress reports whether a partition of this process has not reached its end
// offset, and whether only the group's committed offsets (consumer.Barrier) can tell if all
// messages are handled: a non-empty partition belongs to another process, or a partition's end
// offset is unknown.
func checkPartitionProgress(endOffsets []rdkafka.PartitionOffsets, own []consumer.PartitionStatus) (behind, foreign bool) {
	for _, partition := range endOffsets {
		switch at := slices.IndexFunc(own, func(p consumer.PartitionStatus) bool { return p.Partition == partition.Number }); {
		case partition.Leaderless:
			foreign = true
		case partition.End <= partition.Begin:
		case at < 0:
			foreign = true
		case own[at].Done < partition.End:
			behind = true
		}
	}
	return behind, foreign
}
