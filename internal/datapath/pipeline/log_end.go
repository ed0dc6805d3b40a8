package pipeline

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// logEndPollInterval is how often a logEnd looks at the progress of the stream.
const logEndPollInterval = 50 * time.Millisecond

// logEnd lets backfills wait for the stream of one run. Its methods may be called concurrently.
type logEnd struct {
	source   source.Source
	newCheck func(context.Context, source.Position) (passed func(source.Position) bool, err error)
	progress *Status
	start    source.Position // of the run
}

// AwaitLogEnd returns once Kafka has every change that was committed before the call.
//
// It asks the server for the end of its log. The end of a gap would not do, because it can be a
// position of another server. Nor would the checkpoint, which a store's lookups can hold back.
func (l *logEnd) AwaitLogEnd(ctx context.Context) error {
	passed, err := l.newCheck(ctx, l.published())
	if err != nil {
		return fmt.Errorf("querying the current WAL or binlog position: %w", err)
	}

	l.progress.countLogWaits(1)
	defer l.progress.countLogWaits(-1)
	return pollUntil(ctx, func() bool { return passed(l.published()) })
}

// published returns how far the run has got. The stream of an idle server may never report that.
func (l *logEnd) published() source.Position {
	return cmp.Or(l.progress.PublishedPosition(), l.start)
}

// AwaitGaps returns once the source has recorded the gaps of all that was committed before the
// call.
func (l *logEnd) AwaitGaps(ctx context.Context) error {
	poller, polls := l.source.(source.CatalogPoller)
	if !polls { // such a source records a gap before its position passes the cause
		return l.AwaitLogEnd(ctx)
	}

	awaitPoll := func(ctx context.Context) error {
		asked := time.Now()
		return pollUntil(ctx, func() bool { return poller.LastCatalogPollTime().After(asked) })
	}

	// A poll finds a migration. Once the stream has passed it, the source judges it between two
	// further polls.
	for _, step := range []func(context.Context) error{awaitPoll, l.AwaitLogEnd, awaitPoll, awaitPoll} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func pollUntil(ctx context.Context, done func() bool) error {
	for !done() {
		if !wait.For(ctx, logEndPollInterval) {
			return context.Cause(ctx)
		}
	}
	return nil
}

func (s *Status) countLogWaits(added int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run.logWaits += added
}

// RepairAwaitsLog reports whether the repair of a gap waits until older changes are published.
func (s *Status) RepairAwaitsLog() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.run.logWaits > 0
}
