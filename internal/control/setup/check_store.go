package setup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// checkStores checks the configured stores: their settings, their queries, sample documents, and
// their targets.
func checkStores(ctx context.Context, cfg *config.Config, running *api.Status) []Finding {
	var found []kafkasync.Finding
	var problems config.Problems
	errors.As(cfg.StoresProblem, &problems)
	for _, p := range problems {
		found = append(found, finding.Error(finding.StoreConfig,
			fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.What),
			"no store runs until this is fixed",
			p.Fix))
	}

	if len(cfg.Stores) > 0 && cfg.HTTP.Token == "" {
		found = append(found, kafkasync.FindingOf(finding.StoreConfig, worker.MissingHTTPTokenFault()))
	}
	if many := api.TooManyStoresWarning(len(cfg.Stores)); many != nil {
		found = append(found, finding.WarningOf(finding.StoreConfig, many))
	}

	opened, err := worker.Open(cfg, slog.New(slog.DiscardHandler))
	for _, err := range splitErrors(err) {
		found = append(found, kafkasync.FindingOf(finding.StoreConfig, err))
	}
	defer opened.Close(ctx)

	for i := range opened.All {
		one := &opened.All[i]
		for _, f := range append(checkStore(ctx, cfg, one), warnIfTargetHasOtherOwner(ctx, cfg, one, running)...) {
			if query.BlocksNewQuery(f) && isNewStore(cfg, one.Name, running) { // it would not start
				f.Severity = kafkasync.SeverityError
			}

			f.What = "store " + one.Name + ": " + f.What
			found = append(found, f)
		}
	}
	return inPipeline("", found)
}

// isNewStore reports whether a store is known to have loaded nothing yet.
func isNewStore(cfg *config.Config, name string, running *api.Status) bool {
	hasStarted := slices.ContainsFunc(running.Stores, func(s api.Store) bool {
		return s.Name == name && (s.Generation != "" || s.Loading != nil)
	})
	return hasNeverRun(cfg, running) || running.Cluster.Leader != "" && !hasStarted
}

// storeLagFindings reports, for each table that a running store reads, how long a change
// takes to reach the store.
func storeLagFindings(running *api.Status) (found []Finding) {
	for i := range running.Stores {
		s := &running.Stores[i]
		var tables []string
		for _, t := range s.Tables {
			if t.DelaySeconds != nil {
				tables = append(tables, t.NameWithMaxLag())
			}
		}

		if len(tables) > 0 {
			found = append(found, Finding{Finding: finding.OK(finding.Dependencies,
				"store "+s.Name+": measured lag from a table change to the store: "+
					strings.Join(tables, ", "))})
		}
	}
	return found
}

// checkStore checks a store's query and its target. It tests the target even if the query is
// invalid or absent.
func checkStore(ctx context.Context, cfg *config.Config, one *worker.Store) (found []kafkasync.Finding) {
	var trial target.Document
	if !one.Definition.Queue {
		found, trial = checkQuery(ctx, one, pipelineOf(cfg, one).MySQL.Flavour)
	}

	found = append(found, checkEmbeddings(ctx, cfg, one, &trial)...)
	found = append(found, checkTargetHazards(ctx, one)...)
	found = append(found, announceResets(ctx, one)...)
	found = append(found, one.DiagnoseTargetOverlap(ctx)...)

	switch err := one.Target.Writer.TryWrite(ctx, trial); {
	case errors.Is(err, target.ErrQueryColumns) && slices.ContainsFunc(found, isError):
		return found // checkQuery has reported the cause
	case err != nil:
		return append(found, kafkasync.FindingOf(finding.StoreTarget, err))
	case trial.Body == nil:
		return append(found, finding.OK(finding.StoreTarget, "the "+one.Store.Target.Kind+" target responds"))
	}
	return append(found, finding.OK(finding.StoreTarget,
		"the "+one.Store.Target.Kind+" target responds, and accepts the sample document "+trial.ID))
}

// pipelineOf returns the pipeline of a configured store.
func pipelineOf(cfg *config.Config, one *worker.Store) config.Pipeline {
	return cfg.Pipelines[slices.IndexFunc(cfg.Pipelines, func(p config.Pipeline) bool { return p.Name == one.Pipeline })]
}

// checkTargetHazards warns if the target of a running store can harm the application.
func checkTargetHazards(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	checker, ok := one.Target.Writer.(target.FitChecker)
	if !ok {
		return nil
	}

	fit, _ := checker.CheckFit(ctx) // TryWrite reports the error and the mismatch
	if fit.Hazard == nil {
		return nil
	}
	return []kafkasync.Finding{finding.WarningOf(finding.StoreTarget, fit.Hazard)}
}

// announceResets warns if the query no longer returns columns that the store writes.
func announceResets(ctx context.Context, one *worker.Store) []kafkasync.Finding {
	resetter, ok := one.Target.Writer.(target.ColumnResetter)
	if !ok {
		return nil
	}

	columns, _ := resetter.ColumnsToReset(ctx) // TryWrite reports the error
	if len(columns) == 0 {
		return nil
	}
	return []kafkasync.Finding{finding.Warning(finding.StoreTarget,
		"the reindex resets these columns of the target table, which the query no longer returns: "+strings.Join(columns, ", "),
		"every row gets their defaults, or NULL",
		"to keep the values, rename the columns in the target table before the reindex ends")}
}
