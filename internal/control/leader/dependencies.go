package leader

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// tableCaptureTimeout is how long an initial load or reindex waits for the pipeline to capture the
// tables that its query joins. If the load starts earlier, it can miss changes to those tables, so
// all documents must be compared with the query afterwards.
const tableCaptureTimeout = 10 * time.Second

// storeStateCache caches the decoded Raft state of each store, because the pipeline rereads all
// stores whenever one changes. Callers must not modify the cached values.
type storeStateCache struct {
	mu     sync.Mutex
	byText map[string]*record.Record
}

// decodeAll returns the decoded records, by store. An invalid record is empty; the status shows its
// error.
func (d *storeStateCache) decodeAll(texts map[string]string) map[string]*record.Record {
	d.mu.Lock()
	defer d.mu.Unlock()
	byName, byText := make(map[string]*record.Record, len(texts)), make(map[string]*record.Record, len(texts))
	for name, text := range texts {
		known := d.byText[text]
		if known == nil {
			decoded, _ := decodeStoreRaftState(text)
			known = &decoded
		}
		byName[name], byText[text] = known, known
	}
	d.byText = byText
	return byName
}

// GenerationsOfPipeline returns the generations of a pipeline's stores, both live and being built,
// sorted by store. The caller must not modify their Trace, which is shared with a cache.
func (s *Leader) GenerationsOfPipeline(pipeline string) (all []dependency.Generation) {
	records := s.decoded.decodeAll(s.records.Stores())
	for _, name := range slices.Sorted(maps.Keys(records)) {
		known := records[name]
		for _, gen := range known.ActiveGenerations() {
			if gen.Definition.Pipeline == pipeline {
				all = append(all, dependency.Generation{
					Store: name, Name: gen.Name, Group: record.ConsumerGroupName(s.cfg.Name, name, gen.Name), Table: gen.Definition.Table, Started: gen.HasStartedLoading(), Trace: gen.Trace,
					Tenants: gen.Definition.Tenants, Sample: gen.Tenants.Sample(),
				})
			}
		}
	}
	return all
}

// TablesWrittenByStores returns the tables in a pipeline's database that the configured stores
// write to.
func (s *Leader) TablesWrittenByStores(pipeline string) []string {
	// A config reload updates only the stores, so take the pipelines from the startup config.
	cfg := config.Config{Pipelines: s.cfg.Pipelines, Stores: s.currentConfig().Stores}
	return cfg.TablesWrittenByStores(pipeline)
}

// StoreStateChanged returns a channel that is closed when this node has changed the record of a
// store.
func (s *Leader) StoreStateChanged() <-chan struct{} { return s.changed.Next() }

// RequestReconciliation requests a full comparison of a generation with its query, and returns once
// the request is stored in Raft. The comparison does not start until queries can see the given
// transaction.
func (s *Leader) RequestReconciliation(ctx context.Context, gen *dependency.Generation, why string, txn source.Commit, scope source.TenantScope) error {
	return s.lockAndUpdateStoreRaftState(ctx, gen.Store, func(known *record.Record) {
		if same := known.Generation(gen.Name); same != nil {
			same.RequestPass(why, txn, scope)
		}
	})
}

// dropUnsupportedDependencies discards the reported query dependencies (e.Trace) while any node
// runs a release that does not support them. Dependencies make the pipeline capture tables that no
// table rule matches. If such an old node became the leader, it would stall on those tables. Until
// all nodes are upgraded, periodic reconciliation keeps a new generation up to date.
func (s *Leader) dropUnsupportedDependencies(ctx context.Context, name string, e *record.Event) {
	if e == nil || e.Trace == nil {
		return
	}
	known, _ := decodeStoreRaftState(s.records.EncodedStoreState(name))
	gen := known.Generation(e.Generation)
	if gen == nil || gen.Trace != nil {
		return
	}
	replies := cluster.PollNodes[cluster.SelfReport](ctx, s.records, cluster.OtherNodeIDs(s.records.Status()), cluster.AskSelfReport, nil)
	if older := cluster.OutdatedNodesFault(raftstate.DependenciesSince, "dependencies", replies); older != nil {
		e.Trace = nil
		if !gen.HasStartedLoading() {
			e.Regular = &older.What
		}
	}
}

