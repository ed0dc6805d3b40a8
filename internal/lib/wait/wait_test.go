package wait_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func TestClockAlignedPause_KeepsPeriodDespiteTaskDuration(t *testing.T) {
	for _, period := range []time.Duration{500 * time.Millisecond, time.Second, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			for round := range time.Duration(3) {
				wait.For(t.Context(), 70*time.Millisecond) // the task's work
				wait.For(t.Context(), wait.ClockAlignedPause(period))
				if time.Since(began) != (round+1)*period {
					t.Errorf("got the end of pause %d after %s, want a period of %s",
						round+1, time.Since(began), period)
				}
			}
		})
	}
}

func TestFor_StopsSleepingWhenContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		began := time.Now()
		if !wait.For(ctx, time.Second) || time.Since(began) != time.Second {
			t.Errorf("got a return after %v, want after a second, with the context alive", time.Since(began))
		}

		if wait.For(ctx, time.Hour) || time.Since(began) != time.Minute {
			t.Errorf("got a return after %v, want at the end of the context", time.Since(began))
		}
	})
}

func TestWithGracePeriod_EndsAfterGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, end := context.WithCancelCause(t.Context())
		late, cancel := wait.WithGracePeriod(ctx, time.Minute)
		defer cancel()
		early, cancelEarly := wait.WithGracePeriod(ctx, time.Minute)

		end(io.EOF)
		began := time.Now()
		cancelEarly()
		if err := context.Cause(early); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want it canceled at once", err)
		}

		<-late.Done()
		if took := time.Since(began); took != time.Minute || !errors.Is(context.Cause(late), io.EOF) {
			t.Errorf("got the end after %v with %v, want a minute and the cause", took, context.Cause(late))
		}
	})
}

func TestErrorDeduper_ReportsRepeatedErrorOnce(t *testing.T) {
	failed := func(port int) error {
		return fmt.Errorf("asking: %w", &kafkasync.Fault{What: "no answer", Err: fmt.Errorf("port %d", port)})
	}
	var deduper wait.ErrorDeduper
	for i, step := range []struct {
		err  error
		want bool
	}{{failed(1), true}, {failed(2), false}, {io.EOF, true}, {io.EOF, false}, {nil, false}, {io.EOF, true}} {
		if got := deduper.IsNewError(step.err); got != step.want {
			t.Errorf("step %d, %v: got %v, want %v", i, step.err, got, step.want)
		}
	}
}

func TestAttempts_BackoffGrowsAndResets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts wait.Attempts
		for i := range 10 {
			limit := min(wait.FirstPause<<i, wait.MaxPause)
			pause, isNew := attempts.RecordFailure(io.EOF, time.Now())
			if pause < limit/2 || pause > limit || isNew != (i == 0) {
				t.Errorf("attempt %d: got a pause of %v, and isNew %v, want %v to %v, and isNew once",
					i, pause, isNew, limit/2, limit)
			}
		}

		pause, isNew := attempts.RecordFailure(io.EOF, time.Now().Add(-wait.BackoffResetAfter-1))
		if pause > wait.FirstPause || !isNew {
			t.Errorf("got a pause of %v, and isNew %v, want it to start over", pause, isNew)
		}
	})
}

func TestDutyCycle_IgnoresSingleSlowRun(t *testing.T) {
	var share wait.DutyCycle
	for i, run := range []struct{ took, want time.Duration }{
		{time.Minute, 0},
		{time.Millisecond, 50 * time.Millisecond},
		{10 * time.Second, 50 * time.Millisecond},
		{time.Second, 50 * time.Second},
		{2 * time.Second, 50 * time.Second},
	} {
		if got := share.NextPause(run.took); got != run.want {
			t.Errorf("run %d, of %s: got a pause of %s, want %s", i, run.took, got, run.want)
		}
	}
}

func TestTicks_KeepRateUntilContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()

		began := time.Now()
		var got []time.Duration
		for range wait.Ticks(ctx, time.Second) {
			got = append(got, time.Since(began))
			wait.For(ctx, 300*time.Millisecond)
		}

		if want := "[1s 2s 3s]"; fmt.Sprint(got) != want {
			t.Errorf("got ticks at %v, want %s", got, want)
		}
	})
}

func TestPoll_EndsWhenDoneOrContextEnds(t *testing.T) {
	for _, tt := range []struct {
		doneAfter, wantTook time.Duration
		want                bool
	}{
		{0, 0, true},
		{1500 * time.Millisecond, 2 * time.Second, true},
		{time.Hour, 2500 * time.Millisecond, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
			defer cancel()

			began := time.Now()
			got := wait.Poll(ctx, time.Second, func() bool { return time.Since(began) >= tt.doneAfter })
			if took := time.Since(began); got != tt.want || took != tt.wantTook {
				t.Errorf("done after %v: got %t after %v, want %t after %v",
					tt.doneAfter, got, took, tt.want, tt.wantTook)
			}
		})
	}
}

func TestBackoff_DoublesUpToLimit(t *testing.T) {
	for failures, want := range map[int]time.Duration{
		0: 0, 1: time.Second, 2: 2 * time.Second, 5: 16 * time.Second,
		6: 30 * time.Second, 35: 30 * time.Second, 1000: 30 * time.Second,
	} {
		if got := wait.Backoff(failures, time.Second, 30*time.Second); got != want {
			t.Errorf("after %d failures: got %v, want %v", failures, got, want)
		}
	}
}
