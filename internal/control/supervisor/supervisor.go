// Package supervisor runs a pipeline under its lease, restarts it after errors, and recovers it
// automatically after a loss of WAL or binlog.
package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Supervisor runs one pipeline, and restarts it under a new lease whenever it ends. No other
// component restarts a pipeline. A restart skips no changes, because it resumes at the checkpoint.
type Supervisor struct {
	name     string
	raft     Raft
	siblings func() Pipelines
	// holdForCommand is like Raft.HoldLease, but does not wait for this node to become the leader.
	holdForCommand cluster.HoldFunc
	run            func(ctx context.Context, lease pipeline.Lease) error
	// recovery is nil if an operator must recover the pipeline after a loss of WAL or binlog.
	recovery     *autoRecovery
	source       source.Server
	status       *pipeline.Status
	log          *slog.Logger
	commandQueue *commandQueue

	dropped dropMarker
}

// Raft grants leases, and has the state of all pipelines. It is implemented by *raftstate.Node.
type Raft interface {
	HoldLease(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error
	Status() raftstate.Status
	PausedSince(pipeline string) time.Time
}

// Config holds a supervisor's dependencies.
type Config struct {
	Name     string
	Raft     Raft
	Run      func(ctx context.Context, lease pipeline.Lease) error // one run of the pipeline
	Source   source.Server
	Status   *pipeline.Status
	Siblings func() Pipelines // all pipelines of the config file
	Recovery *Recovery        // nil disables automatic recovery
	Logger   *slog.Logger
}

// New returns the supervisor of a pipeline.
func New(cfg Config) *Supervisor {
	s := &Supervisor{
		name:           cfg.Name,
		raft:           cfg.Raft,
		siblings:       cfg.Siblings,
		run:            cfg.Run,
		holdForCommand: cluster.HoldOnlyAsLeader(cfg.Raft.Status, cfg.Raft.HoldLease),
		source:         cfg.Source,
		status:         cfg.Status,
		log:            cfg.Logger,
		commandQueue:   newCommandQueue(),
	}

	if cfg.Recovery != nil {
		s.recovery = &autoRecovery{
			source: cfg.Source,
			kafka:  cfg.Recovery.ReachKafka,
			grace:  cfg.Recovery.After,
			status: cfg.Status,
			log:    cfg.Logger.With("pipeline", cfg.Name),
		}
	}
	return s
}

// Submit runs an admin command. It stops the pipeline, calls `do` under a new lease, and returns
// the result. Stopping the pipeline releases the old lease. Submit returns ErrBusy while another
// command is running.
func (s *Supervisor) Submit(ctx context.Context, do func(context.Context, *raftstate.Lease) error) error {
	return s.commandQueue.submit(ctx, do)
}

// MarkPipelineDropped records that an operator has dropped the pipeline, so that this node does not
// start it again from scratch.
func (s *Supervisor) MarkPipelineDropped() { s.dropped.marked.Store(true) }

// IsDropped reports whether MarkPipelineDropped was called.
func (s *Supervisor) IsDropped() bool { return s.dropped.marked.Load() }

// Run runs the pipeline until ctx ends.
func (s *Supervisor) Run(ctx context.Context) {
	defer s.commandQueue.close()

	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		cmd, err := s.runUntilInterrupted(ctx)
		if cmd == nil && ctx.Err() == nil && !errors.Is(err, source.ErrRestart) {
			if errors.Is(err, errRecovered) {
				attempts = wait.Attempts{}
			}
			pause, isNew := attempts.RecordFailure(err, began)
			if isNew {
				s.logRunError(ctx, err)
			}
			cmd = s.awaitRestart(ctx, err, pause)
		}

		if cmd != nil {
			s.executeCommand(ctx, cmd)
			attempts = wait.Attempts{}
		}
	}
}

// runUntilInterrupted runs the pipeline until it fails, ctx is canceled, or a command arrives. It
// returns that command, if any.
func (s *Supervisor) runUntilInterrupted(ctx context.Context) (*command, error) {
	ctx, interrupt := context.WithCancelCause(ctx)
	received := make(chan *command, 1)
	go func() {
		defer close(received)
		if cmd := s.commandQueue.next(ctx, nil); cmd != nil {
			received <- cmd
			interrupt(errInterruptedByCommand)
		}
	}()

	err := s.raft.HoldLease(ctx, s.name, func(ctx context.Context, l *raftstate.Lease) error {
		if why := s.dropped.requireNotDropped(s.name, l); why != nil {
			s.status.SetState(pipeline.Stopped, why)
			<-ctx.Done()
			return context.Cause(ctx)
		}

		err := s.runUnlessPaused(ctx, l)
		err = s.recovery.recoverIfLogLost(ctx, l, err)
		if kafkasync.ClassOf(err) != kafkasync.Stop || ctx.Err() != nil {
			return err
		}

		otherServer := errors.Is(err, redial.ErrOtherServer)
		err = withResumeHint(s.name, err)
		if otherServer {
			err = redial.OtherServer(err)
		}
		s.logRunError(ctx, err)
		s.status.SetState(pipeline.Stopped, err)
		return s.holdLeaseWhileStopped(ctx, l, err)
	})

	interrupt(nil)
	return <-received, err
}

// withResumeHint appends instructions for resuming a stopped pipeline to err's suggested fix. The
// instructions are needed because a stopped pipeline does not resume by itself once the cause is
// fixed. A recovery or an adoption needs none, because it resumes the pipeline.
func withResumeHint(name string, err error) error {
	doing, fault := kafkasync.FaultOf(err)
	if fault.Fix == "" || fault.Kind == faultkind.NeedsRecovery || fault.Kind == faultkind.NameTaken {
		return err
	}

	fault.Kind = faultkind.AwaitsResume
	fault.WithFix(fault.FixSteps() + "\nafterwards, restart the nodes if you changed the config file\n" +
		"otherwise, if the pipeline stays stopped: " + step.Command(ResumeCommand(name)))
	return fmt.Errorf("%s%w", doing, &fault)
}

