package worker

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Preview runs the query of a configured store for one ID. It connects only to the database.
func Preview(ctx context.Context, cfg *config.Config, name, id string) (record.Explanation, error) {
	if cfg.StoresProblem != nil {
		return record.Explanation{}, cfg.StoresProblem
	}

	set := newStoreSet()
	defer set.Close(ctx)

	for _, entry := range cfg.Stores {
		if entry.Name != name {
			continue
		}

		one, err := set.buildStore(cfg, entry, realExternalSystems(), slog.New(slog.DiscardHandler))
		if err != nil {
			return record.Explanation{}, fmt.Errorf("setting up store %s: %w", name, err)
		}
		set.All = append(set.All, *one)

		settings := store.Config{
			Definition: one.Definition,
			Documents:  one.documentLoaderFor,
			Columns:    one.Loader.ResultColumns,
			Encoding:   one.DocumentEncoding(),
		}
		return store.New(settings).Preview(ctx, id)
	}

	return record.Explanation{}, &kafkasync.Fault{
		What: "the config file has no store " + name,
		Fix:  "use a name from the file's stores section",
	}
}
