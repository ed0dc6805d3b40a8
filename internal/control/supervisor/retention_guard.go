package supervisor

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// guardInterval is the interval between checks of an idle pipeline's retained WAL or binlog.
const guardInterval = time.Minute

// retentionGuard checks that the database still retains the WAL or binlog that a paused or stopped
// pipeline will need, and logs its size. It runs on the node that holds the pipeline's lease.
//
// On Postgres, the guard also removes a table from the publication if the table loses its primary
// key. Postgres would otherwise reject the application's updates and deletes on that table.
type retentionGuard struct {
	source source.Server
	log    *slog.Logger
	fix    string        // the CLI command to suggest in log messages
	every  time.Duration // overrides guardInterval

	bytes  int64             // retained bytes, as last logged
	danger string            // as last logged
	failed wait.ErrorDeduper // deduplicates errors of the check
}

// pollRetainedWAL periodically checks the retained WAL or binlog, and passes each result to
// onResult. If onResult receives an error of class Stop, required WAL or binlog is gone. stoppedAt
// is when the pipeline stopped reading.
//
// It runs until onResult returns an error or ctx is canceled, and returns that error or
// context.Cause(ctx).
func (g *retentionGuard) pollRetainedWAL(
	ctx context.Context, lease pipeline.Lease, stoppedAt time.Time, onResult func(source.RetainedLog, error) error,
) error {
	background, stop := context.WithCancel(ctx)
	var tables sync.WaitGroup
	tables.Go(func() { keepUnpublishingKeylessTables(background, g.source, lease, g.log) })
	defer tables.Wait()
	defer stop()

	tick := time.NewTicker(cmp.Or(g.every, guardInterval))
	defer tick.Stop()
	for {
		kept, err := g.source.CheckLogRetained(ctx, lease.Position(), stoppedAt)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}

		g.logRetention(ctx, kept, err)
		if err := onResult(kept, err); err != nil {
			return err
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// logRetention logs changes in the WAL or binlog that the pipeline needs: when it becomes at risk,
// when it is safe again, and when its size has doubled. The caller handles fatal errors (class
// Stop).
func (g *retentionGuard) logRetention(ctx context.Context, kept source.RetainedLog, err error) {
	if isNew := g.failed.IsNewError(err); err != nil {
		// A failed check is only a warning. Operators often pause a pipeline for database
		// maintenance, so the server may be down on purpose.
		if isNew && kafkasync.ClassOf(err) != kafkasync.Stop {
			g.log.WarnContext(ctx, "cannot check whether the server still retains the WAL or binlog that the pipeline needs; retrying",
				"err", err)
		}
		return
	}

	attrs := []any{"retained_bytes", kept.Bytes, "fix", g.fix}
	switch {
	case kept.Danger != g.danger && kept.Danger != "":
		g.log.WarnContext(ctx, "the WAL or binlog that the pipeline needs may be deleted, or may fill the server's disk",
			append(attrs, "danger", kept.Danger)...)
	case kept.Danger != g.danger:
		g.log.InfoContext(ctx, "the WAL or binlog that the pipeline needs is no longer at risk", attrs...)
	case kept.Bytes > 0 && kept.Bytes >= 2*g.bytes:
		g.log.InfoContext(ctx, "the server is retaining WAL or binlog, because the pipeline is not streaming", attrs...)
	default:
		return
	}

	g.bytes = kept.Bytes
	g.danger = kept.Danger
}

const keepWritableInterval = 5 * time.Second

// keepUnpublishingKeylessTables periodically removes tables that have lost their primary key from
// the publication of a paused or stopped pipeline, until ctx is canceled. Postgres would otherwise
// reject updates and deletes on them.
func keepUnpublishingKeylessTables(ctx context.Context, db source.Server, l pipeline.Lease, log *slog.Logger) {
	failed := wait.ErrorDeduper{}
	for ctx.Err() == nil {
		began := time.Now()
		if err := db.UnpublishTablesWithFailingDML(ctx, l.Position()); failed.IsNewError(err) && ctx.Err() == nil {
			log.WarnContext(ctx, "cannot check whether published tables have lost their primary key; retrying", "err", err)
		}
		// Wait longer after a slow check, to limit the load on a server with many tables.
		wait.For(ctx, wait.ClockAlignedPause(max(keepWritableInterval, 10*time.Since(began))))
	}
}
