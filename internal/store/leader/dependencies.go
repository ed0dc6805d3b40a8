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

// coverTimeout is how long an initial load or reindex waits for the pipeline to capture the other
// tables of its query. A load that starts without one of those tables needs a reconciliation pass
// afterwards.
const coverTimeout = 10 * time.Second

// decodedRecords caches the stores' records for readers that do not change them. The pipeline reads
// all records after each change of any.
type decodedRecords struct {
	mu     sync.Mutex
	byText map[string]*record.Record
}

// decodeAll returns the decoded records, by store. An invalid record is empty; the status shows its
// error.
func (d *decodedRecords) decodeAll(texts map[string]string) map[string]*record.Record {
	d.mu.Lock()
	defer d.mu.Unlock()
	byName, byText := make(map[string]*record.Record, len(texts)), make(map[string]*record.Record, len(texts))
	for name, text := range texts {
		known := d.byText[text]
		if known == nil {
			decoded, _ := decodeRecord(text)
			known = &decoded
		}
		byName[name], byText[text] = known, known
	}
	d.byText = byText
	return byName
}

// Generations returns the active index generations of a pipeline's stores, sorted by store. Their
// query dependencies (traces) are read-only.
func (s *Leader) Generations(pipeline string) (all []dependency.Generation) {
	records := s.decoded.decodeAll(s.records.Stores())
	for _, name := range slices.Sorted(maps.Keys(records)) {
		known := records[name]
		for _, f := range known.Generations() {
			if f.Definition.Pipeline == pipeline {
				all = append(all, dependency.Generation{
					Store: name, Name: f.Name, Group: record.GroupName(s.cfg.Name, name, f.Name), Table: f.Definition.Table, Started: f.HasStartedLoading(), Trace: f.Trace,
				})
			}
		}
	}
	return all
}

// Targets returns the tables of a pipeline's database that the configured stores write.
func (s *Leader) Targets(pipeline string) []string {
	cfg := config.Config{Pipelines: s.cfg.Pipelines, Stores: s.currentConfig().Stores} // a reload has only stores
	return cfg.TargetTablesIn(pipeline)
}

// Changed returns a channel that is closed when this node has changed the record of a store.
func (s *Leader) Changed() <-chan struct{} { return s.changed.Next() }

// RequestPass requests a reconciliation pass for a generation after a commit, and returns once the
// request is stored in Raft.
func (s *Leader) RequestPass(ctx context.Context, f *dependency.Generation, why string, after source.Commit) error {
	h, _ := s.stateOf(f.Store, nil)
	h.recordMu.Lock()
	defer h.recordMu.Unlock()
	_, err := s.updateRecord(ctx, f.Store, func(known *record.Record) {
		if same := known.Generation(f.Name); same != nil {
			same.RequestPass(why, after)
		}
	})
	return err
}

// dropDependenciesIfNodeTooOld removes the dependencies from an event while any node is too old to
// track them. If such a node became leader, it would also wait for table rules for the tables that
// only stores need. Meanwhile a new index is kept up to date by periodic reconciliation.
func (s *Leader) dropDependenciesIfNodeTooOld(ctx context.Context, name string, e *record.Event) {
	if e == nil || e.Trace == nil {
		return
	}
	known, _ := decodeRecord(s.records.Store(name))
	f := known.Generation(e.Generation)
	if f == nil || f.Trace != nil {
		return
	}
	replies := cluster.Poll[cluster.SelfReport](ctx, s.records, cluster.OtherNodeIDs(s.records.Status()), cluster.AskSelf, nil)
	if older := cluster.OutdatedNodesFault(raftstate.DependenciesSince, "dependencies", replies); older != nil {
		if e.Trace = nil; !f.HasStartedLoading() {
			e.Regular = &older.What
		}
	}
}

// recordTrackedDependencies records which of the tables that the store's query reads are tracked by
// the running pipeline.
func (s *Leader) recordTrackedDependencies(name string, known *record.Record) {
	for _, f := range known.Generations() {
		if m := s.pipelines.Find(f.Definition.Pipeline); m != nil && f.Trace != nil {
			if followed, _ := m.Dependencies.TrackedDependencies(record.GroupName(s.cfg.Name, name, f.Name)); record.SameQueryDependencies(followed, f.Trace) {
				f.MarkDependenciesTracked(dependency.WhyReconcileContinuously(f.Trace, s.classifyQueryTables(f, m)))
			}
		}
	}
}

// mustWaitForTableTracking reports whether it is too early for a generation to load documents: a
// change that the pipeline reads before it tracks the generation's dependencies would never reach
// the documents. r is the report of the process in charge.
func (s *Leader) mustWaitForTableTracking(name string, f *record.Generation, r *record.Report, m *supervisor.Pipeline) bool {
	if f.Trace == nil {
		return r.Derives && f.Passes.Regular == ""
	}
	followed, since := m.Dependencies.TrackedDependencies(record.GroupName(s.cfg.Name, name, f.Name))
	if !record.SameQueryDependencies(followed, f.Trace) || f.Followed == "" {
		return true
	}
	covered := cluster.TableNames(cluster.PipelineState(s.records, m.Name).Covered)
	joins := func(table string) bool { return m.Captures(table) && !slices.Contains(covered, table) }
	joining := joins(f.Definition.Table) || slices.ContainsFunc(f.Trace.Tables, func(d source.Dependency) bool { return joins(d.Table) })
	// The record must show that a table is captured before the generation starts, or
	// MarkDependenciesTracked would request a reconciliation pass for the table.
	outdated := f.Passes.Regular != dependency.WhyReconcileContinuously(f.Trace, s.classifyQueryTables(f, m))
	return (joining || outdated) && time.Since(since) < coverTimeout
}

// classifyQueryTables returns, for each table that the generation's analyzed query reads, how its
// changes reach the documents.
func (s *Leader) classifyQueryTables(f *record.Generation, m *supervisor.Pipeline) []dependency.Table {
	covered, reasons := cluster.TableNames(cluster.PipelineState(s.records, m.Name).Covered), m.Source.CaptureProblems()
	return dependency.ClassifyTables(m.Router, f.Definition.Table, f.Trace, func(table string) string {
		switch {
		case slices.Contains(covered, table):
			return ""
		case reasons[table] != nil:
			_, fault := kafkasync.FaultOf(reasons[table])
			return "the table is not captured: " + fault.What
		}
		return "the table is not captured yet"
	})
}

// warnIfQueryTablesUntracked warns if the pipeline does not track the tables that the live index's
// query reads.
func warnIfQueryTablesUntracked(one *api.Store, known *record.Record, live []record.Report) {
	// A process of an earlier release reports its own warning.
	derives := slices.ContainsFunc(live, func(r record.Report) bool { return r.Derives })
	if f := known.Served; derives && f != nil && f.Followed == "" && f.Passes.Regular == "" && !f.Definition.Queue {
		one.Warnings = append(slices.Clone(one.Warnings), kafkasync.Fault{
			What: "the pipeline does not track the joined tables of the store's query yet", Risk: "a change to a joined table reaches the store " +
				"only if that table's rule has a touches setting",
			Fix: "if some nodes run an older release, upgrade them; otherwise wait for tracking to start",
		})
	}
}
