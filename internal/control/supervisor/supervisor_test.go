package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// supervisorFixture is a supervisor that records its runs and its log messages.
type supervisorFixture struct {
	emptyRaft
	Supervisor

	runs   []time.Time
	logged strings.Builder
}

// emptyRaft has no pipeline, and grants leases as hold says.
type emptyRaft struct{ hold cluster.HoldFunc }

func (r *emptyRaft) HoldLease(ctx context.Context, name string, fn func(context.Context, *raftstate.Lease) error) error {
	return r.hold(ctx, name, fn)
}

func (*emptyRaft) Status() raftstate.Status     { return raftstate.Status{} }
func (*emptyRaft) PausedSince(string) time.Time { return time.Time{} }

// healthyServer is a database that reports no retention problems.
type healthyServer struct{ source.Server }

func (healthyServer) UnpublishTablesWithFailingDML(context.Context, source.Position) error {
	return nil
}

func (healthyServer) CheckLogRetained(context.Context, source.Position, time.Time) (source.RetainedLog, error) {
	return source.RetainedLog{Bytes: -1}, nil
}

func newSupervisorFixture(run func(n int) error) *supervisorFixture {
	t := &supervisorFixture{}
	t.hold = func(ctx context.Context, _ string, fn func(context.Context, *raftstate.Lease) error) error {
		return fn(ctx, &raftstate.Lease{})
	}

	t.Supervisor = Supervisor{
		name:     "shop",
		raft:     &t.emptyRaft,
		siblings: func() Pipelines { return nil },
		run: func(context.Context, pipeline.Lease) error {
			t.runs = append(t.runs, time.Now())
			return run(len(t.runs))
		},
		source:       healthyServer{},
		status:       pipeline.NewStatus("shop"),
		log:          slog.New(slog.NewTextHandler(&t.logged, nil)),
		commandQueue: newCommandQueue(),
	}
	t.holdForCommand = t.hold
	return t
}

// superviseFor runs the supervisor for d of simulated time.
func (f *supervisorFixture) superviseFor(t *testing.T, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	f.Run(ctx)
}

func TestSupervisor_RestartsWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(int) error { return errors.New("connection reset") })
		tr.superviseFor(t, 5*time.Minute)

		for i := 1; i < len(tr.runs); i++ {
			pause := tr.runs[i].Sub(tr.runs[i-1])
			if limit := min(wait.FirstPause<<(min(i, 10)-1), wait.MaxPause); pause > limit || pause < limit/2 {
				t.Errorf("got a pause of %v before run %d, want %v to %v", pause, i+1, limit/2, limit)
			}
		}

		if got := strings.Count(tr.logged.String(), "connection reset"); got != 1 {
			t.Errorf("got the same error logged %d times, want once", got)
		}
		if got := tr.status.Snapshot(time.Now()); got.State != pipeline.Waiting || got.Restarts["retry"] == 0 {
			t.Errorf("got state %s with restarts %v, want waiting and retries counted", got.State, got.Restarts)
		}
	})
}

func TestSupervisor_LogsRepeatedErrorOnceEvenIfDurationInItsTextChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(n int) error {
			cause := fmt.Errorf("refused (after %dms in state SSL_HANDSHAKE)", n)
			return fmt.Errorf("publishing: %w", &kafkasync.Fault{Class: kafkasync.Wait, What: "TLS fails", Err: cause})
		})
		tr.superviseFor(t, time.Minute)
		if got := strings.Count(tr.logged.String(), "TLS fails"); got != 1 {
			t.Errorf("got the same error logged %d times, want once", got)
		}
	})
}

func TestSupervisor_ResetsBackoffAfterHealthyRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(n int) error {
			if n == 8 {
				//nolint:forbidigo // the bubble's time: it has run well for so long
				time.Sleep(wait.BackoffResetAfter + time.Second)
			}
			return errors.New("connection reset")
		})
		tr.superviseFor(t, 2*time.Minute)
		if pause := tr.runs[8].Sub(tr.runs[7]) - wait.BackoffResetAfter - time.Second; pause > wait.FirstPause {
			t.Errorf("got a pause of %v, want at most %v", pause, wait.FirstPause)
		}
	})
}

