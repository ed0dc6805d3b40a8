package dependency

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// SelectTablesToCapture implements pipeline.Dependents. Before the pipeline starts, it tells the
// router which tables and columns to capture for stores.
func (t *Tracker) SelectTablesToCapture(ctx context.Context, run pipeline.StoreCaptureState) error {
	generations := t.cfg.Records.Generations()

	// If the pipeline has never run and the config file selects no tables, wait until a store needs
	// one. Starting now would create a replication slot that nobody reads, and that retains WAL.
	for run.Position() == "" && !t.cfg.Router.HasRules() && !slices.ContainsFunc(generations, isTraced) {
		if !wait.For(ctx, pollInterval) {
			return context.Cause(ctx)
		}
		generations = t.awaitQueryAnalysis(ctx, t.cfg.Records.Generations())
	}

	needs := t.tablesNeededByStores(generations)
	released, err := t.saveQueryOnlyTables(ctx, run, needs)
	if err != nil {
		return err
	}
	needs.Released = released

	t.cfg.Router.SetTablesNeededByStores(needs)
	t.captured = needs
	t.checkpoint = run.Position

	t.dropJobs()
	if err := t.deferred.restore(t.cfg.Deferred.DeferredRows()); err != nil {
		return err
	}

	if run.HasSkippedChanges() {
		return t.reconcileAfterSkip(ctx, generations)
	}
	return nil
}

// saveQueryOnlyTables records the tables that are captured only for stores, and returns those that
// no store needs any more. Such a table stays on record for as long as it is captured.
func (t *Tracker) saveQueryOnlyTables(
	ctx context.Context, run pipeline.StoreCaptureState, needs route.StoreRequirements,
) (released []string, _ error) {
	implied := slices.Concat(needs.Roots, slices.Collect(maps.Keys(needs.Reads)))
	implied = slices.DeleteFunc(implied, t.matchesConfiguredTableRule)

	for _, table := range run.QueryOnlyTables() {
		if !t.matchesConfiguredTableRule(table) && !slices.Contains(implied, table) {
			released = append(released, table)
		}
	}

	leaving := slicesx.Filter(released, func(table string) bool { return isCaptured(run.CapturedTables(), table) })
	return released, run.SaveQueryOnlyTables(ctx, slicesx.SortedSet(implied, leaving))
}

// matchesConfiguredTableRule reports whether a rule in the config file matches a table.
func (t *Tracker) matchesConfiguredTableRule(table string) bool {
	_, ok := t.cfg.Router.Rule(table)
	return ok
}

func isCaptured(covered []source.Coverage, table string) bool {
	return slices.ContainsFunc(covered, func(c source.Coverage) bool { return source.IsAmongTables(c.Table, []string{table}) })
}

// TablesNeededByStores returns the tables and columns that must be captured to keep the given
// generations up to date, besides those of the configured rules. cluster is the kafkasync cluster's
// name from the config file, and becomes part of the topic names.
func TablesNeededByStores(cluster string, rules *route.Router, generations []Generation) route.StoreRequirements {
	needs := route.StoreRequirements{Rule: route.DefaultRuleForStoreTables(cluster), Reads: map[string]source.Reads{}}
	for i := range generations {
		gen := &generations[i]
		if gen.Tenants != nil && !slices.ContainsFunc(needs.Tenants, gen.Tenants.Equal) {
			needs.Tenants = append(needs.Tenants, gen.Tenants)
		}
		if _, hasRule := rules.Rule(gen.Table); !hasRule && !slices.Contains(needs.Roots, gen.Table) {
			needs.Roots = append(needs.Roots, gen.Table)
		}

		for _, e := range tableDependenciesOf(rules, gen) {
			reads := needs.Reads[e.table]
			reads.All = reads.All || e.reads.All
			reads.Columns = slicesx.SortedSet(reads.Columns, e.reads.Columns, e.joinColumns())
			needs.Reads[e.table] = reads
		}
	}
	return needs
}

func (t *Tracker) tablesNeededByStores(generations []Generation) route.StoreRequirements {
	needs := TablesNeededByStores(t.cfg.Cluster, t.cfg.Router, generations)
	if t.cfg.Targets != nil {
		needs.Targets = WriteOnlyDestinationTables(t.cfg.Router, t.cfg.Targets(), generations)
	}
	return needs
}

// destinationTablesChanged reports whether the pipeline must restart because a store, of this
// or another pipeline, has started or stopped writing to a table of this database.
func (t *Tracker) destinationTablesChanged(generations []Generation) bool {
	if t.cfg.Targets == nil {
		return false
	}

	targets := WriteOnlyDestinationTables(t.cfg.Router, t.cfg.Targets(), generations)
	return !slices.Equal(targets, t.captured.Targets) && t.pipelineNeedsRestart(generations)
}

// WriteOnlyDestinationTables returns the tables that a store writes to, but that no store's query
// reads. It picks them from targets, and omits tables that match no table rule. See
// route.StoreRequirements.Targets.
func WriteOnlyDestinationTables(rules *route.Router, targets []string, generations []Generation) []string {
	return slicesx.WithoutFunc(targets, func(table string) bool {
		_, hasRule := rules.Rule(table)
		return !hasRule || slices.ContainsFunc(generations, func(gen Generation) bool { return gen.readsTable(table) })
	})
}

// pipelineNeedsRestart reports whether the pipeline must capture a different set of tables or
// columns for the given generations. An unneeded table causes a restart only after the queries of
// all generations have been analyzed, because a new generation usually needs the same tables as its
// predecessor.
func (t *Tracker) pipelineNeedsRestart(generations []Generation) bool {
	has := &t.captured
	wants := t.tablesNeededByStores(generations)

	if !slicesx.ContainsAll(has.Roots, wants.Roots) || !slicesx.ContainsAll(wants.Targets, has.Targets) {
		return true
	}
	if slices.ContainsFunc(generations, func(gen Generation) bool { return t.cfg.Router.WithholdsAnyOf(gen.Table) }) {
		return true
	}
	if !slices.EqualFunc(wants.Tenants, has.Tenants, (*source.Tenants).Equal) {
		return true
	}
	for table, want := range wants.Reads {
		if reads, ok := has.Reads[table]; !ok || !reads.All && (want.All || !slicesx.ContainsAll(reads.Columns, want.Columns)) {
			return true
		}
	}

	// Nothing is missing, but something may be captured in vain.
	if !slicesx.All(generations, isTraced) {
		return false
	}
	for table := range has.Reads {
		if _, needed := wants.Reads[table]; !needed && !t.matchesConfiguredTableRule(table) {
			return true
		}
	}
	return !slicesx.ContainsAll(wants.Roots, has.Roots) || !slicesx.ContainsAll(has.Targets, wants.Targets)
}

// awaitQueryAnalysis waits briefly until it is known which tables the queries of new generations
// read, so that a single pipeline start can capture all those tables. It returns the generations
// that are live or being built after the wait.
func (t *Tracker) awaitQueryAnalysis(ctx context.Context, generations []Generation) []Generation {
	untraced := func(gen Generation) bool { return gen.Trace == nil && !gen.Started }
	began := time.Now()
	changed := began

	for slices.ContainsFunc(generations, untraced) {
		waitedEnough := time.Since(changed) >= analysisQuietPeriod || time.Since(began) >= maxAnalysisWait
		if waitedEnough || !wait.For(ctx, pollInterval/4) {
			break
		}

		if now := t.cfg.Records.Generations(); !slices.EqualFunc(now, generations, sameGeneration) {
			generations = now
			changed = time.Now()
		}
	}
	return generations
}
