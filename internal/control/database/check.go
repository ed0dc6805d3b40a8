package database

import (
	"context"
	"log/slog"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql"
	"github.com/kafkasync/kafkasync/source/postgres"
)

// CheckOptions holds the inputs of Check that do not come from the pipeline's config.
type CheckOptions struct {
	// Checkpoint asks a running node for the pipeline's position, which is "" before the first
	// checkpoint. It is nil if no node is running.
	Checkpoint func(context.Context) (source.Position, error)
	// ClaimedSlot is the slot that a running node shows for the pipeline; nil if it is unknown.
	ClaimedSlot *string
}

// Check runs the preflight checks of `kafkasync check` on a pipeline's database.
func Check(ctx context.Context, cfg *config.Config, p config.Pipeline, sel Rules, o CheckOptions) (found []kafkasync.Finding) {
	backfills := backfill.AutoStartMode(p.Backfill.Mode) != backfill.Off
	if p.MySQL.Flavour == "" {
		found = postgres.Check(ctx, p.Postgres, sel, postgres.CheckOptions{
			Pipeline:    p.Name,
			Checkpoint:  o.Checkpoint,
			ClaimedSlot: o.ClaimedSlot,
			Pipelines:   PipelineNames(cfg),
			Slots:       configuredSlotNames(cfg),
			Backfill:    backfills,
		})
	} else {
		found = mysql.Check(ctx, p.MySQL, sel, mysql.CheckOptions{
			Pipeline:    p.Name,
			Application: applicationName(cfg, p.Name),
			Nodes:       max(1, len(cfg.Cluster.Nodes)),
			Checkpoint:  o.Checkpoint,
			Backfill:    backfills,
		})
	}

	return slices.Concat(found, checkTouchRules(ctx, cfg, p, sel), checkReplica(ctx, cfg, p), checkThrottle(ctx, cfg, p))
}

// Rules are the table rules that Check tests. *route.Router implements them.
type Rules interface {
	source.Selector
	HasTouchRules() bool
	TouchSourceAndTargetTables(tables []string) []string
	CheckTouchRules(described map[string]source.Description) []kafkasync.Finding
}

// checkTouchRules checks the touch rules against the table definitions.
func checkTouchRules(ctx context.Context, cfg *config.Config, p config.Pipeline, sel Rules) []kafkasync.Finding {
	if !sel.HasTouchRules() {
		return nil
	}

	described, err := Describe(ctx, cfg, p, sel, sel.TouchSourceAndTargetTables(nil))
	if err != nil {
		return nil // reported by the database's own checks
	}
	return sel.CheckTouchRules(described)
}

// NeedsSchemaRegistry reports whether a rule of the pipeline needs the schema registry.
func NeedsSchemaRegistry(p config.Pipeline) bool {
	return slices.ContainsFunc(p.Rules, func(r route.Rule) bool { return r.Format.Name != "" })
}

// CheckSchemas checks the schema registry, and the schema of each of the given tables that is
// published in a format that uses the registry, such as Avro.
func CheckSchemas(ctx context.Context, cfg *config.Config, p config.Pipeline, router *route.Router, tables []string) []kafkasync.Finding {
	if !NeedsSchemaRegistry(p) {
		return nil
	}

	registry, err := schema.New(cfg.Registry, slog.New(slog.DiscardHandler))
	if err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf(finding.Registry, err)}
	}

	tables = slicesx.SortedSet(tables)
	tables = slices.DeleteFunc(tables, func(table string) bool { return !router.UsesSchemaRegistry(table) })

	// Errors from opening the database or describing its tables are ignored here, because Check
	// reports them.
	db, err := openQuietly(cfg, p, router)
	if err != nil || len(tables) == 0 {
		return registry.Check(ctx, nil)
	}

	described, _ := db.Describe(ctx, tables)
	var payloads []route.PayloadLayout
	for _, table := range tables {
		if payload, err := router.PayloadLayoutOf(table, described[table]); err == nil {
			payloads = append(payloads, payload)
		}
	}
	return registry.Check(ctx, payloads)
}
