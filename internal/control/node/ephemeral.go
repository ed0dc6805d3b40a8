package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// dropTimeout bounds how long an ephemeral node tries to drop a slot when it exits.
	dropTimeout = 3*time.Second + wait.MaxStall
	// maxDropPause is short, so that the attempts continue until the end of dropTimeout.
	maxDropPause = 200 * time.Millisecond
)

// ephemeralSlot is a pipeline's replication slot under 'run --ephemeral', which the node drops at
// exit. A temporary Postgres slot would not work, because it would be lost at every reconnect.
type ephemeralSlot struct {
	source source.Repairable
	log    *slog.Logger
	// owned is set once this process has dropped any leftover slot of the same name. Until then the
	// slot may belong to another 'run --ephemeral' process, and must not be dropped at exit. No
	// lock is needed: the runs of a pipeline never overlap, and drop is called after the last run.
	owned bool
}

// dropStale drops any slot that a killed node has left behind. It precedes the first run.
func (s *ephemeralSlot) dropStale(ctx context.Context) error {
	if err := s.source.DropSlot(ctx); err != nil {
		return fmt.Errorf("dropping the slot of an earlier ephemeral run: %w", err)
	}

	s.owned = true
	return nil
}

// drop removes the slot and the publication. It retries, because the server marks the slot as
// inactive only a moment after the pipeline has disconnected.
func (s *ephemeralSlot) drop(ctx context.Context) {
	if !s.owned {
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()

	for pause := 10 * time.Millisecond; ; pause = min(2*pause, maxDropPause) {
		left, err := s.source.DropServerObjects(ctx)
		if err != nil && wait.For(ctx, pause) {
			continue
		}

		if err != nil {
			s.log.WarnContext(ctx, "the ephemeral slot or publication could not be dropped; the next ephemeral run drops it", "err", err)
		} else if len(left) > 0 {
			s.log.InfoContext(ctx, "the ephemeral slot was dropped, but something may be left on the server", "sql", left)
		}
		return
	}
}
