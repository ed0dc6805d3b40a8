package supervisor

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/source"
)

// pausedPipeline replaces the normal run while the pipeline is paused. It holds the lease, neither
// reads nor publishes, and checks that the server retains the WAL or binlog for the next run.
type pausedPipeline struct {
	name   string
	source source.Server
	status *pipeline.Status
	log    *slog.Logger
}

// withPauseHandling wraps run so that a paused pipeline only monitors its WAL or binlog, until
// the resume command interrupts it. No node can miss a pause, because a lease is granted only after
// all earlier Raft entries are applied.
func withPauseHandling(r pausedPipeline, pausedSince func(pipeline string) time.Time, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		since := pausedSince(r.name)
		if since.IsZero() {
			return run(ctx, lease)
		}
		return r.monitorWALUntilResumed(ctx, lease, since)
	}
}

// monitorWALUntilResumed periodically checks that the database still has the WAL or binlog that the
// paused pipeline will need. It returns a fatal error if that log is gone. Otherwise it returns
// context.Cause(ctx) when ctx is canceled, for example by the resume command.
func (r *pausedPipeline) monitorWALUntilResumed(ctx context.Context, lease pipeline.Lease, since time.Time) error {
	r.status.RecordPaused(lease, time.Now(), pausedFault(r.name, since, ""))
	r.log.InfoContext(ctx, "the pipeline is paused", "since", since, "fix", ResumeCommand(r.name))
	guard := retentionGuard{source: r.source, log: r.log, fix: ResumeCommand(r.name)}
	return guard.pollRetainedWAL(ctx, lease, since, func(kept source.RetainedLog, err error) error {
		risk := kept.Risk()
		switch {
		case kafkasync.ClassOf(err) == kafkasync.Stop:
			return fmt.Errorf("checking the WAL or binlog of the paused pipeline: %w", err)
		case err != nil:
			risk = "unknown, because the pipeline's database cannot be queried: " + err.Error()
		}
		r.status.SetState(pipeline.Paused, pausedFault(r.name, since, risk))
		return nil
	})
}

// ResumeCommand returns the command that resumes a pipeline.
func ResumeCommand(name string) string { return "kafkasync pipeline resume " + name }

func pausedFault(name string, since time.Time, risk string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: "paused by an operator since " + since.Format("2006-01-02 15:04:05 MST"), Risk: risk, Fix: ResumeCommand(name),
	}
}
