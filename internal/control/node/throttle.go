package node

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// throttleInterval is the pause between two checks of a throttle's condition.
const throttleInterval = time.Second

// withThrottle wraps run so that the conditions of the pipeline's throttle are checked meanwhile.
// The last result stays in force between two runs, so a restart does not release the throttle.
func (n *Node) withThrottle(run runFunc, p config.Pipeline, db database.Source, log *slog.Logger) runFunc {
	if !p.Throttle.IsSet() {
		return run
	}

	t := &throttle{log: log, set: func(why api.Throttle) { n.stores.Registry().SetThrottled(p.Name, why) }}
	return func(ctx context.Context, lease pipeline.Lease) error {
		loader := db.NewLoader(func() source.Position { return cluster.PipelineState(n.raft, p.Name).Position })
		defer loader.Close(ctx)

		var checking sync.WaitGroup
		defer checking.Wait()
		running, cancel := context.WithCancel(ctx)
		defer cancel()

		for i, check := range database.ThrottleChecks(p.Throttle, loader) {
			checking.Go(func() {
				for again := true; again; again = wait.For(running, throttleInterval) {
					if why := check(running); running.Err() == nil {
						t.update(running, i, why)
					}
				}
			})
		}

		return run(ctx, lease)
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
