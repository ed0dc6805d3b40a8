// Package supervisor runs a pipeline under its lease, restarts it after errors, and recovers it automatically after a loss of WAL or binlog.
package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// Supervisor runs one pipeline again and again, each time under a new lease. It is the only place that
// retries a run. A retry skips nothing: every run starts at the checkpoint, which only an operator's command
// moves by hand.
type Supervisor struct {
	name string
	hold func(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error
	run  func(ctx context.Context, lease pipeline.Lease) error
	// renewal leads on after a loss of log; nil if an operator decides about that.
	renewal      *renewal
	source       source.Server
	status       *pipeline.Status
	log          *slog.Logger
	commandQueue *commandQueue

	dropped dropped
}

// Raft grants leases, and has the state of all pipelines. It is implemented by *raftstate.Node.
type Raft interface {
	Hold(ctx context.Context, pipeline string, fn func(context.Context, *raftstate.Lease) error) error
	Status() raftstate.Status
	PausedSince(pipeline string) time.Time
}

// Config is what a supervisor needs of its pipeline and its node.
type Config struct {
	Name     string
	Raft     Raft
	Run      func(ctx context.Context, lease pipeline.Lease) error // one run of the pipeline
	Source   source.Server
	Status   *pipeline.Status
	Siblings func() Pipelines // all pipelines of the config file
	Recovery *Recovery        // nil: an operator decides after a loss of WAL or binlog
	Logger   *slog.Logger
}

// New returns the supervisor of a pipeline.
func New(cfg Config) *Supervisor {
	log := cfg.Logger.With("pipeline", cfg.Name)
	run := withReplacementGaps(cfg.Name, cfg.Siblings, cfg.Raft.Status, cfg.Run)
	run = withPauses(pausedRun{name: cfg.Name, source: cfg.Source, status: cfg.Status, log: log}, cfg.Raft.PausedSince, run)
	s := &Supervisor{name: cfg.Name, hold: cfg.Raft.Hold, run: run, source: cfg.Source, status: cfg.Status, log: cfg.Logger, commandQueue: newCommandQueue()}
	if cfg.Recovery != nil {
		s.renewal = &renewal{source: cfg.Source, kafka: cfg.Recovery.ReachKafka, grace: cfg.Recovery.After, status: cfg.Status, log: log}
	}
	return s
}

// Submit interrupts the pipeline, calls do under a lease of its own, and returns the outcome. Submit returns ErrBusy while another command runs.
func (s *Supervisor) Submit(ctx context.Context, do func(context.Context, *raftstate.Lease) error) error {
	return s.commandQueue.submit(ctx, do)
}

// MarkDropped keeps the pipeline from starting from scratch on this node after an operator has dropped it.
func (s *Supervisor) MarkDropped() { s.dropped.marked.Store(true) }

// Run runs the pipeline until ctx ends.
func (s *Supervisor) Run(ctx context.Context) {
	defer s.commandQueue.close()
	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		o, err := s.runUntilInterrupted(ctx)
		if o == nil && ctx.Err() == nil && !errors.Is(err, pipeline.ErrRestart) {
			if errors.Is(err, errRenewed) {
				attempts = wait.Attempts{}
			}
			pause, news := attempts.Failed(err, began)
			if news {
				s.report(ctx, err)
			}
			o = s.awaitNext(ctx, err, pause)
		}
		if o != nil {
			s.execute(ctx, o)
			attempts = wait.Attempts{}
		}
	}
}

// runUntilInterrupted runs the pipeline until it fails, ctx ends, or a command
// interrupts it, which it returns.
func (s *Supervisor) runUntilInterrupted(ctx context.Context) (*command, error) {
	ctx, interrupt := context.WithCancelCause(ctx)
	received := make(chan *command, 1)
	go func() {
		defer close(received)
		if o := s.commandQueue.next(ctx, nil); o != nil {
			received <- o
			interrupt(errInterruptedByCommand)
		}
	}()
	err := s.hold(ctx, s.name, func(ctx context.Context, l *raftstate.Lease) error {
		if why := s.dropped.refusal(s.name, l); why != nil {
			s.status.SetState(pipeline.Stopped, why)
			<-ctx.Done()
			return context.Cause(ctx)
		}
		err := s.run(ctx, l)
		err = s.renewal.after(ctx, l, err)
		if kafkasync.ClassOf(err) != kafkasync.Stop || ctx.Err() != nil {
			return err
		}
		err = withResume(s.name, err)
		s.report(ctx, err)
		s.status.SetState(pipeline.Stopped, err)
		return s.rest(ctx, l, err)
	})
	interrupt(nil)
	return <-received, err
}

