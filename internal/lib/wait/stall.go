package wait

import (
	"context"
	"errors"
	"os"
	"time"
)

// MaxStall is how long this process or a server may stand still without any consequence, as in a
// garbage collection or the migration of a virtual machine. A timeout whose expiry has a lasting
// effect adds MaxStall to the time that the work itself may take, or uses RetryOnTimeout.
const MaxStall = 2 * time.Second

// RetryOnTimeout calls ask with a timeout. If that call times out, it calls ask once more, with
// twice the timeout. Use it before concluding that a server is gone: a refusal shows that at once,
// whereas a single timeout may come from a stall of either side. ask must be safe to repeat.
func RetryOnTimeout[T any](ctx context.Context, timeout time.Duration, ask func(context.Context) (T, error)) (T, error) {
	first, cancelFirst := context.WithTimeout(ctx, timeout)
	defer cancelFirst()

	answer, err := ask(first)

	// A dial or a driver may report the deadline itself, just before the context ends.
	timedOut := first.Err() != nil || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
	if err == nil || !timedOut || ctx.Err() != nil {
		return answer, err
	}

	second, cancelSecond := context.WithTimeout(ctx, 2*timeout)
	defer cancelSecond()

	return ask(second)
}
