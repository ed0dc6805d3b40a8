package database

import (
	"context"
	"log/slog"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/source"
)

// Describe returns the definitions of those of the tables that exist in a pipeline's database.
func Describe(
	ctx context.Context, cfg *config.Config, p config.Pipeline, sel source.Selector, tables []string,
) (map[string]source.Description, error) {
	db, err := open(cfg, p, openOptions{Application: applicationName(cfg, p.Name), Selector: sel, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	return db.Describe(ctx, tables)
}
