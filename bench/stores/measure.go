package stores

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// settleTime is how long startup work may take before stores count as idle.
	settleTime = 15 * time.Second
	// idleSpan is how long idle stores are measured. It includes the work that they do once a minute.
	idleSpan = time.Minute
	// editPause is the longest pause between two edits.
	editPause = 150 * time.Millisecond
)

// sample takes n measurements. It pauses for a random time before each, so that the changes are not
// in phase with an indexer that polls.
func sample(ctx context.Context, n int, maxPause time.Duration, measure func(i int) (time.Duration, error)) ([]time.Duration, error) {
	took := make([]time.Duration, n)
	for i := range took {
		err := wait.Sleep(ctx, rand.N(maxPause))
		if err == nil {
			took[i], err = measure(i)
		}
		if err != nil {
			return nil, err
		}
	}
	return took, nil
}

// medianMillis returns the median of a sample of n edits.
func medianMillis(ctx context.Context, n int, measure func(i int) (time.Duration, error)) (float64, error) {
	took, err := sample(ctx, n, editPause, measure)
	if err != nil {
		return 0, err
	}
	return report.PercentileMillis(took, 50), nil
}

// medianLatency runs a statement 21 times, each time with a new text in place of its %s, and
// returns the median of the milliseconds that await waits for that change.
func medianLatency(ctx context.Context, s *shop.Shop, statement string, await func(text string) error) (float64, error) {
	return medianMillis(ctx, 21, func(i int) (time.Duration, error) {
		text := fmt.Sprintf("text-%d.", i)
		return s.TimeChange(ctx, fmt.Sprintf(statement, text), func() error { return await(text) })
	})
}

// idlePercent returns the share of a core by which a CPU time grows while nothing changes.
func idlePercent(ctx context.Context, cpuTime func() (time.Duration, error)) (float64, error) {
	before, err := cpuTime()
	if err != nil {
		return 0, err
	}
	if err := wait.Sleep(ctx, idleSpan); err != nil {
		return 0, err
	}

	after, err := cpuTime()
	return 100 * (after - before).Seconds() / idleSpan.Seconds(), err
}

// inParallel deals the jobs out to the workers in turn. A worker ends at its first error.
func inParallel(workers, jobs int, do func(job int) error) error {
	errs := make([]error, workers)

	var all sync.WaitGroup
	for n := range workers {
		all.Go(func() {
			for job := n; job < jobs && errs[n] == nil; job += workers {
				errs[n] = do(job)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}
