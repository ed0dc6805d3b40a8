package store

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// catchUpForWait does the process's part of 'store wait': see record.Answer.CatchUp.
func (f *fill) catchUpForWait(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if known != answer.Record.Served || answer.CatchUp == 0 || answer.CatchUp == f.store.caughtUp.Load() {
		return nil
	}
	if err := f.awaitHandled(ctx); err != nil {
		return err
	}
	if err := f.refresh(ctx); err != nil {
		return err
	}
	f.store.caughtUp.Store(answer.CatchUp)
	_, _ = f.store.report(ctx, record.Report{}) // after an error, the next regular report tells the leader
	return nil
}

// awaitHandled is consumer.Barrier, but does not wait for the next commit of this process's own partitions.
func (f *fill) awaitHandled(ctx context.Context) error {
	goals, err := f.ends.Of(ctx, &f.group)
	if err != nil || len(goals) == 0 {
		return f.barrier(ctx) // it retries, or explains
	}
	foreign := false
	err = wait.Until(ctx, func() (bool, error) {
		var own []consumer.PartitionStatus
		if c := f.consumer.Load(); c != nil {
			own = c.Status().Partitions
		}
		var behind bool
		behind, foreign = pending(goals, own)
		return !behind || foreign, nil
	})
	if err == nil && foreign {
		return f.barrier(ctx)
	}
	return err
}

// pending reports whether one of this process's partitions has not reached its goal, and whether another process has a partition with messages.
func pending(goals []rdkafka.Standing, own []consumer.PartitionStatus) (behind, foreign bool) {
	for _, goal := range goals {
		switch at := slices.IndexFunc(own, func(p consumer.PartitionStatus) bool { return p.Partition == goal.Number }); {
		case goal.End <= goal.Begin:
		case at < 0:
			foreign = true
		case own[at].Done < goal.End:
			behind = true
		}
	}
	return behind, foreign
}
