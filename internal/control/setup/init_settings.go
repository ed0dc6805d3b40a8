package setup

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/source"
)

// writeMappingForNewStore writes the index mapping file for the store that init is creating, and
// puts the file's path into that store's entry in the new config.
func (d *configDraft) writeMappingForNewStore(ctx context.Context, cfg *config.Config, configFile string) (err error) {
	if d.store == nil {
		return nil
	}

	if d.store.Settings, err = writeIndexMappingFile(ctx, cfg, &cfg.Stores[0], configFile); err != nil {
		return err
	}
	d.unmapped = pathForNewIndexMapping(&cfg.Stores[0], configFile) != ""
	d.Store, err = d.store.renderYAML()
	return err
}

// pathForNewIndexMapping returns the path for a store's new index mapping file. It returns "" if
// the target needs no mapping, the store already has one, or the file already exists.
func pathForNewIndexMapping(s *config.Store, configFile string) string {
	kind := targets.Named(s.Target.Kind)
	path := filepath.Join(filepath.Dir(configFile), s.Name+".json")
	if _, err := os.Lstat(path); err == nil || kind.Settings == nil || s.Target.TextSetting("settings") != "" {
		return ""
	}
	return path
}

// writeIndexMappingFile writes a store's index mapping next to the config file, and returns its
// path. It returns "" if it wrote nothing, for example because the database rejects the query.
func writeIndexMappingFile(ctx context.Context, cfg *config.Config, s *config.Store, configFile string) (string, error) {
	path := pathForNewIndexMapping(s, configFile)
	if path == "" {
		return "", nil
	}

	mapping, err := draftIndexMapping(ctx, *cfg, s)
	if err != nil || mapping == "" {
		return "", err
	}
	const readable = 0o644 // it holds no secret
	return path, writeNewFile(path, mapping, readable)
}

// draftIndexMapping returns the mapping for the columns and vectors of a store; "" if the database
// rejects its query, or an embedding provider fails.
func draftIndexMapping(ctx context.Context, cfg config.Config, s *config.Store) (string, error) {
	cfg.Stores = []config.Store{*s}
	stores, _ := worker.Open(&cfg, slog.New(slog.DiscardHandler))
	defer stores.Close(ctx)
	if len(stores.All) == 0 {
		return "", nil
	}

	one := &stores.All[0]
	vectors, ok := fetchVectorDimensions(ctx, one)
	columns, _ := one.Columns(ctx)
	if !ok || len(columns) == 0 {
		return "", nil
	}

	var quotedIntegers []string
	for _, c := range columns {
		if c.Type == source.TypeBigInt && one.Encoding.BigintAsString {
			quotedIntegers = append(quotedIntegers, c.Name)
		}
	}
	return targets.Named(s.Target.Kind).Settings(ctx, one.Target, quotedIntegers, vectors)
}
