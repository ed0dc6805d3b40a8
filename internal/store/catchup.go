package store

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// serveCatchUpRequest serves a 'store wait' request. It waits until the live generation reflects
// the messages now in the topic, and makes the documents searchable.
func (gen *generation) serveCatchUpRequest(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	request, isOpen := gen.leader.Open(answer, record.ToCatchUp)
	if known != answer.Record.Live || !isOpen {
		return nil
	}

	if err := gen.AwaitHandled(ctx); err != nil {
		return err
	}
	if err := gen.view().Refresh(ctx); err != nil {
		return err
	}

	// 'store wait' waits for pending vectors only while the embedding provider is available.
	// Otherwise the command just mentions them in its result.
	waiting, err := gen.vectors.hasDocsAwaitingEmbedding(ctx)
	if err != nil || waiting && gen.vectors.isEmbeddingAPIAvailable() {
		return err
	}
	if waiting { // recount, because the last count may predate a batch
		if _, err := gen.vectors.listDocsAwaitingEmbedding(ctx, 0); err != nil {
			return err
		}
	}

	gen.leader.Confirm(ctx, request)
	return nil
}

// drainTopicForShutdown serves the leader's request to drain the topic before the embedded Kafka
// broker stops and loses its messages. It waits until all messages are applied to the live
// generation, and then acknowledges the request.
//
// It does not refresh the index: acknowledged writes are durable, and on a busy search engine a
// refresh may take longer than the shutdown can wait.
func (gen *generation) drainTopicForShutdown(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	request, isOpen := gen.leader.Open(answer, record.ToDrain)
	if known != answer.Record.Live || !isOpen {
		return nil
	}
	if err := gen.AwaitHandled(ctx); err != nil {
		return err
	}

	gen.leader.Confirm(ctx, request)
	return nil
}

// AwaitHandled waits until the messages that are now in the topic have been handled. If
// this process consumes all non-empty partitions, it watches its own consumer's progress. Otherwise
// it waits for the consumer group's committed offsets, which is slower.
func (gen *generation) AwaitHandled(ctx context.Context) error {
	endOffsets, err := gen.kafka.Ends(ctx, gen.group)
	if err != nil || len(endOffsets) == 0 {
		return gen.AwaitCommitted(ctx) // this call retries, or returns a clearer error
	}

	foreign := false
	err = wait.Until(ctx, func() (bool, error) {
		var own []consumer.PartitionStatus
		if c := gen.consumer.Load(); c != nil {
			own = c.Status().Partitions
		}
		var behind bool
		behind, foreign = compareWithEndOffsets(endOffsets, own)
		return !behind || foreign, nil
	})

	if err == nil && foreign {
		return gen.AwaitCommitted(ctx)
	}
	return err
}

// compareWithEndOffsets compares the partitions assigned to this process with the topic's
// end offsets. behind is set if an assigned partition has not reached its end. needsBarrier is set
// if this process cannot tell alone whether all messages are handled, because another process has a
// non-empty partition, or an end offset is unknown. The caller must then wait for the group's
// committed offsets, with consumer.Barrier.
func compareWithEndOffsets(endOffsets []rdkafka.PartitionOffsets, assigned []consumer.PartitionStatus) (behind, needsBarrier bool) {
	for _, partition := range endOffsets {
		at := slices.IndexFunc(assigned, func(p consumer.PartitionStatus) bool { return p.Partition == partition.Number })
		switch {
		case partition.Leaderless:
			needsBarrier = true
		case partition.End <= partition.Begin:
		case at < 0:
			needsBarrier = true
		case assigned[at].Done < partition.End:
			behind = true
		}
	}
	return behind, needsBarrier
}

// AwaitCommitted waits until the consumer group of this generation, across all processes, has
// handled every message that is now in the topic.
func (gen *generation) AwaitCommitted(ctx context.Context) error {
	return gen.kafka.Barrier(ctx, gen.group)
}
