package node

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/database"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/schema"
)

// schemas holds the registry of a pipeline from its first run on. The ids of schemas outlive a run, so that a registry that is away holds up only
// the schemas that are new.
type schemas struct {
	registry atomic.Pointer[schema.Registry]
}

// around returns a run whose router gets its encoders from the registry.
func (s *schemas) around(cfg schema.Config, p config.Pipeline, router *route.Router, log *slog.Logger, run func(context.Context, pipeline.Lease) error,
) func(context.Context, pipeline.Lease) error {
	if !database.HasFormats(p) {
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
	if s.registry.Load() == nil {
		return nil
	}
	return s.registry.Load().Refusals()
}
