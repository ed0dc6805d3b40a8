package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// schemaChangeCheckInterval is how often the tables in `touches` rules are checked for schema
// changes.
const schemaChangeCheckInterval = 10 * time.Second

// newQueueTouchFunc returns a function that queues a touch backfill and wakes the backfill runner.
func newQueueTouchFunc(
	store backfill.Repository, router *route.Router, wake chan<- struct{},
) func(context.Context, route.TouchQuery) error {
	return func(ctx context.Context, l route.TouchQuery) error {
		if err := backfill.QueueTouchBackfill(ctx, store, router, l); err != nil {
			return err
		}
		wait.Notify(wake)
		return nil
	}
}

// newQueuePartitionsFunc returns pipeline.Config.QueuePartitions.
func newQueuePartitionsFunc(
	store backfill.Repository, mode backfill.AutoStartMode, wake chan<- struct{},
) func(context.Context, string, source.Partitions) error {
	if mode == backfill.Off {
		return nil
	}

	return func(ctx context.Context, table string, p source.Partitions) error {
		if err := backfill.QueuePartitions(ctx, store, table, p); err != nil {
			return err
		}
		wait.Notify(wake)
		return nil
	}
}

// loadTableSchemasForTouch gives the router the table definitions for its `touches` rules, which
// republish a parent row when a child row changes. With these definitions, the router can build
// most parent messages without querying the database.
func loadTableSchemasForTouch(ctx context.Context, router *route.Router, db database.Source) error {
	if !router.HasTouchRules() {
		return nil
	}
	described, err := db.Describe(ctx, router.TouchSourceAndTargetTables(db.Tables()))
	if err != nil {
		return fmt.Errorf("reading the table definitions for the touches setting: %w", err)
	}
	router.SetTableDefinitions(described)
	return nil
}

// withPeriodicTableSchemaReload wraps runBackfills with a background task that periodically reloads
// the definitions of altered tables. Both run alongside the change stream.
func withPeriodicTableSchemaReload(runBackfills backfillsFunc, router *route.Router, db database.Source, log *slog.Logger) backfillsFunc {
	if !router.HasTouchRules() {
		return runBackfills
	}

	return func(ctx context.Context, out *pipeline.BackfillPublisher) error {
		ctx, cancel := context.WithCancel(ctx)
		var describing sync.WaitGroup
		defer describing.Wait()
		defer cancel()

		describing.Go(func() {
			outdated := false
			for range wait.Ticks(ctx, schemaChangeCheckInterval) {
				outdated = router.ReadAndClearSchemaChanged() || outdated
				if !outdated {
					continue
				}

				err := loadTableSchemasForTouch(ctx, router, db)
				outdated = err != nil
				if outdated && ctx.Err() == nil {
					log.WarnContext(ctx,
						"the table definitions for the touches setting could not be reloaded; the previous definitions stay in use", "err", err)
				}
			}
		})

		return runBackfills(ctx, out)
	}
}

// newBackfillRunner returns the function that runs a pipeline's backfills concurrently with its
// stream.
func (n *Node) newBackfillRunner(
	p config.Pipeline, router *route.Router, db source.Readable, store backfillsAfterOffsets, horizons backfill.HorizonStore,
	dependents backfill.Dependents, names backfill.FormerNames, wake <-chan struct{}, log *slog.Logger,
) (backfillsFunc, error) {
	runner, err := backfill.New(backfill.Config{
		Source:         db,
		Router:         router,
		Names:          names,
		Repository:     store,
		Mode:           backfill.AutoStartMode(p.Backfill.Mode),
		Rate:           p.Backfill.Rate,
		Pacing:         store.Pacing,
		Wake:           wake,
		Logger:         log,
		Refresh:        router.PeriodicBackfillInterval,
		Timing:         n.deps.Timing.Backfill,
		Children:       storeStateOfPipeline{n, p.Name}.groupNeedsChildTables,
		Horizons:       horizons,
		Dependents:     dependents,
		SweepIsGuarded: router.IsPublishedOnlyForTenants,
		Held:           func(b *backfill.Backfill) bool { return n.stores.HoldsBackfill(p.Name, b) },
		PageRead: func(b *backfill.Backfill, rows int, took time.Duration) {
			n.stores.RecordBackfillPage(p.Name, b, rows, took)
		},
		Again: func(err error) bool { return errors.Is(err, pipeline.ErrReadAgain) },
	})
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context, out *pipeline.BackfillPublisher) error { return runner.Run(ctx, out) }, nil
}
