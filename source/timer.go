package source

import (
	"context"
	"time"
)

type timerKey struct{}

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
