package node

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/schema"
)

func hasFormats(p config.Pipeline) bool {
	return slices.ContainsFunc(p.Rules, func(r route.Rule) bool { return r.Format.Name != "" })
}

// schemas holds the registry of a pipeline from its first run on. The ids of schemas outlive a run, so that a registry that is away holds up only
// the schemas that are new.
type schemas struct {
	registry atomic.Pointer[schema.Registry]
}

// around returns a run whose router gets its encoders from the registry.
func (s *schemas) around(cfg schema.Config, p config.Pipeline, router *route.Router, log *slog.Logger, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	if !hasFormats(p) {
		return run
	}
	return func(ctx context.Context, lease pipeline.Lease) error {
		registry := s.registry.Load()
		if registry == nil {
			var err error
			if registry, err = schema.New(cfg, log); err != nil {
				return err
			}
			s.registry.Store(registry)
		}
		router.UseSchemas(func(p route.Payload) (route.Encoder, error) { return registry.Encoder(ctx, &p) })
		return run(ctx, lease)
	}
}

// refusals returns the migrations that the registry has refused, and that hold up nothing yet.
func (s *schemas) refusals() []kafkasync.Fault {
	if s == nil || s.registry.Load() == nil {
		return nil
	}
	return s.registry.Load().Refusals()
}

// CheckSchemas checks the registry, and the schemas of those tables of a pipeline whose rules have a format.
func CheckSchemas(ctx context.Context, cfg *config.Config, p config.Pipeline, router *route.Router, tables []string) []kafkasync.Finding {
	if !hasFormats(p) {
		return nil
	}
	quiet := slog.New(slog.DiscardHandler)
	registry, err := schema.New(cfg.Registry, quiet)
	if err != nil {
		return []kafkasync.Finding{kafkasync.FindingOf("F01", err)}
	}
	tables = slices.Compact(slices.Sorted(slices.Values(tables)))
	tables = slices.DeleteFunc(tables, func(table string) bool { return !router.Formatted(table) })
	// The checks of the database report all errors from here on.
	db, err := engineOf(cfg, p).open(openOptions{Pipeline: p.Name, Application: applicationOf(cfg, p.Name), Selector: router, Logger: quiet})
	if err != nil || len(tables) == 0 {
		return registry.Check(ctx, nil)
	}
	described, _ := db.Describe(ctx, tables)
	var payloads []route.Payload
	for _, table := range tables {
		if payload, err := router.PayloadOf(table, described[table]); err == nil {
			payloads = append(payloads, payload)
		}
	}
	return registry.Check(ctx, payloads)
}