func TestSupervisor_DoesNotRetryFatalError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(int) error {
			return &kafkasync.Fault{Class: kafkasync.Stop, What: "the slot is gone", Fix: "recover"}
		})
		tr.superviseFor(t, time.Hour)
		if len(tr.runs) != 1 {
			t.Errorf("got %d runs, want 1", len(tr.runs))
		}
		got := tr.status.Snapshot(time.Now())
		if got.State != pipeline.Stopped || !strings.Contains(fmt.Sprint(got.Err), "to fix: recover") {
			t.Errorf("got %s %q, want stopped with the fix", got.State, fmt.Sprint(got.Err))
		}
	})
}

// An operator may have fixed the pipeline while another node was the leader.
func TestSupervisor_RestartsStoppedPipelineOnReelection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(n int) error {
			if n == 1 {
				return &kafkasync.Fault{Class: kafkasync.Stop, What: "the slot is gone", Fix: "recover"}
			}
			return errors.New("connection reset")
		})
		tr.hold = func(ctx context.Context, _ string, fn func(context.Context, *raftstate.Lease) error) error {
			ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, raftstate.ErrLeadershipLost)
			defer cancel()
			return fn(ctx, &raftstate.Lease{})
		}

		tr.superviseFor(t, 2*time.Minute)
		if len(tr.runs) < 2 || tr.runs[1].Sub(tr.runs[0]) < time.Minute {
			t.Errorf("got runs at %v, want the second one after the lease was lost", tr.runs)
		}
		got := tr.status.Snapshot(time.Now())
		if got.State != pipeline.Waiting || strings.Contains(fmt.Sprint(got.Err), "slot") {
			t.Errorf("got %s %q, want what the last run said", got.State, fmt.Sprint(got.Err))
		}
	})
}

func TestSupervisor_CountsRestartsCausedByLostLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(func(int) error { return raftstate.ErrFenced })
		tr.superviseFor(t, time.Second)
		if got := tr.status.Snapshot(time.Now()); got.Restarts["lease"] == 0 {
			t.Errorf("got restarts %v, want the cause lease", got.Restarts)
		}
	})
}

// Only the leader's status reports the pipeline's state.
func TestSupervisor_ClearsStatusAfterLosingLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := newSupervisorFixture(nil)
		tr.run = func(context.Context, pipeline.Lease) error {
			err := fmt.Errorf("preparing the topics: %w", raftstate.ErrLeadershipLost)
			tr.status.SetState(pipeline.Waiting, err) // as the pipeline does
			return err
		}
		tr.superviseFor(t, time.Minute)
		got := tr.status.Snapshot(time.Now())
		if got.State != pipeline.Starting || got.Err != nil || got.LagSeconds != -1 || got.Restarts["lease"] == 0 {
			t.Errorf("got %+v, want it to wait for the next lease, no lag, and the restart counted", got)
		}
	})
}

func TestSupervisor_LogLevelAndMessageDependOnErrorClass(t *testing.T) {
	for class, want := range map[kafkasync.Class]string{
		kafkasync.Retry: `level=WARN msg="the pipeline is restarting"`,
		kafkasync.Wait:  `level=WARN msg="the pipeline is waiting"`,
		kafkasync.Stop:  `level=ERROR msg="the pipeline has stopped"`,
	} {
		synctest.Test(t, func(t *testing.T) {
			tr := newSupervisorFixture(func(int) error { return &kafkasync.Fault{Class: class, What: "it is so"} })
			tr.superviseFor(t, time.Minute)
			if got := tr.logged.String(); strings.Count(got, "msg=") != 1 || !strings.Contains(got, want) {
				t.Errorf("class %s: got %q, want one line with %q", class, got, want)
			}
		})
	}
}

func TestResumeHint_DependsOnKindAndNotOnWording(t *testing.T) {
	for _, tt := range []struct {
		fault kafkasync.Fault
		want  kafkasync.FaultKind
	}{
		{kafkasync.Fault{Kind: faultkind.NeedsRecovery, Fix: "skip the changes"}, faultkind.NeedsRecovery},
		{kafkasync.Fault{Fix: "kafkasync recover shop does not help here"}, faultkind.AwaitsResume},
	} {
		_, got := kafkasync.FaultOf(withResumeHint("shop", &tt.fault))

		hasHint := strings.Contains(got.Fix, ResumeCommand("shop"))
		if got.Kind != tt.want || hasHint != (tt.want == faultkind.AwaitsResume) {
			t.Errorf("got the kind %q and the fix %q, want %q, and the hint only for %q", got.Kind, got.Fix, tt.want, faultkind.AwaitsResume)
		}
	}
}
