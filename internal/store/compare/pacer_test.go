package compare

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// runPaced runs a statement that takes the given time, as a step of a scan with the pacer p.
func runPaced(ctx context.Context, p *pacer, takes time.Duration, failure error) (time.Duration, error) {
	s := &scan{cfg: &Config{Leader: memtest.New(0)}, pacer: func() *pacer { return p }}
	err := s.runThrottledQuery(ctx, func(ctx context.Context) (int, error) {
		wait.For(ctx, takes)
		source.RecordTime(ctx, takes, 0)
		return 0, failure
	})
	return time.Duration(s.work.Load()), err
}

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
				took, _ := runPaced(ctx, p, step, nil)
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
		_, err := runPaced(t.Context(), p, time.Hour, context.DeadlineExceeded)
		if got := p.account.Pause(0); err == nil || got > 2*time.Minute {
			t.Errorf("got %v and a pause of %s after a request that hung, want at most two minutes", err, got)
		}
	})
}

func TestPacer_UrgentScanStartsAtFullSpeedThenSlowsToHalf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewBudgets(0, 0).waits
		began := time.Now()
		for n := 1; n <= 600; n++ {
			if _, err := runPaced(t.Context(), p, time.Second, nil); err != nil {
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
