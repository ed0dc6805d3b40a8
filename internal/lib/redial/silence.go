package redial

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// askInterval is how often WhileBusy asks about a call that has not returned.
const askInterval = 20 * time.Second

var errSilent = errors.New("the connection is silent, although the server is not working on its query")

// WhileBusy runs a call that may rightly take hours, and so has no timeout. It cancels the call if
// busy, which asks the server over a new connection, twice in a row finds no work in progress. Once
// is not enough, because the response may be on its way.
func WhileBusy(ctx context.Context, busy func(context.Context) (bool, error), call func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	timer := time.AfterFunc(askInterval, func() {
		for wasIdle := false; ctx.Err() == nil; wait.For(ctx, askInterval) {
			working, err := busy(ctx)
			idle := err == nil && !working
			if idle && wasIdle {
				cancel(errSilent)
			}
			wasIdle = idle
		}
	})
	defer timer.Stop()

	err := call(ctx)
	if err != nil && errors.Is(context.Cause(ctx), errSilent) {
		return errSilent
	}
	return err
}
