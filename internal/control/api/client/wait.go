package client

import (
	"context"
	"errors"
	"net/url"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// retryEvery is the pause between two attempts to reach a node that is starting.
const retryEvery = 50 * time.Millisecond

// WaitForStore sends a WaitForStore request, and repeats it until the timeout: one request lasts at
// most api.MaxWait, and the node may be starting or electing a leader.
func (c *Client) WaitForStore(ctx context.Context, request api.WaitForStore, timeout time.Duration) (api.Result, error) {
	path := "/api/stores/" + url.PathEscape(request.Store) + "/wait"

	for began, waited := time.Now(), time.Duration(0); ; waited = time.Since(began) {
		request.TimeoutSeconds = min(max(timeout-waited, time.Millisecond), api.MaxWait).Seconds()
		request.WaitedSeconds = waited.Seconds()

		result, err := c.Execute(ctx, path, request)
		refusal, refused := errors.AsType[*api.Refusal](err)
		switch {
		case err == nil, time.Since(began) >= timeout:
			return result, err
		case kafkasync.Unreachable(err) && !isTLSError(err), refused && (refusal.Code == api.Unavailable || refusal.Code == api.TimedOut):
		default:
			return result, err
		}

		if !wait.For(ctx, retryEvery) {
			return result, context.Cause(ctx)
		}
	}
}
