package node

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// newDependencyTracker returns a pipeline's dependency tracker, which maps each changed row to the
// store documents that depend on that row.
func (n *Node) newDependencyTracker(p config.Pipeline, router *route.Router, db database.Source, log *slog.Logger) *dependency.Tracker {
	state := storeStateOfPipeline{n, p.Name}
	return dependency.New(dependency.Config{
		Cluster:     n.cfg.Name,
		Router:      router,
		Records:     state,
		Deferred:    state,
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

func (r storeStateOfPipeline) Generations() []dependency.Generation {
	return r.node.stores.GenerationsOfPipeline(r.pipeline)
}

// groupNeedsChildTables reports whether consumerGroup belongs to a store whose query also
// returns the rows of child tables (Postgres table inheritance).
func (r storeStateOfPipeline) groupNeedsChildTables(consumerGroup string) bool {
	return slices.ContainsFunc(r.Generations(), func(gen dependency.Generation) bool {
		return gen.Group == consumerGroup && gen.Trace != nil && gen.Trace.Children
	})
}

func (r storeStateOfPipeline) Changed() <-chan struct{} { return r.node.stores.Registry().Changed() }

func (r storeStateOfPipeline) RequestPass(
	ctx context.Context, gen *dependency.Generation, why string, after source.Commit, scope source.TenantScope,
) error {
	return r.node.stores.RequestPass(ctx, gen, why, after, scope)
}

func (r storeStateOfPipeline) StoreLoad(gen *dependency.Generation) dependency.StoreLoad {
	return r.node.stores.StoreLoad(gen)
}

func (r storeStateOfPipeline) CanDefer(ctx context.Context) bool {
	raft := r.node.raft
	replies := cluster.PollNodes[cluster.SelfReport](ctx, raft, cluster.OtherNodeIDs(raft.Status()), cluster.AskSelfReport, nil)
	return cluster.OutdatedNodesFault(raftstate.DeferredRowsSince, "deferred rows", replies) == nil
}

func (r storeStateOfPipeline) DeferredRows() string { return r.node.raft.DeferredRows(r.pipeline) }

func (r storeStateOfPipeline) SaveDeferredRows(ctx context.Context, encoded string) error {
	return r.node.raft.SaveDeferredRows(ctx, r.pipeline, encoded)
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

		names := pipeline.ParseQueryOnlyTables(n.raft.TopicOffsets(name))
		forStores := slicesx.Set(names)
		return slices.DeleteFunc(unmatched, func(table string) bool { return forStores[table] || source.IsAmongTables(table, names) })
	}
}
