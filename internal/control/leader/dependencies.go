package leader

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// tableCaptureTimeout is how long an initial load or reindex waits for the pipeline to capture the
// tables that its query joins. If the load starts earlier, it can miss changes to those tables, so
// all documents must be compared with the query afterwards.
const tableCaptureTimeout = 10 * time.Second

// GenerationsOfPipeline returns the generations of a pipeline's stores, both live and being built,
// sorted by store. The caller must not modify their Trace, which is shared with a cache.
func (l *Leader) GenerationsOfPipeline(pipeline string) (all []dependency.Generation) {
	records := l.stores.SharedRecords()
	for _, name := range slices.Sorted(maps.Keys(records)) {
		known := records[name]
		for _, gen := range known.ActiveGenerations() {
			if gen.Definition.Pipeline == pipeline {
				all = append(all, dependency.Generation{
					Store:   name,
					Name:    gen.Name,
					Group:   l.stores.Group(name, gen.Name),
					Table:   gen.Definition.Table,
					Queue:   gen.Definition.Queue,
					Started: gen.HasStartedLoading(),
					Trace:   gen.Trace,
					Tenants: gen.Definition.Tenants,
					Sample:  gen.Tenants.Sample(),
				})
			}
		}
	}
	return all
}

// TablesWrittenByStores returns the tables in a pipeline's database that the configured stores
// write to.
func (l *Leader) TablesWrittenByStores(pipeline string) []string {
	// A config reload updates only the stores, so take the pipelines from the startup config.
	cfg := config.Config{Pipelines: l.cfg.Pipelines, Stores: l.stores.Configured().Stores}
	return cfg.TablesWrittenByStores(pipeline)
}

// RequestPass requests a full comparison of a generation with its query, and returns once the
// request is stored in Raft. The comparison does not start until queries can see the given
// transaction.
func (l *Leader) RequestPass(
	ctx context.Context, gen *dependency.Generation, why string, cause source.PassCause, txn source.Commit, scope source.TenantScope,
) error {
	return l.stores.Update(ctx, gen.Store, func(known *record.Record) {
		if same := known.Generation(gen.Name); same != nil {
			same.RequestPassForLog(why, cause, txn, scope, time.Now().UTC())
		}
	})
}

// mustWaitForTableCapture reports whether the loading of a generation must wait for the pipeline to
// track the tables that the query reads. A change to an untracked table would never reach the
// documents that are already loaded.
func (l *Leader) mustWaitForTableCapture(name string, gen *record.Generation, m *supervisor.Pipeline) bool {
	if gen.Trace == nil {
		return gen.Passes.Regular == ""
	}

	followed, since := m.Dependencies.TablesTrackedForGeneration(l.stores.Group(name, gen.Name))
	if !record.SameQueryDependencies(followed, gen.Trace) || gen.Followed == "" {
		return true
	}

	covered := cluster.TableNames(cluster.PipelineState(l.records, m.Name).Covered)
	joins := func(table string) bool {
		return m.Captures(table) && !slices.Contains(covered, table) && !gen.Definition.Tenants.Owns(table)
	}
	joining := joins(gen.Definition.Table) ||
		slices.ContainsFunc(gen.Trace.Tables, func(d source.Dependency) bool { return joins(d.Table) }) ||
		registry.IsCapturingTenants(gen, m)

	// Also wait until the store's Raft state is updated to show that the tables are captured. If
	// that update came after loading had begun, it would trigger a needless reconciliation (see
	// MarkDependenciesTracked).
	outdated := gen.Passes.Regular != dependency.WhyResultMayChangeUnnoticed(gen.Trace, l.stores.ClassifyTables(gen, m))
	return (joining || outdated) && time.Since(since) < tableCaptureTimeout
}

// liveTrace returns the stored trace of a store's live generation, or nil.
func (l *Leader) liveTrace(name string) *source.Trace {
	if known := l.stores.SharedRecord(name); known != nil && known.Live != nil {
		return known.Live.Trace
	}
	return nil
}
