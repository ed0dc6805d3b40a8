package leader

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// pauseTimeout is how long 'store pause' waits for the processes to finish their batches.
const pauseTimeout = 15 * time.Second

// Pause pauses or resumes one store, or all stores.
func (l *Leader) Pause(ctx context.Context, o api.PauseStore) (api.Result, error) {
	if err := cmp.Or(cluster.RequireLeader(l.records), l.records.Ready()); err != nil {
		return api.Result{}, err
	}

	names := slices.Sorted(maps.Keys(l.records.Stores()))
	if o.Store != "" {
		names = slices.DeleteFunc(names, func(name string) bool { return name != o.Store })
	}
	if len(names) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+cmp.Or(o.Store, "at all")+" whose initial load has begun", "",
			"'kafkasync store list' shows the stores")
	}

	now := time.Now().UTC().Truncate(time.Millisecond)
	err := l.forEachStore(func(name string) error {
		if !slices.Contains(names, name) {
			return nil
		}
		return l.stores.Update(ctx, name, func(r *record.Record) {
			r.Paused = cmp.Or(r.Paused, now)
			if o.Resume {
				r.Paused = time.Time{}
			}
		})
	})
	if err != nil {
		return api.Result{}, err
	}

	if o.Resume {
		return api.Result{Done: true, Text: "Resumed " + human.ListUpTo(names, 5) + ". " + whereShown + " the remaining lag."}, nil
	}

	var caveat string
	if !l.awaitPause(ctx, names) {
		if err := cluster.RequireLeader(l.records); err != nil { // the processes confirm to the new leader
			return api.Result{}, err
		}
		caveat = " A store process has not confirmed the pause yet, and may still be working."
	}
	text := fmt.Sprintf("Paused %s. The pause survives restarts, and the pipeline keeps reading. To resume, run '%s'. Note that %s.%s",
		human.ListUpTo(names, 5), api.ResumeStoreCommand(o.Store), l.Reporter.RetentionRisk(now), caveat)
	return api.Result{Done: true, Text: text}, nil
}

// awaitPause reports whether all processes have stopped their work within pauseTimeout.
func (l *Leader) awaitPause(ctx context.Context, names []string) bool {
	ctx, cancel := context.WithTimeout(ctx, pauseTimeout)
	defer cancel()

	working := func(name string) bool {
		live := l.stores.Live(name)
		return len(live) == 0 && !l.stores.HeardFromAll() ||
			slices.ContainsFunc(live, func(r record.Report) bool { return r.IsSetUp() && !r.Paused })
	}
	return wait.Until(ctx, func() (bool, error) {
		return !slices.ContainsFunc(names, working), cluster.RequireLeader(l.records)
	}) == nil
}
