package naming

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	pollInterval = 5 * time.Second
	// slowInterval is that of the work which no recent rename makes urgent.
	slowInterval = time.Minute
	// swapTime is how long a rename must have lasted. Until then, another table may take the name,
	// as in a swap that needs two statements.
	swapTime = 5 * time.Second
	// pauseFactor times the duration of a look at the catalog is the least pause before the next.
	pauseFactor = 20
)

// watcher follows the renames of one run.
type watcher struct {
	*Keeper

	covered      []source.Coverage // as of the last poll
	wasAnnounced bool

	nextLook  time.Time // at the catalog, unless a rename is recent
	restUntil time.Time // no look comes earlier
	failed    wait.ErrorDeduper

	tidied   []source.Coverage // as of the last call of tidy
	tidiedAt time.Time
}

// Run implements pipeline.Names.
func (k *Keeper) Run(ctx context.Context) error {
	w := &watcher{Keeper: k, restUntil: time.Now().Add(pollInterval), tidiedAt: time.Now()}
	k.changed.Store(true)

	for running := true; running; running = wait.For(ctx, pollInterval) {
		if err := w.poll(ctx); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

func (w *watcher) poll(ctx context.Context) error {
	isTidyingDue := time.Since(w.tidiedAt) >= slowInterval

	// Review announces a list before Raft has stored it, so the next poll reads the list too.
	isAnnounced := w.changed.Swap(false)
	hasChanged := isAnnounced || w.wasAnnounced || isTidyingDue
	w.wasAnnounced = isAnnounced
	if hasChanged {
		w.covered = w.run.CapturedTables()
	}
	if isTidyingDue {
		if err := w.tidy(ctx); err != nil {
			return err
		}
	}

	renames := source.RenamesOf(w.covered)
	if !maps.Equal(w.former.Load().current, w.routed) {
		return fmt.Errorf("a former name has ended: %w", source.ErrRestart)
	}
	if err := w.reviseFormerNames(ctx, renames); err != nil {
		return err
	}

	if hasChanged || len(renames) > 0 || len(w.report.Load().Problems) > 0 {
		w.report.Store(w.newReport(w.covered, renames))
	}
	return nil
}

func (w *watcher) tidy(ctx context.Context) error {
	w.forgetUnlistedTables(w.tidied, w.covered)
	w.tidied = w.covered
	w.tidiedAt = time.Now()
	return w.saveRecord(ctx)
}

// reviseFormerNames asks for a new run if the catalog calls for other former names. No source
// reports that a view has come or gone.
func (w *watcher) reviseFormerNames(ctx context.Context, renames source.Renames) error {
	var newest time.Time
	candidates := map[string]string{}
	for name := range renames {
		last := renames.Last(name)
		if w.cfg.Router.CanKeepName(name, last.RenamedTo) {
			candidates[name] = last.RenamedTo
			newest = time.Unix(max(newest.Unix(), last.DropTime), 0)
		}
	}

	began := time.Now()
	isRecent := began.Sub(newest) < 10*slowInterval
	if len(candidates)+len(w.routed) == 0 || began.Before(w.nextLook) && !isRecent || began.Before(w.restUntil) {
		return nil
	}

	wanted, err := w.wantedFormerNames(ctx, renames, candidates)
	w.nextLook = time.Now().Add(slowInterval)
	w.restUntil = time.Now().Add(min(pauseFactor*time.Since(began), slowInterval))
	if w.failed.IsNewError(err) && ctx.Err() == nil {
		w.cfg.Logger.WarnContext(ctx, "the former names of renamed tables could not be looked up; retrying", "err", err)
	}

	if err == nil && !maps.Equal(wanted, w.routed) {
		w.mu.Lock()
		defer w.mu.Unlock()

		w.decided = wanted
		return fmt.Errorf("the former names of renamed tables have changed: %w", source.ErrRestart)
	}
	return nil
}

// wantedFormerNames returns those of the candidates under which their tables must be published.
func (w *watcher) wantedFormerNames(ctx context.Context, renames source.Renames, candidates map[string]string) (map[string]string, error) {
	views, err := w.cfg.Catalog.ViewsOf(ctx, candidates)
	if err != nil {
		return nil, err
	}
	isView := slicesx.Set(views)

	var asked []string
	for name, table := range candidates {
		if isView[name] || w.cfg.Router.IsNamed(name) || w.routed[name] != "" {
			asked = append(asked, name, table)
		}
	}

	wanted := map[string]string{}
	if len(asked) == 0 {
		return wanted, nil
	}

	used, err := w.cfg.Catalog.NamesInUse(ctx, slicesx.SortedSet(asked))
	if err != nil {
		return nil, err
	}
	isUsed := slicesx.Set(used)
	isListed := existingTables(w.covered)

	for name, table := range candidates {
		// The source has yet to see what has become of a listed table that the catalog lacks. A drop
		// takes the view along, and must still reach the former name.
		isUnsettled := isListed[table] && !isUsed[table] || time.Since(renames.Last(name).Drop().At) < swapTime
		isAskedFor := isView[name] || w.cfg.Router.IsNamed(name) && !isUsed[name]

		switch {
		case isUnsettled && w.routed[name] != "":
			wanted[name] = w.routed[name]
		case !isUnsettled && isAskedFor && isUsed[table]:
			wanted[name] = table
		}
	}
	return wanted, nil
}
