package supervisor

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/source"
)

// pausedRun takes the place of a run while the pipeline is paused: it holds the lease, neither reads nor publishes, and
// checks that the server keeps the log that the next run needs.
type pausedRun struct {
	name   string
	source source.Server
	status *pipeline.Status
	log    *slog.Logger
}

// withPauses returns a run that is a pausedRun while the pipeline is paused. A lease is granted after all that earlier
// leaders have stored is applied, so no node misses a pause. The order that ends the pause interrupts the pausedRun.
func withPauses(r pausedRun, pausedSince func(pipeline string) time.Time, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		since := pausedSince(r.name)
		if since.IsZero() {
			return run(ctx, lease)
		}
		return r.run(ctx, lease, since)
	}
}

// run returns the cause of ctx once that has ended, or an error of class Stop once log is gone that is needed.
func (r *pausedRun) run(ctx context.Context, lease pipeline.Lease, since time.Time) error {
	r.status.Rest(lease, time.Now(), pausedFault(r.name, since, ""))
	r.log.InfoContext(ctx, "the pipeline is paused", "since", since, "fix", ResumeCommand(r.name))
	guard := logGuard{source: r.source, log: r.log, fix: ResumeCommand(r.name)}
	return guard.watch(ctx, lease, since, func(kept source.Kept, err error) error {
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
