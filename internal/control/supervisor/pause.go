package supervisor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
)

// runUnlessPaused runs the pipeline. A paused one only monitors its WAL or binlog, until the resume
// command interrupts it. No node can miss a pause, because a lease is granted only after all earlier
// Raft entries are applied.
func (s *Supervisor) runUnlessPaused(ctx context.Context, lease pipeline.Lease) error {
	if since := s.raft.PausedSince(s.name); !since.IsZero() {
		return s.monitorWALUntilResumed(ctx, lease, since)
	}
	return s.run(ctx, s.leaseAfterRename(lease))
}

// monitorWALUntilResumed holds the lease of a paused pipeline, and periodically checks that the
// database still has the WAL or binlog that the next run will need. It returns a fatal error if
// that log is gone. Otherwise it returns context.Cause(ctx) when ctx is canceled, for example by
// the resume command.
func (s *Supervisor) monitorWALUntilResumed(ctx context.Context, lease pipeline.Lease, since time.Time) error {
	s.status.RecordPaused(lease, time.Now(), pausedFault(s.name, since, ""))
	log := s.log.With("pipeline", s.name)
	log.InfoContext(ctx, "the pipeline is paused", "since", since, "fix", ResumeCommand(s.name))

	guard := retentionGuard{source: s.source, log: log, fix: ResumeCommand(s.name)}
	return guard.pollRetainedWAL(ctx, lease, since, func(kept source.RetainedLog, err error) error {
		paused := pausedFault(s.name, since, kept.Risk())
		switch {
		case kafkasync.ClassOf(err) == kafkasync.Stop:
			return fmt.Errorf("checking the WAL or binlog of the paused pipeline: %w", err)
		case err != nil:
			paused.Risk = "unknown, because the pipeline's database cannot be queried"
			paused.Err = errors.New(kafkasync.Flatten(err).What)
		}
		s.status.SetState(pipeline.Paused, paused)
		return nil
	})
}

// ResumeCommand returns the command that resumes a pipeline.
func ResumeCommand(name string) string { return "kafkasync pipeline resume " + name }

func pausedFault(name string, since time.Time, risk string) *kafkasync.Fault {
	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		Kind:  faultkind.Paused,
		What:  "paused by an operator since " + since.Format("2006-01-02 15:04:05 MST"),
		Risk:  risk,
	}).WithFix(step.Command(ResumeCommand(name)))
}
