package node

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// throttleInterval is the pause between two checks of a throttle's condition.
const throttleInterval = time.Second

// watchThrottle checks the conditions of the pipeline's throttle until stop is called. The last
// result stays in force between two runs, so a restart does not release the throttle.
func (r *pipelineRunner) watchThrottle(ctx context.Context) (stop func()) {
	loader := r.source.NewLoader(func() source.Position { return cluster.PipelineState(r.node.raft, r.cfg.Name).Position })
	running, cancel := context.WithCancel(ctx)

	var checking sync.WaitGroup
	for i, check := range database.ThrottleChecks(r.cfg.Throttle, loader) {
		checking.Go(func() {
			for again := true; again; again = wait.For(running, throttleInterval) {
				if why := check(running); running.Err() == nil {
					r.throttle.update(running, i, why)
				}
			}
		})
	}

	return func() {
		cancel()
		checking.Wait()
		loader.Close(ctx)
	}
}

// throttle combines the results of a pipeline's checks.
type throttle struct {
	log *slog.Logger
	set func(why api.Throttle)

	mu      sync.Mutex
	reasons []api.Throttle // by check
}

func (t *throttle) update(ctx context.Context, check int, why api.Throttle) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for len(t.reasons) <= check {
		t.reasons = append(t.reasons, api.Throttle{})
	}

	before := cmp.Or(t.reasons...)
	t.reasons[check] = why
	now := cmp.Or(t.reasons...)
	t.set(now)

	switch {
	case before.Why == "" && now.Why != "":
		t.log.InfoContext(ctx, "bulk work is throttled", "why", now.Why)
	case before.Why != "" && now.Why == "":
		t.log.InfoContext(ctx, "bulk work is no longer throttled")
	}
}
