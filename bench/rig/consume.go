package rig

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// Consume runs a consumer of the Go library until stop is called, and returns once the
// consumer has all partitions. The returned context ends if the consumer fails.
func Consume(ctx context.Context, cfg consumer.Config, handler consumer.Handler) (_ context.Context, stop func(), _ error) {
	c, err := consumer.New(cfg)
	if err != nil {
		return nil, nil, err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	running.Go(func() { cancel(c.Run(ctx, handler)) })
	stop = func() {
		cancel(nil)
		running.Wait()
	}

	hasAll := func() bool { return len(c.Status().Partitions) == Partitions*len(cfg.Topics) }
	if !wait.Poll(ctx, 50*time.Millisecond, hasAll) {
		stop()
		return nil, nil, fmt.Errorf("starting a consumer: %w", context.Cause(ctx))
	}
	return ctx, stop, nil
}
