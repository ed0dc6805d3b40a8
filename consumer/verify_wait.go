package consumer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// requireStartedConsumer refuses a misspelt name, which would otherwise look like a consumer that
// never catches up.
func (v *Verification[K]) requireStartedConsumer(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, v.timeout())
	defer cancel()

	partitions, err := Lag(ctx, v.Consumer)
	if err != nil || slices.ContainsFunc(partitions, func(p PartitionLag) bool { return p.Done >= 0 }) {
		return err
	}
	return fmt.Errorf("consumer: %s has no committed offsets in the topics %q: check Name and Topics, or start the consumer",
		v.Consumer.Name, v.Consumer.Topics)
}

// catchUp waits until the consumer has handled every commit so far, and the rows that they touch.
func (v *Verification[K]) catchUp(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, v.timeout())
	defer cancel()

	pos, err := v.Position(ctx)
	if err != nil {
		return fmt.Errorf("reading the database's position: %w", err)
	}

	if err := v.Publisher.Await(ctx, pos); err != nil {
		return err
	}
	if err := v.Publisher.awaitTouches(ctx); err != nil {
		return err
	}
	return Barrier(ctx, v.Consumer)
}

// backfillStatus is the part of a backfill's status that Publisher reads.
type backfillStatus struct {
	ID                   uint64
	Pipeline, Why, State string
}

// awaitTouches waits for the backfills that are now publishing the touched rows of a pipeline. It
// does not wait for later ones, of which a busy database always has some.
func (p Publisher) awaitTouches(ctx context.Context) error {
	var pending []uint64
	known := false

	for {
		now, err := p.unfinishedTouches(ctx)
		if err == nil {
			pending = slices.DeleteFunc(now, func(id uint64) bool { return known && !slices.Contains(pending, id) })
			known = true
		}
		if known && len(pending) == 0 {
			return nil
		}

		if !wait.For(ctx, maxAwaitPollInterval) {
			return fmt.Errorf("consumer: waiting for the backfills %d of touched rows: %w", pending, errors.Join(context.Cause(ctx), err))
		}
	}
}

func (p Publisher) unfinishedTouches(ctx context.Context) (ids []uint64, failures error) {
	for _, node := range p.Nodes {
		s, err := p.fetchStatus(ctx, node)
		if err == nil && s.Cluster.Leader == "" {
			err = errors.New("the node knows of no leader")
		}
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("querying node %s: %w", node, err))
			continue
		}

		for _, b := range s.Backfills {
			if b.Pipeline == p.Pipeline && b.Why == "touch" && (b.State == "running" || b.State == "paused") {
				ids = append(ids, b.ID)
			}
		}
		return ids, nil
	}
	return nil, failures
}
