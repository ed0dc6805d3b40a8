package main

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/store"
)

// checkStores examines the stores of the file: their settings, their queries and their targets.
func checkStores(ctx context.Context, cfg *config.Config) []finding {
	var all []finding
	report := func(id string, one string, err error, fine string) {
		if err != nil {
			all = append(all, finding{Finding: kafkasync.FindingOf(id, fmt.Errorf("store %s: %w", one, err))})
			return
		}
		all = append(all, finding{Finding: kafkasync.Finding{ID: id, Severity: kafkasync.SeverityOK, What: "store " + one + ": " + fine}})
	}
	if cfg.StoresProblem != nil {
		return []finding{{Finding: kafkasync.Finding{ID: "S01", Severity: kafkasync.SeverityError, What: cfg.StoresProblem.Error(), Why: "no store is filled until this is fixed"}}}
	}
	if len(cfg.Stores) > 0 && cfg.HTTP.Token == "" {
		report("S01", cfg.Stores[0].Name, errNoToken(), "")
	}
	made, err := openStores(cfg, slog.New(slog.DiscardHandler))
	for _, err := range separate(err) {
		all = append(all, finding{Finding: kafkasync.FindingOf("S01", err)})
	}
	defer made.close(ctx)
	for i := range made.all {
		one := &made.all[i]
		err := one.documents.Load(ctx, nil, nil)
		report("S02", one.Name, err, "the database takes its query")
		report("S03", one.Name, one.target.Writer.Try(ctx, store.Document{}), "its target answers")
	}
	return all
}
