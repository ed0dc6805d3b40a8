// Package poll has the waits of the benchmarks. Each returns the cause if its context ends first.
package poll

import (
	"context"
	"time"
)

// StallTimeout is how long a benchmark waits without progress before it fails.
const StallTimeout = time.Minute

// Every calls check at once and then once per interval, until check reports done or fails.
func Every(ctx context.Context, interval time.Duration, check func() (done bool, err error)) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()

	for {
		if done, err := check(); done || err != nil {
			return err
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
