package supervisor

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// guardEvery is how often the log of a pipeline that does not read is looked at.
const guardEvery = time.Minute

// logGuard looks after the server of a pipeline that this node holds and does not run, because it is paused or has
// stopped: the server keeps its log for the next run, and its tables are still published.
type logGuard struct {
	source source.Server
	log    *slog.Logger
	fix    string // the command that leads to the next run

	bytes  int64     // of retained log, as logged last
	danger string    // as logged last
	failed wait.News // of looking
}

// watch looks again and again, and passes each result to found, until that returns an error or ctx ends. It returns the
// error or the cause of ctx. since is when reading ended. An error of class Stop means that log is gone that is needed.
func (g *logGuard) watch(ctx context.Context, lease pipeline.Lease, since time.Time, found func(source.Kept, error) error) error {
	beside, stop := context.WithCancel(ctx)
	var tables sync.WaitGroup
	tables.Go(func() { keepWritable(beside, g.source, lease, g.log) })
	defer tables.Wait()
	defer stop()
	tick := time.NewTicker(guardEvery)
	defer tick.Stop()
	for {
		kept, err := g.source.Guard(ctx, lease.Position(), since)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		g.report(ctx, kept, err)
		if err := found(kept, err); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

// report logs each change of the danger, and the size of the log whenever it has doubled. The caller reports an error of
// class Stop.
func (g *logGuard) report(ctx context.Context, kept source.Kept, err error) {
	if news := g.failed.Is(err); err != nil {
		if news && kafkasync.ClassOf(err) != kafkasync.Stop { // the server may be down, which a pause may be for
			g.log.WarnContext(ctx, "cannot check whether the server still retains the WAL or binlog that the pipeline needs; retrying", "err", err)
		}
		return
	}
	about := []any{"retained_bytes", kept.Bytes, "fix", g.fix}
	switch {
	case kept.Danger != g.danger && kept.Danger != "":
		g.log.WarnContext(ctx, "the WAL or binlog that the pipeline needs may be deleted, or may fill the server's disk",
			append(about, "danger", kept.Danger)...)
	case kept.Danger != g.danger:
		g.log.InfoContext(ctx, "the WAL or binlog that the pipeline needs is no longer at risk", about...)
	case kept.Bytes > 0 && kept.Bytes >= 2*g.bytes:
		g.log.InfoContext(ctx, "the server is retaining WAL or binlog, because the pipeline is not streaming", about...)
	default:
		return
	}
	g.bytes, g.danger = kept.Bytes, kept.Danger
}

const keepWritableEvery = 5 * time.Second

// keepWritable calls KeepWritable again and again until ctx ends, for a pipeline that is paused or has stopped.
func keepWritable(ctx context.Context, db source.Server, l pipeline.Lease, log *slog.Logger) {
	failed := wait.News{}
	for ctx.Err() == nil {
		began := time.Now()
		if err := db.KeepWritable(ctx, l.Position()); failed.Is(err) && ctx.Err() == nil {
			log.WarnContext(ctx, "cannot check whether published tables have lost their primary key; retrying", "err", err)
		}
		wait.For(ctx, wait.Aligned(max(keepWritableEvery, 10*time.Since(began)))) // a server with very many tables has other work, too
	}
}
