package registry

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// ClassifyTables returns, for each table that the generation's query reads, whether a change
// is mapped directly to the affected documents, or is found only by reconciliation. gen.Trace must
// not be nil.
func (r *Registry) ClassifyTables(gen *record.Generation, m *supervisor.Pipeline) []dependency.Table {
	covered := cluster.TableNames(cluster.PipelineState(r.Raft, m.Name).Covered)
	reasons := m.Source.CaptureProblems()

	tables := dependency.ClassifyQueryTables(m.Router, gen.Definition.Table, gen.Trace, func(table string) string {
		switch {
		case gen.Definition.Tenants.Owns(table), slices.Contains(covered, table): // see UncapturedTenants
			return ""
		case reasons[table] != nil:
			return "the table is not captured" // the table's own problem says why
		}
		return "the table is not captured yet"
	})

	cascades, follows := source.CascadesOf(m.Source)
	for i := range tables {
		tables[i].CascadesFollowed = follows && !cascades.Incomplete
	}
	return tables
}

// MarkTracked updates the store's state once the pipeline tracks the tables
// that the query now reads. To track a table is to map its changes to the affected documents.
func (r *Registry) MarkTracked(name string, known *record.Record) {
	for _, gen := range known.ActiveGenerations() {
		if m := r.Pipelines.Find(gen.Definition.Pipeline); m != nil && gen.Trace != nil {
			followed, _ := m.Dependencies.TablesTrackedForGeneration(r.Group(name, gen.Name))
			if record.SameQueryDependencies(followed, gen.Trace) {
				tables := r.ClassifyTables(gen, m)
				why := dependency.WhyResultMayChangeUnnoticed(gen.Trace, tables)
				gen.MarkDependenciesTracked(why, dependency.TenantsChangingUnnoticed(gen.Trace, tables)...)
				gen.Uncaptured = slices.ContainsFunc(tables, func(t dependency.Table) bool { return t.Unseen })
			}
		}
	}
}

// DeferredRows returns a generation's deferred rows by table, and the age of their oldest change.
// gen may be nil.
func (r *Registry) DeferredRows(name string, gen *record.Generation) (byTable map[string]dependency.Deferred, age time.Duration) {
	if gen == nil || gen.Trace == nil {
		return nil, 0
	}
	m := r.Pipelines.Find(gen.Definition.Pipeline)
	if m == nil {
		return nil, 0
	}
	return m.Dependencies.Deferred(r.Group(name, gen.Name))
}

// UncapturedTenants returns why the pipeline skips a table that a generation reads, by tenant.
func UncapturedTenants(gen *record.Generation, m *supervisor.Pipeline) map[string]error {
	if gen.Definition.Tenants == nil || m == nil {
		return nil
	}

	problems := m.Source.CaptureProblems()
	found := map[string]error{}
	for _, table := range slices.Sorted(maps.Keys(problems)) {
		if errors.Is(problems[table], source.ErrMayBeDemoted) || errors.As(problems[table], new(source.RulesOnlyError)) {
			continue
		}
		if name, owner := gen.Definition.Tenants.Generalize(table); owner != "" && found[owner] == nil && readsTable(gen, name) {
			found[owner] = problems[table]
		}
	}
	return found
}

// IsCapturingTenants reports whether a listed tenant's table is neither captured nor skipped yet.
func IsCapturingTenants(gen *record.Generation, m *supervisor.Pipeline) bool {
	if gen.Definition.Tenants == nil {
		return false
	}

	view := m.Backfills.View()
	captured := view.CapturedTenants(gen.Definition.Tenants, gen.Definition.Table)
	skipped := UncapturedTenants(gen, m)

	for name := range gen.Tenants.Known {
		if _, found := slices.BinarySearch(captured, name); !found && skipped[name] == nil && !gen.Tenants.IsFailing(name) {
			return true
		}
	}
	return false
}

// IsOpenTouchOf reports whether b is an unfinished touch backfill that republishes rows of a table.
func IsOpenTouchOf(m *supervisor.Pipeline, b *backfill.Backfill, table string) bool {
	if !b.Kind.CarriesChanges() || !b.IsUnfinished() {
		return false
	}
	return b.Table == table || slices.Contains(m.Router.TablesRepublishedByChangeTo(b.Table), table)
}
