package consumer

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// No rebuild brings a change back, so an OnChange is told whenever its partition does not continue
// where the handler has left off.

// noteGapOfChanges completes the start of an OnChange at a committed offset.
func (b *startPoint) noteGapOfChanges(p *group.Partition) {
	before, _ := group.ParseReport(p.Note)

	switch {
	case p.Committed < 0:
	case b.gap != nil && b.meta.StartTime > 0: // the oldest message may be from before Config.Start
		b.since = time.UnixMilli(b.meta.StartTime).Add(-maxClockSkew)
	case b.gap != nil:
	case !before.OnChange && p.Committed > 0:
		b.gap = &Gap{Topic: p.Topic, Partition: p.Number, From: p.Committed, To: p.Committed}
		b.gap.Cause = "the offset was committed by a tool, or by another kind of handler"
	case before.ReadTo < p.Committed:
		b.gap = &Gap{Topic: p.Topic, Partition: p.Number, From: before.ReadTo, To: p.Committed}
		b.gap.Cause = "the messages were skipped by an operator"
	}
}

// noteMissingOffset completes the start of an OnChange without a committed offset. Nothing tells a
// new group from one whose offsets have expired.
func (s *partitionStart) noteMissingOffset() {
	if s.found.Committed < 0 && s.offset > 0 {
		s.gap = &Gap{Topic: s.found.Topic, Partition: s.found.Number, To: s.offset}
		s.gap.Cause = "the consumer group is new, or Kafka has expired its offsets"
	}
}

// reportGapToHandlers calls each OnChange.Gap. After an error, it returns when a retry is due.
func (r *run) reportGapToHandlers(ctx context.Context, p *partition, g Gap) error {
	log := r.log.With("topic", g.Topic, "partition", g.Partition, "from", g.From, "to", g.To, "cause", g.Cause)

	for _, report := range r.traits.gapCallbacks {
		if err := report(ctx, g); err != nil {
			attempts := cmp.Or(p.failing.Load(), &failing{}).attempts + 1
			p.recordFailure(attempts, fmt.Errorf("calling OnChange.Gap: %w", err))
			log.WarnContext(ctx, "OnChange.Gap failed, so its partition waits", "attempt", attempts, "err", err)

			select {
			case <-time.After(wait.Jitter(wait.Backoff(attempts, r.cfg.RetryMin, r.cfg.RetryMax))):
			case <-p.stop:
			case <-ctx.Done():
			}
			return err
		}
	}

	p.failing.Store(nil)
	log.InfoContext(ctx, "told OnChange.Gap of messages that it will not get")
	return nil
}
