package source

import (
	"context"
	"sync/atomic"
	"time"
)

type (
	timerKey   struct{}
	networkKey struct{}
)

// WithTimer returns a context under which a Loader calls spent after each use of a connection. The
// duration excludes the wait for a free connection.
func WithTimer(ctx context.Context, spent func(time.Duration)) context.Context {
	return context.WithValue(ctx, timerKey{}, spent)
}

// RecordTime passes the time since began to the function of WithTimer, if ctx has one.
func RecordTime(ctx context.Context, began time.Time) {
	if spent, ok := ctx.Value(timerKey{}).(func(time.Duration)); ok {
		spent(time.Since(began))
	}
}

// WithStopwatch returns a function that gives the time since this call, less the network round
// trips of a Loader or Finder under the returned context. Distance is no load on the database.
func WithStopwatch(ctx context.Context) (_ context.Context, elapsed func() time.Duration) {
	began, network := time.Now(), new(atomic.Int64)
	return context.WithValue(ctx, networkKey{}, network), func() time.Duration {
		return max(0, time.Since(began)-time.Duration(network.Load()))
	}
}

// RecordNetworkTime subtracts d from the innermost stopwatch of ctx, if it has one.
func RecordNetworkTime(ctx context.Context, d time.Duration) {
	if network, ok := ctx.Value(networkKey{}).(*atomic.Int64); ok {
		network.Add(int64(d))
	}
}