// withResume adds to the fix of a pipeline that has stopped how it goes on afterwards. After a recover it does so by itself. A node
// reads the file only when it starts, and nothing tells it that something else was put right.
func withResume(name string, err error) error {
	doing, fault := kafkasync.FaultOf(err)
	if fault.Fix == "" || strings.HasPrefix(fault.Fix, "kafkasync recover ") {
		return err
	}
	fault.Fix += "\nafterwards, restart the nodes if you changed the config file\n" +
		"otherwise, if the pipeline stays stopped: " + ResumeCommand(name)
	return fmt.Errorf("%s%w", doing, &fault)
}

// rest keeps the lease of a pipeline that has stopped, until a command comes or another node leads. When this node leads again,
// the pipeline begins a new run: an operator may have mended it on the other node.
//
// Meanwhile the log may get lost that the next run needs. If an earlier look has found that log, its loss is graver than why the pipeline
// has stopped, and takes its place in the status, until a look finds the log again: during a switchover, a server may not have the slot yet.
func (s *Supervisor) rest(ctx context.Context, l pipeline.Lease, why error) error {
	guard := logGuard{source: s.source, log: s.log.With("pipeline", s.name), fix: "kafkasync status"}
	intact, shown := false, why.Error() // whether a look has found the log
	return guard.watch(ctx, l, time.Now(), func(_ source.Kept, err error) error {
		switch {
		case err == nil && s.renewal.refused():
			return errFound
		case err == nil:
			intact, err = true, why
		case !intact || kafkasync.ClassOf(err) != kafkasync.Stop:
			return nil
		}
		if text := err.Error(); text != shown {
			s.report(ctx, err)
			s.status.SetState(pipeline.Stopped, err)
			shown = text
		}
		return nil
	})
}

// errFound ends the rest of a pipeline whose log was lost, and is there again: its URL may have led to another server for a while.
var errFound = errors.New("the missing WAL or binlog is available again")

// awaitNext shows in the status why a run ended, and waits until the next one is due. A command ends the wait early and
// is returned.
func (s *Supervisor) awaitNext(ctx context.Context, err error, pause time.Duration) *command {
	class := kafkasync.ClassOf(err)
	if errors.Is(err, raftstate.ErrLeadershipLost) { // the leader knows the pipeline's state
		s.status.Left()
	} else {
		s.status.SetState(pipeline.Waiting, err)
	}
	s.status.Restarted(cause(class, err))
	timer := time.NewTimer(pause)
	defer timer.Stop()
	return s.commandQueue.next(ctx, timer.C)
}

// execute carries a command out under a lease of its own, so that no run can be under way.
func (s *Supervisor) execute(ctx context.Context, o *command) {
	err := o.carryOut(ctx, s.name, s.holdUnlessDropped)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("%w: %w", raftstate.ErrStopped, err)
	}
	switch {
	case err == nil && s.dropped.marked.Load(): // by this command
		s.status.SetState(pipeline.Stopped, DroppedFault(s.name))
	case err == nil: // clears the error, which may be over: the next order must not take it for the cause
		s.status.SetState(pipeline.Starting, nil)
	}
	o.done <- err
}

// holdUnlessDropped is hold for a command. A pipeline that was dropped takes none.
func (s *Supervisor) holdUnlessDropped(ctx context.Context, name string, fn func(context.Context, *raftstate.Lease) error) error {
	return s.hold(ctx, name, func(ctx context.Context, l *raftstate.Lease) error {
		if why := s.dropped.refusal(name, l); why != nil {
			return why
		}
		return fn(ctx, l)
	})
}

func (s *Supervisor) report(ctx context.Context, err error) {
	class := kafkasync.ClassOf(err)
	about := []any{"pipeline", s.name, "class", class.String(), "err", err}
	switch {
	case errors.Is(err, raftstate.ErrStopped): // the node is ending, and Run returns the cause
		return
	case errors.Is(err, raftstate.ErrLeadershipLost):
		s.log.InfoContext(ctx, "this node is no longer the leader; the pipeline continues on the new leader", "pipeline", s.name)
		return
	}
	switch class {
	case kafkasync.Stop:
		s.log.ErrorContext(ctx, "the pipeline has stopped", about...)
	case kafkasync.Wait:
		s.log.WarnContext(ctx, "the pipeline is waiting", about...)
	default:
		s.log.WarnContext(ctx, "the pipeline is restarting", about...)
	}
}

// cause is the label of a restart in the metrics.
func cause(class kafkasync.Class, err error) string {
	if errors.Is(err, raftstate.ErrLeadershipLost) || errors.Is(err, raftstate.ErrFenced) {
		return "lease"
	}
	return class.String()
}
