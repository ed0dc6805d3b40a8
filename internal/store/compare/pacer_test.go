package compare

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// keepBusy runs steps of each duration, one pacer for each, and returns the work of each pacer.
func keepBusy(t *testing.T, b *pace.Budget, total time.Duration, steps ...time.Duration) []time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), total)
	defer cancel()
	work := make([]time.Duration, len(steps))
	var scans sync.WaitGroup
	for i, step := range steps {
		scans.Go(func() {
			for p := (&pacer{account: b.NewAccount()}); ctx.Err() == nil; {
				// Fails only at the end.
				took, _ := p.runPaced(ctx, func(context.Context) (int, error) { wait.For(ctx, step); return 0, nil })
				work[i] += took
			}
		})
	}
	scans.Wait()
	return work
}

func TestPacer_IsSharedEquallyByScansWithLongAndShortQueries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const total = 10 * time.Hour
		steps := []time.Duration{500 * time.Millisecond}
		for range 4 {
			steps = append(steps, 20*time.Millisecond)
		}
		for i, got := range keepBusy(t, pace.NewBudget(0.01), total, steps...) {
			if want := total / 100 / 5; got < want*95/100 || got > want*101/100 {
				t.Errorf("store %d: got %s of work, want about %s", i, got, want)
			}
		}
	})
}

func TestPacer_UnlimitedBudgetNeverPausesScan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := keepBusy(t, pace.NewBudget(1), time.Minute, time.Second)[0]; got != time.Minute {
			t.Errorf("got %s of work in a minute, want no pause", got)
		}
	})
}

func TestPacer_DoesNotCountOutageAsScanTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newScanPacer(0.01)
		_, err := p.runPaced(t.Context(), func(context.Context) (int, error) {
			wait.For(t.Context(), time.Hour)
			return 0, context.DeadlineExceeded
		})
		if got := p.account.Pause(0); err == nil || got > 2*time.Minute {
			t.Errorf("got %v and a pause of %s after a request that hung, want at most two minutes", err, got)
		}
	})
}

func TestPacer_UrgentScanStartsAtFullSpeedThenSlowsToHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, began := NewBudgets(0, 0).waits, time.Now()
		for n := 1; n <= 600; n++ {
			if _, err := p.runPaced(t.Context(), func(context.Context) (int, error) { wait.For(t.Context(), time.Second); return 0, nil }); err != nil {
				t.Fatal(err)
			}
			if n == 5 && time.Since(began) != 5*time.Second {
				t.Errorf("got %s for the first five seconds of work, want no pause", time.Since(began))
			}
		}
		if got := time.Since(began); got < 19*time.Minute {
			t.Errorf("got %s for ten minutes of work, want half of the time in pauses", got)
		}
	})
}
