package database

import (
	"context"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/source"
)

// Describe returns the definitions of those of the tables that exist in a pipeline's database.
func Describe(
	ctx context.Context, cfg *config.Config, p config.Pipeline, sel source.Selector, tables []string,
) (map[string]source.Description, error) {
	db, err := openQuietly(cfg, p, sel)
	if err != nil {
		return nil, err
	}
	return db.Describe(ctx, tables)
}
