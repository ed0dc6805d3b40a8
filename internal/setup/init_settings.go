package setup

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/store/targets"
	"github.com/kafkasync/kafkasync/internal/store/worker"
	"github.com/kafkasync/kafkasync/source"
)

// writeSettings writes a settings file for the draft's store beside the config file, and names it in the draft. It leaves an existing
// file alone and unnamed. A query without columns gets no file: check has reported why.
func (d *draft) writeSettings(ctx context.Context, cfg *config.Config, configFile string) error {
	if d.store == nil {
		return nil
	}
	kind, _ := targets.Find(d.store.Target)
	path := filepath.Join(filepath.Dir(configFile), d.store.Name+".json")
	if _, err := os.Lstat(path); err == nil || kind.Settings == nil {
		return nil
	}
	columns := columnsOf(ctx, cfg)
	if len(columns) == 0 {
		return nil
	}
	const readable = 0o644 // it holds no secret
	err := create(path, kind.Settings(columns), readable)
	if err == nil {
		d.store.Settings = path
		d.Store, err = d.store.text()
	}
	return err
}

// columnsOf returns the columns of the only store of a config; none if the database does not take its query.
func columnsOf(ctx context.Context, cfg *config.Config) []source.ResultColumn {
	stores, _ := worker.Open(cfg, slog.New(slog.DiscardHandler))
	defer stores.Close(ctx)
	if len(stores.All) == 0 {
		return nil
	}
	columns, _ := stores.All[0].Columns(ctx)
	return columns
}
