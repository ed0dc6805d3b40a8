// Package database chooses the source adapter for a pipeline of the config file. The data path and
// the stores see only the interfaces of package source.
package database

import (
	"log/slog"
	"path/filepath"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// Source combines the source interfaces that a node and its pipeline need.
type Source interface {
	source.Tracer
	source.Source
	source.Readable
	source.Describer
	source.NameChecker
	source.ViewFinder
	source.Sizer
	source.Server
	// NewLoader returns a loader of store documents. checkpoint returns the pipeline's position,
	// which determines the database server that the loader reads from.
	NewLoader(checkpoint func() source.Position) source.Loader
	// Tables returns the tables whose changes are read, as of the last Open. It returns nil before
	// the first Open.
	Tables() []string
}

// openOptions holds the inputs of a source that do not come from its config.
type openOptions struct {
	Application string // the name under which the server lists our connections
	Node        string
	Selector    source.Selector
	Logger      *slog.Logger
	Slots       []string // of all configured pipelines
	Skips       bool     // skip unreadable changes and backfill their table, instead of stopping
}

// open returns the source of a pipeline, without connecting.
func open(cfg *config.Config, p config.Pipeline, o openOptions) (Source, error) {
	dir := filepath.Join(cfg.DataDir, cfg.NodeID)
	if p.MySQL.Flavour == "" {
		return postgres.New(p.Postgres, postgres.Options{
			Pipeline:    p.Name,
			Application: o.Application,
			Node:        o.Node,
			Selector:    o.Selector,
			Logger:      o.Logger,
			TempDir:     dir,
			Slots:       o.Slots,
			Skips:       o.Skips,
		})
	}

	// Each node has its own server ID, because two nodes read the binlog at the same time during a
	// failover.
	p.MySQL.ServerID += uint32(cfg.NodeNumber())
	return mysql.New(p.MySQL, mysql.Options{
		Pipeline:    p.Name,
		Application: o.Application,
		Selector:    o.Selector,
		Logger:      o.Logger,
		TempDir:     dir,
		Skips:       o.Skips,
	})
}

// openQuietly is open for a command that only asks the database, and logs nothing.
func openQuietly(cfg *config.Config, p config.Pipeline, sel source.Selector) (Source, error) {
	return open(cfg, p, openOptions{Application: applicationName(cfg, p.Name), Selector: sel, Logger: slog.New(slog.DiscardHandler)})
}

// New returns the source of a pipeline for this node, without connecting. If skipUndecodable is
// set, the source skips changes that it cannot decode and records them as missed; otherwise the
// pipeline stops at such a change.
func New(cfg *config.Config, p config.Pipeline, sel source.Selector, skipUndecodable bool, log *slog.Logger) (Source, error) {
	return open(cfg, p, openOptions{
		Application: applicationName(cfg, p.Name),
		Node:        cfg.NodeID,
		Selector:    sel,
		Logger:      log,
		Slots:       configuredSlotNames(cfg),
		Skips:       skipUndecodable,
	})
}

// HasSlots reports whether the database of a pipeline has replication slots.
func HasSlots(p config.Pipeline) bool { return p.MySQL.Flavour == "" }

// Loader loads the documents of a pipeline's stores, and derives the dependencies of their queries.
type Loader struct {
	source.Loader
	source.Tracer

	tenants *directories
}

// NewLoader returns the document loader for a pipeline's stores, without connecting.
func NewLoader(
	cfg *config.Config, p config.Pipeline, sel source.Selector, checkpoint func() source.Position, log *slog.Logger,
) (Loader, error) {
	db, err := open(cfg, p, openOptions{Application: applicationName(cfg, p.Name) + " stores", Node: "stores", Selector: sel, Logger: log})
	if err != nil {
		return Loader{}, err
	}

	loader := db.NewLoader(checkpoint)
	if p.StoreConnections > 0 {
		loader.SetMaxConns(p.StoreConnections)
	}
	return LoaderOf(p, loader, db), nil
}

// LoaderOf joins the parts of a pipeline's Loader.
func LoaderOf(p config.Pipeline, loader source.Loader, tracer source.Tracer) Loader {
	return Loader{Loader: loader, Tracer: tracer, tenants: newDirectories(p)}
}

// configuredSlotNames returns the slot names of all configured pipelines.
func configuredSlotNames(cfg *config.Config) (slots []string) {
	for _, p := range cfg.Pipelines {
		if p.Postgres.Slot != "" {
			slots = append(slots, p.Postgres.Slot)
		}
	}
	return slots
}

// applicationName returns the name under which a server lists the connections of a pipeline.
func applicationName(cfg *config.Config, pipeline string) string {
	return "kafkasync " + cfg.Name + "/" + pipeline
}

// DropSlotAndPublicationSQL returns the statements that drop a pipeline's replication slot and
// publication. It returns none if lastPosition is not a Postgres position.
func DropSlotAndPublicationSQL(pipeline string, lastPosition source.Position) []string {
	return postgres.CleanupStatements(pipeline, lastPosition)
}

// PipelineNames returns the names of the configured pipelines.
func PipelineNames(cfg *config.Config) []string {
	return slicesx.Map(cfg.Pipelines, func(p config.Pipeline) string { return p.Name })
}
