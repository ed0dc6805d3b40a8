package pipeline

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// committer commits the newest acknowledged position to Raft, and then confirms it to the database,
// which may discard its WAL up to there. Positions are opaque, so "newest" means the last to
// arrive.
type committer struct {
	every         time.Duration
	checkpointNow <-chan struct{}
	lease         Checkpoint
	stream        source.Stream
	acked         *ackedPosition
	status        *Status
	touch         *touchQueue
	skipped       *skippedRows
	unknown       *unknownChanges
	topics        *topicMonitor
	rows          *rowCounter

	dependents Dependents
	names      Names
	visibility *visibilityWatch
	held       heldPosition

	committed, confirmed source.Position
}

// heldPosition is an acknowledged position that cannot be committed until its changes are visible,
// and their lookups are done. Both are tracked only in memory, so after a crash those changes must
// be read again.
type heldPosition struct {
	pos       source.Position // "" if no position is held
	lastJobID uint64
	lastBatch int // see visibilityWatch
}

func (c *committer) mayRelease(h heldPosition) bool {
	return c.dependents.JobsDoneUpTo(h.lastJobID) && c.visibility.isVisibleUpTo(h.lastBatch)
}

// releaseHeldPosition returns the newest acknowledged position that need not be held, or "" if the
// held position must still wait. A newer position that must wait becomes the held position.
func (c *committer) releaseHeldPosition() (pos source.Position) {
	if c.held.pos != "" {
		if !c.mayRelease(c.held) {
			return ""
		}
		pos = c.held.pos
		c.rows.release()
	}

	// Read the acknowledged position first. A batch is watched and queues its jobs before its
	// position is acknowledged, so the two numbers then cover all up to that position.
	c.held.pos = c.acked.newest()
	c.held.lastJobID = c.dependents.LastQueuedJobID()
	c.held.lastBatch = c.visibility.lastBatch()
	c.rows.hold()

	if c.mayRelease(c.held) {
		pos = c.held.pos
		c.held.pos = ""
		c.rows.release()
	}
	return pos
}

// run commits until ctx ends or a commit fails.
func (c *committer) run(ctx context.Context) error {
	tick := time.NewTicker(c.every)
	defer tick.Stop()

	for {
		if c.held.pos == "" { // an idle pipeline needs no ticks
			select {
			case <-c.acked.moved:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}

		select {
		case <-tick.C:
		case <-c.checkpointNow:
		case <-ctx.Done():
			return context.Cause(ctx)
		}

		if err := c.checkpoint(ctx); err != nil {
			return err
		}
	}
}

// checkpoint saves in Raft the WAL or binlog position up to which Kafka has acknowledged all
// changes. It then confirms that position to the database. Each step is skipped if the position has
// not moved.
func (c *committer) checkpoint(ctx context.Context) error {
	// The touches do not wait for the lookups that hold the checkpoint back, which may be those of
	// a single blocked store.
	newest := c.releaseHeldPosition()
	if published := c.acked.newest(); published != "" {
		if err := c.skipped.recordGaps(ctx, published); err != nil {
			return err
		}
		if err := c.unknown.recordGaps(ctx); err != nil {
			return err
		}

		c.status.recordStoringTouches()
		if err := c.touch.queueBackfills(ctx, published); err != nil {
			return err
		}
		c.status.recordStoredTouches(published)
	}

	if err := c.topics.saveAckedOffsets(ctx); err != nil {
		return err
	}
	if err := c.names.Save(ctx); err != nil {
		return err
	}

	if newest != "" && newest != c.committed {
		if err := c.rows.commit(ctx, c.lease, newest); err != nil {
			return fmt.Errorf("saving the WAL or binlog position: %w", err)
		}
		c.committed = newest
		c.status.recordCheckpoint(newest)
		c.skipped.refusals.Expire()
	}

	if c.confirmed != c.committed {
		if err := c.stream.Confirm(ctx, c.committed); err != nil {
			return fmt.Errorf("confirming the WAL or binlog position to the database: %w", err)
		}
		c.confirmed = c.committed
	}
	return nil
}
