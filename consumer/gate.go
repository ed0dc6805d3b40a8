package consumer

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/visibility"
)

// gate decides when a handler call may begin: when a slot is free (Config.Concurrency), and its
// commits are visible (Config.Primary).
type gate struct {
	slots   chan struct{} // nil without a limit
	early   chan struct{} // the one slot of early calls; nil without Config.Overtake
	primary func(context.Context, string) (bool, error)
	waiter  visibility.Waiter
}

func newGate(cfg *Config) *gate {
	g := &gate{primary: cfg.Primary}
	if cfg.Concurrency > 0 {
		g.slots = make(chan struct{}, cfg.Concurrency)
	}
	if cfg.Overtake {
		g.early = make(chan struct{}, 1)
	}
	return g
}

// enter returns once the caller has a slot and the commits are visible, or with group.ErrStopped if
// stop is closed first. An edit may also take the slot of early calls.
func (g *gate) enter(ctx context.Context, stop <-chan struct{}, c *commits, isEdit bool) (release func(), err error) {
	var spare chan struct{}
	if isEdit {
		spare = g.early
	}
	if release, err = acquire(stop, g.slots, spare); err != nil || c == nil {
		return release, err
	}
	// A query needs a connection, and so a slot. Between queries, other partitions get that slot.
	began := time.Now()
	err = g.waiter.Await(ctx, func(ctx context.Context) (s visibility.State, err error) {
		if release == nil {
			if isClosed(stop) {
				return s, group.ErrStopped
			}
			if release, err = acquire(stop, g.slots, spare); err != nil {
				return s, err
			}
		}
		if s, err = c.check(ctx, g.primary); err != nil || s == (visibility.State{}) {
			return s, err
		}
		release()
		if release = nil; s.Running && time.Since(began) >= stuckAfter { // fail, so that Status shows it
			err = fmt.Errorf("a transaction has not become visible on the primary within %s: check its synchronous standby", stuckAfter)
		}
		return s, err
	})
	switch {
	case err == nil && release == nil: // a failover has lost a transaction
		return acquire(stop, g.slots, spare)
	case err != nil && release != nil:
		release()
	}
	return release, err
}

// acquire takes one of slots or, if none is free, whichever comes first of slots and spare.
func acquire(stop <-chan struct{}, slots, spare chan struct{}) (release func(), err error) {
	if slots == nil {
		return func() {}, nil
	}
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	default:
	}
	select {
	case slots <- struct{}{}:
		return func() { <-slots }, nil
	case spare <- struct{}{}:
		return func() { <-spare }, nil
	case <-stop:
		return nil, group.ErrStopped
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