// updateTrackedDependencies updates the store's state once the pipeline tracks the tables
// that the query now reads. To track a table is to map its changes to the affected documents.
func (s *Leader) updateTrackedDependencies(name string, known *record.Record) {
	for _, gen := range known.ActiveGenerations() {
		if m := s.pipelines.Find(gen.Definition.Pipeline); m != nil && gen.Trace != nil {
			if followed, _ := m.Dependencies.TablesTrackedForGeneration(record.ConsumerGroupName(s.cfg.Name, name, gen.Name)); record.SameQueryDependencies(followed, gen.Trace) {
				gen.MarkDependenciesTracked(dependency.WhyResultMayChangeUnnoticed(gen.Trace, s.classifyQueryTables(gen, m)))
			}
		}
	}
}

// mustWaitForTableCapture reports whether the loading of a generation must wait for the pipeline
// to track the tables that the query reads. A change to an untracked table would never reach the
// documents that are already loaded. The report r comes from the process that is in charge of the
// store (see chooseProcessInCharge).
func (s *Leader) mustWaitForTableCapture(name string, gen *record.Generation, r *record.Report, m *supervisor.Pipeline) bool {
	if gen.Trace == nil {
		return r.Derives && gen.Passes.Regular == ""
	}
	followed, since := m.Dependencies.TablesTrackedForGeneration(record.ConsumerGroupName(s.cfg.Name, name, gen.Name))
	if !record.SameQueryDependencies(followed, gen.Trace) || gen.Followed == "" {
		return true
	}
	covered := cluster.TableNames(cluster.PipelineState(s.records, m.Name).Covered)
	joins := func(table string) bool {
		return m.Captures(table) && !slices.Contains(covered, table) && !gen.Definition.Tenants.Owns(table)
	}
	joining := joins(gen.Definition.Table) || slices.ContainsFunc(gen.Trace.Tables, func(d source.Dependency) bool { return joins(d.Table) })
	joining = joining || s.isCapturingTenants(gen, m)
	// Also wait until the store's Raft state is updated to show that the tables are captured. If
	// that update came after loading had begun, it would trigger a needless reconciliation (see
	// MarkDependenciesTracked).
	outdated := gen.Passes.Regular != dependency.WhyResultMayChangeUnnoticed(gen.Trace, s.classifyQueryTables(gen, m))
	return (joining || outdated) && time.Since(since) < tableCaptureTimeout
}

// classifyQueryTables returns, for each table that the generation's query reads, whether a change
// is mapped directly to the affected documents, or is found only by reconciliation. gen.Trace must
// not be nil.
func (s *Leader) classifyQueryTables(gen *record.Generation, m *supervisor.Pipeline) []dependency.Table {
	covered, reasons := cluster.TableNames(cluster.PipelineState(s.records, m.Name).Covered), m.Source.CaptureProblems()
	return dependency.ClassifyQueryTables(m.Router, gen.Definition.Table, gen.Trace, func(table string) string {
		switch {
		case gen.Definition.Tenants.Owns(table), slices.Contains(covered, table): // see uncapturedTenants
			return ""
		case reasons[table] != nil:
			_, fault := kafkasync.FaultOf(reasons[table])
			return api.ReasonNotCaptured + ": " + fault.What
		}
		return "the table is not captured yet"
	})
}

// warnIfQueryTablesUntracked adds a warning to a store's status if the pipeline does not yet update
// documents when a table that the query joins changes.
func warnIfQueryTablesUntracked(one *api.Store, known *record.Record, live []record.Report) {
	// Warn only if some process analyzes the query. Processes of earlier releases do not, and send
	// their own warning about joined tables.
	derives := slices.ContainsFunc(live, func(r record.Report) bool { return r.Derives })
	if gen := known.Served; derives && gen != nil && gen.Followed == "" && gen.Passes.Regular == "" && !gen.Definition.Queue {
		one.Warnings = append(slices.Clone(one.Warnings), kafkasync.Fault{
			What: "the pipeline does not track the joined tables of the store's query yet", Risk: "a change to a joined table reaches the store " +
				"only if that table's rule has a touches setting",
			Fix: "if some nodes run an older release, upgrade them; otherwise wait for tracking to start",
		})
	}
}
