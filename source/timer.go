package source

import (
	"context"
	"sync/atomic"
	"time"
)

type (
	timerKey   struct{}
	replicaKey struct{}
	networkKey struct{}
)

// WithTimer returns a context under which a Loader calls spent after each use of a connection. The
// duration excludes the wait for a free connection, and the network round trips.
func WithTimer(ctx context.Context, spent func(time.Duration)) context.Context {
	return context.WithValue(ctx, timerKey{}, spent)
}

// RecordTime reports a use of a connection to the innermost timer and stopwatch of ctx.
func RecordTime(ctx context.Context, work, network time.Duration) {
	if spent, ok := ctx.Value(timerKey{}).(func(time.Duration)); ok {
		spent(work)
	}
	if total, ok := ctx.Value(networkKey{}).(*atomic.Int64); ok {
		total.Add(int64(network))
	}
}

// WithReplicaTimer returns a context under which a Loader calls spent with the part of a timer's
// durations that was spent on a read replica.
func WithReplicaTimer(ctx context.Context, spent func(time.Duration)) context.Context {
	return context.WithValue(ctx, replicaKey{}, spent)
}

// RecordReplicaTime reports that the work of a call to RecordTime was a read replica's.
func RecordReplicaTime(ctx context.Context, work time.Duration) {
	if spent, ok := ctx.Value(replicaKey{}).(func(time.Duration)); ok {
		spent(work)
	}
}

// WithoutTimers returns a context whose database time no timer gets.
func WithoutTimers(ctx context.Context) context.Context {
	ignore := func(time.Duration) {}
	return WithReplicaTimer(WithTimer(ctx, ignore), ignore)
}

// WithDatabaseTime returns a function that gives the sum of what a timer gets under the returned
// context. The timer of ctx still gets it too.
func WithDatabaseTime(ctx context.Context) (_ context.Context, total func() time.Duration) {
	var sum atomic.Int64
	timed := WithTimer(ctx, func(work time.Duration) {
		sum.Add(int64(work))
		RecordTime(ctx, work, 0)
	})
	return timed, func() time.Duration { return time.Duration(sum.Load()) }
}

// WithStopwatch returns a function that gives the time since this call, less the network round
// trips of a Loader or Finder under the returned context. Distance is no load on the database.
func WithStopwatch(ctx context.Context) (_ context.Context, elapsed func() time.Duration) {
	began := time.Now()
	network := new(atomic.Int64)
	return context.WithValue(ctx, networkKey{}, network), func() time.Duration {
		return max(0, time.Since(began)-time.Duration(network.Load()))
	}
}
