package raftstate

import (
	"context"
	"fmt"

	"github.com/kafkasync/kafkasync/raftstate/state"
)

// UpdateTopicOffsets replaces the entries of some topics among those that Topics returns, and waits
// for a quorum.
func (l *Lease) UpdateTopicOffsets(ctx context.Context, entries []string) error {
	if _, err := l.node.propose(ctx, state.UpdateTopicOffsets{Pipeline: l.pipeline, Epoch: l.epoch, Entries: entries}); err != nil {
		return fmt.Errorf("storing the offsets that Kafka has acknowledged for pipeline %q: %w", l.pipeline, err)
	}
	return nil
}
