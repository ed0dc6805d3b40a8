package node

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// newDependencyTracker returns a pipeline's dependency tracker, which maps each changed row to the
// store documents that depend on that row.
func (n *Node) newDependencyTracker(
	p config.Pipeline, router *route.Router, db database.Source, deferred dependency.DeferredStorage, log *slog.Logger,
) *dependency.Tracker {
	return dependency.New(dependency.Config{
		Cluster:     n.cfg.Name,
		Router:      router,
		Records:     storeStateOfPipeline{n, p.Name},
		Deferred:    deferred,
		RepeatShare: p.RepeatShare,
		Database:    db,
		Logger:      log,
		Rate:        float64(p.Backfill.Rate),
		TempDir:     filepath.Join(n.cfg.DataDir, n.cfg.NodeID),
		Targets:     func() []string { return n.stores.TablesWrittenByStores(p.Name) },
	})
}

// storeStateOfPipeline implements dependency.Records for one pipeline. Node.stores is set after the
// pipelines are built, and before they run.
type storeStateOfPipeline struct {
	node     *Node
	pipeline string
}

func (p storeStateOfPipeline) Generations() []dependency.Generation {
	return p.node.stores.GenerationsOfPipeline(p.pipeline)
}

// groupNeedsChildTables reports whether consumerGroup belongs to a store whose query also
// returns the rows of child tables (Postgres table inheritance).
func (p storeStateOfPipeline) groupNeedsChildTables(consumerGroup string) bool {
	return slices.ContainsFunc(p.Generations(), func(gen dependency.Generation) bool {
		return gen.Group == consumerGroup && gen.Trace != nil && gen.Trace.Children
	})
}

func (p storeStateOfPipeline) Changed() <-chan struct{} { return p.node.stores.Registry().Changed() }

func (p storeStateOfPipeline) RequestPass(
	ctx context.Context, gen *dependency.Generation, why string, cause source.PassCause, after source.Commit, scope source.TenantScope,
) error {
	return p.node.stores.RequestPass(ctx, gen, why, cause, after, scope)
}

func (p storeStateOfPipeline) StoreLoad(gen *dependency.Generation) dependency.StoreLoad {
	return p.node.stores.StoreLoad(gen)
}

// newTableFilter returns a function that picks the captured tables that this node's config does not
// cover. A table is covered if a table rule matches it, or if it is captured only for a store's
// query. Tables of the second kind are looked up in Raft, because only the leader's router knows
// them.
func (n *Node) newTableFilter(name string, router *route.Router) func(tables []string) []string {
	return func(tables []string) []string {
		unmatched := slicesx.Filter(tables, func(table string) bool { return !router.AnyRuleMatches(table) })
		if len(unmatched) == 0 {
			return nil
		}

		names := n.raft.QueryOnlyTables(name)
		forStores := slicesx.Set(names)
		return slices.DeleteFunc(unmatched, func(table string) bool { return forStores[table] || source.IsAmongTables(table, names) })
	}
}
