package consumer

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// gate decides when a handler call may begin: when a slot is free (Config.Concurrency), and its
// commits are visible (Config.Primary).
type gate struct {
	slots   chan struct{}
	early   chan struct{} // the one slot of early calls; nil without Config.Overtake
	primary func(context.Context, string) (bool, error)
	waiter  visibility.Waiter
}

func newGate(cfg *Config) *gate {
	g := &gate{primary: cfg.Primary, slots: make(chan struct{}, cmp.Or(cfg.Concurrency, math.MaxInt32))}
	if cfg.Overtake {
		g.early = make(chan struct{}, 1)
	}
	return g
}

// enter returns once the commits are visible and the caller has a slot, or with group.ErrStopped if
// stop is closed first. An edit may also take the slot of early calls.
func (g *gate) enter(ctx context.Context, stop <-chan struct{}, c *commits, isEdit bool) (release func(), err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		select {
		case <-stop:
			cancel(group.ErrStopped)
		case <-ctx.Done():
		}
	}()

	var spare chan struct{}
	if isEdit {
		spare = g.early
	}

	if c != nil {
		began := time.Now()
		err = g.waiter.Await(ctx, func(ctx context.Context) (s visibility.State, _ error) {
			release, err := wait.Acquire(ctx, g.slots, spare) // a query needs a connection too
			if err != nil {
				return s, err
			}
			defer release()

			s, err = c.check(ctx, g.primary)
			if s.Running && time.Since(began) >= stuckAfter { // for Status
				err = fmt.Errorf("a transaction has not become visible on the primary within %s: check its synchronous standby", stuckAfter)
			}
			return s, err
		})
	}
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}

	return wait.Acquire(ctx, g.slots, spare)
}