// holdLeaseWhileStopped keeps the lease of a pipeline that has stopped with stopErr, until an
// operator's command arrives or leadership changes. If this node later becomes the leader again, it
// restarts the pipeline, because an operator may have fixed the cause in the meantime.
//
// It also keeps checking that the server retains the WAL or binlog that the pipeline needs. If that
// log was there at first and then disappears, the status shows this more serious error instead of
// stopErr. If the log reappears, the status shows stopErr again. For example, the log disappears
// briefly during a database switchover, until the new server has the slot.
func (s *Supervisor) holdLeaseWhileStopped(ctx context.Context, l pipeline.Lease, stopErr error) error {
	guard := retentionGuard{source: s.source, log: s.log.With("pipeline", s.name), fix: "kafkasync status"}
	otherServer := errors.Is(stopErr, redial.ErrOtherServer)
	if otherServer { // the pipeline resumes once the address leads to the right server again
		guard.every = redial.MaxAge
	}

	intact := false // a check has found the WAL or binlog
	shown := stopErr.Error()
	return guard.pollRetainedWAL(ctx, l, time.Now(), func(_ source.RetainedLog, err error) error {
		switch {
		case err == nil && (s.recovery.hasFailed() || otherServer):
			return errLossResolved
		case err == nil:
			intact = true
			err = stopErr
		case !intact || kafkasync.ClassOf(err) != kafkasync.Stop:
			return nil
		}

		if text := err.Error(); text != shown {
			s.logRunError(ctx, err)
			s.status.SetState(pipeline.Stopped, err)
			shown = text
		}
		return nil
	})
}

// errLossResolved makes the supervisor restart a stopped pipeline whose missing WAL or binlog has
// reappeared. For example, the database URL may have pointed to another server for a while.
var errLossResolved = errors.New("the missing WAL or binlog is available again")

// awaitRestart shows in the status why the pipeline's run ended, and waits for the given pause
// before the restart. If an operator's command, such as recover, arrives during the pause,
// awaitRestart returns that command at once. Otherwise it returns nil.
func (s *Supervisor) awaitRestart(ctx context.Context, err error, pause time.Duration) *command {
	class := kafkasync.ClassOf(err)
	// If this node has lost leadership, clear the local pipeline status. The new leader reports the
	// status from now on.
	if errors.Is(err, raftstate.ErrLeadershipLost) {
		s.status.ResetAfterLosingLeadership()
	} else {
		s.status.SetState(pipeline.Waiting, err)
	}

	s.status.CountRestart(labelForRestartCause(class, err))
	return s.commandQueue.next(ctx, time.After(pause))
}

// executeCommand acquires the pipeline's lease for an admin command and executes the command. Only
// one holder can have the lease, so the pipeline cannot be running at the same time.
func (s *Supervisor) executeCommand(ctx context.Context, cmd *command) {
	err := s.runUnderLease(ctx, cmd)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", raftstate.ErrStopped, err)
	}

	switch {
	case err == nil && s.dropped.marked.Load(): // dropped by this command
		s.status.SetState(pipeline.Stopped, PipelineDroppedFault(s.name))
	// Clear the pipeline's last error, because the command may have resolved it. Otherwise a later
	// 'kafkasync recover' would record that obsolete error as its reason for skipping changes.
	case err == nil:
		s.status.SetState(pipeline.Starting, nil)
	// The run that the command interrupted has not seen the loss of leadership; see awaitRestart.
	case errors.Is(err, cluster.ErrRepeatable), errors.Is(err, cluster.ErrInterrupted):
		s.status.ResetAfterLosingLeadership()
	}

	cmd.done <- err
}

// runUnderLease calls a command's function under a new lease, and gives up at the command's
// deadline. A dropped pipeline accepts no commands.
func (s *Supervisor) runUnderLease(ctx context.Context, cmd *command) error {
	ctx, cancel := context.WithDeadlineCause(ctx, cmd.deadline, cluster.ErrTimeout)
	defer cancel()

	err := s.holdForCommand(ctx, s.name, func(ctx context.Context, l *raftstate.Lease) error {
		if why := s.dropped.requireNotDropped(s.name, l); why != nil {
			return why
		}
		return cmd.do(ctx, l)
	})
	if err != nil && ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		// Add the cause, because libraries return only "context deadline exceeded".
		return fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return err
}

func (s *Supervisor) logRunError(ctx context.Context, err error) {
	class := kafkasync.ClassOf(err)
	attrs := []any{"pipeline", s.name, "class", class.String(), "err", err}
	switch {
	case errors.Is(err, raftstate.ErrStopped): // the node is stopping, and its Run reports why
	case errors.Is(err, raftstate.ErrLeadershipLost):
		s.log.InfoContext(ctx, "this node is no longer the leader; the pipeline continues on the new leader", "pipeline", s.name)
	case class == kafkasync.Stop:
		s.log.ErrorContext(ctx, "the pipeline has stopped", attrs...)
	case class == kafkasync.Wait:
		s.log.WarnContext(ctx, "the pipeline is waiting", attrs...)
	default:
		s.log.WarnContext(ctx, "the pipeline is restarting", attrs...)
	}
}

// labelForRestartCause returns the metric label for a restart.
func labelForRestartCause(class kafkasync.Class, err error) string {
	if errors.Is(err, raftstate.ErrLeadershipLost) || errors.Is(err, raftstate.ErrFenced) {
		return "lease"
	}
	return class.String()
}
