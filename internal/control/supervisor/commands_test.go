package supervisor

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/raftstate"
)

// startSupervisor runs the supervisor until stop is called.
func (f *supervisorFixture) startSupervisor(t *testing.T) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		f.Run(ctx)
	}()
	return func() {
		cancel()
		<-ended
	}
}

// runUntilInterrupted makes each run last until it is interrupted.
func (f *supervisorFixture) runUntilInterrupted() {
	f.run = func(ctx context.Context, _ pipeline.Lease) error {
		f.runs = append(f.runs, time.Now())
		f.status.SetState(pipeline.Streaming, nil)
		<-ctx.Done()
		return context.Cause(ctx)
	}
}

func noOpCommand(context.Context, *raftstate.Lease) error { return nil }

func TestAdminCommand_InterruptsRunningPipelineWhichThenRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(nil)
		tr.runUntilInterrupted()
		defer tr.startSupervisor(t)()
		synctest.Wait()

		var runsSoFar int
		err := tr.commandQueue.submit(t.Context(), func(context.Context, *raftstate.Lease) error {
			runsSoFar = len(tr.runs)
			return errors.New("it went wrong")
		})
		if err == nil || err.Error() != "it went wrong" || runsSoFar != 1 {
			t.Errorf("got %v after %d runs, want the command's own error after one", err, runsSoFar)
		}

		synctest.Wait()
		got := tr.status.Snapshot(time.Now())
		if len(tr.runs) != 2 || got.State != pipeline.Streaming || len(got.Restarts) != 0 {
			t.Errorf("got %d runs, %s, restarts %v, want a second one at once, and no restart counted",
				len(tr.runs), got.State, got.Restarts)
		}
		if tr.logged.String() != "" {
			t.Errorf("got the log %q, want no mention of the interruption", tr.logged.String())
		}
	})
}

func TestAdminCommand_ImmediatelyRestartsPipelineThatIsStoppedOrInBackoff(t *testing.T) {
	for name, class := range map[string]kafkasync.Class{"a pause": kafkasync.Wait, "a stop": kafkasync.Stop} {
		synctest.Test(t, func(t *testing.T) {
			tr := newSupervisorFixture(func(int) error {
				return &kafkasync.Fault{Class: class, What: "the slot is gone"}
			})
			defer tr.startSupervisor(t)()
			synctest.Wait()
			if len(tr.runs) != 1 {
				t.Fatalf("%s: got %d runs, want 1", name, len(tr.runs))
			}

			tr.runUntilInterrupted()
			if err := tr.commandQueue.submit(t.Context(), noOpCommand); err != nil {
				t.Errorf("%s: got %v, want no error", name, err)
			}
			synctest.Wait()
			if len(tr.runs) != 2 || !tr.runs[1].Equal(tr.runs[0]) {
				t.Errorf("%s: got runs at %v, want a second one at once", name, tr.runs)
			}
		})
	}
}

func TestSubmit_RunsOneCommandAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(nil)
		tr.runUntilInterrupted()
		defer tr.startSupervisor(t)()

		release, first := make(chan struct{}), make(chan error, 1)
		go func() {
			first <- tr.commandQueue.submit(t.Context(), func(context.Context, *raftstate.Lease) error {
				<-release
				return nil
			})
		}()
		synctest.Wait()

		if err := tr.commandQueue.submit(t.Context(), noOpCommand); !errors.Is(err, ErrBusy) {
			t.Errorf("got %v for a second command, want ErrBusy", err)
		}

		close(release)
		if err := <-first; err != nil {
			t.Errorf("got %v for the first command, want no error", err)
		}
		if err := tr.commandQueue.submit(t.Context(), noOpCommand); err != nil {
			t.Errorf("got %v for a later command, want no error", err)
		}
	})
}

func TestAdminCommand_IsCanceledAfterCommandTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(nil)
		tr.runUntilInterrupted()
		defer tr.startSupervisor(t)()

		began := time.Now()
		err := tr.commandQueue.submit(t.Context(), func(ctx context.Context, _ *raftstate.Lease) error {
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, cluster.ErrTimeout) || time.Since(began) != cluster.CommandTimeout {
			t.Errorf("got %v after %s, want ErrTimeout after %s", err, time.Since(began), cluster.CommandTimeout)
		}
	})
}

func TestAdminCommand_CompletesAfterCallerCancels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(nil)
		tr.runUntilInterrupted()
		defer tr.startSupervisor(t)()

		ctx, leave := context.WithCancel(t.Context())
		err := tr.commandQueue.submit(ctx, func(ctx context.Context, _ *raftstate.Lease) error {
			leave()
			synctest.Wait()
			return ctx.Err()
		})
		if err != nil {
			t.Errorf("got %v, want the command completed", err)
		}
	})
}

func TestAdminCommand_FailsWithErrStoppedDuringShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(nil)
		tr.runUntilInterrupted()
		stop := tr.startSupervisor(t)

		started := make(chan struct{})
		answered := make(chan error, 1)
		go func() {
			answered <- tr.commandQueue.submit(t.Context(), func(ctx context.Context, _ *raftstate.Lease) error {
				close(started)
				<-ctx.Done()
				return ctx.Err()
			})
		}()
		<-started

		stop()
		if err := <-answered; !errors.Is(err, raftstate.ErrStopped) {
			t.Errorf("got %v for a running command, want ErrStopped", err)
		}
		if err := tr.commandQueue.submit(t.Context(), noOpCommand); !errors.Is(err, raftstate.ErrStopped) {
			t.Errorf("got %v for a command after the shutdown, want ErrStopped", err)
		}
	})
}
