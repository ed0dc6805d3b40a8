package setup

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// checkSource checks a pipeline's database, including the tables that its rules and its stores
// need. For a table that only a store's query reads, errors become warnings. The store still picks
// up that table's changes through periodic reconciliation.
func checkSource(
	ctx context.Context, cfg *config.Config, p config.Pipeline, seen *recordingRouter, opts database.CheckOptions,
) []kafkasync.Finding {
	generations := analyzeStoreQueries(ctx, cfg, p)
	needs := dependency.TablesNeededByStores(cfg.Name, seen.Router, generations)
	needs.Targets = dependency.WriteOnlyDestinationTables(seen.Router, cfg.TablesWrittenByStores(p.Name), generations)
	seen.SetTablesNeededByStores(needs)

	found := database.Check(ctx, cfg, p, seen, opts)
	if len(needs.Reads) == 0 || !slices.ContainsFunc(found, isError) {
		return found
	}

	// The errors that disappear without the queries' tables concern only those tables.
	needs.Reads = nil
	seen.SetTablesNeededByStores(needs)
	without := database.Check(ctx, cfg, p, seen.Router, opts)

	for i := range found {
		f := &found[i]
		if isError(*f) && !slices.ContainsFunc(without, func(other kafkasync.Finding) bool { return isError(other) && other.ID == f.ID }) {
			f.Severity = kafkasync.SeverityWarning
			f.Why = "only a store's query reads this table; until the problem is fixed, " +
				"the store picks up the table's changes only by periodic reconciliation"
		}
	}
	return found
}

// analyzeStoreQueries returns one entry for each store of a pipeline, with the store's root table
// and the tables that its query reads. It ignores errors in analyzing a query, which the store
// checks report.
func analyzeStoreQueries(ctx context.Context, cfg *config.Config, p config.Pipeline) (generations []dependency.Generation) {
	for _, s := range cfg.Stores {
		if s.Pipeline == p.Name {
			trace, _, _ := findQueryDependencies(ctx, cfg, p, s.SourceQuery())
			generations = append(generations, dependency.Generation{Table: s.Table, Trace: trace, Tenants: s.Tenants})
		}
	}
	return generations
}

// findQueryDependencies finds the tables and columns that a query reads. It also returns a router
// with the pipeline's table rules, plus the implicit rule that captures the stores' tables. If the
// database user lacks privileges (source.DeniedError), it still returns what the catalog shows, if
// anything.
func findQueryDependencies(
	ctx context.Context, cfg *config.Config, p config.Pipeline, q source.Query,
) (*source.Trace, *route.Router, error) {
	rules, err := route.NewWithCatchAllRule(cfg.Name, p.Name, p.Rules, p.Encoding)
	if err != nil {
		return nil, nil, err
	}

	db, err := database.NewLoader(cfg, p, rules, func() source.Position { return "" }, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, nil, err
	}
	defer db.Close(ctx)

	trace, err := db.AnalyzeDependencies(ctx, q)
	if denied, ok := errors.AsType[*source.DeniedError](err); ok {
		trace = denied.Trace
	}
	return trace, rules, err
}
