package node

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
)

// schemaRegistryCache holds a pipeline's schema registry client, which is created when the pipeline
// first runs. The client's cached schema IDs survive pipeline restarts, so a registry outage blocks
// only new schemas.
type schemaRegistryCache struct {
	registry atomic.Pointer[schema.Registry]
}

// withRegistryEncoders wraps run, which runs a pipeline, so that the pipeline encodes its messages
// with schemas from the schema registry. It returns run unchanged if no table rule needs a
// registry.
func (s *schemaRegistryCache) withRegistryEncoders(
	cfg schema.Config, p config.Pipeline, router *route.Router, log *slog.Logger, run runFunc,
) runFunc {
	if !database.NeedsSchemaRegistry(p) {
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

		router.SetSchemaEncoderFactory(func(p route.PayloadLayout) (route.Encoder, error) { return registry.Encoder(ctx, &p) })
		return run(ctx, lease)
	}
}

// rejectedSchemas returns the schema changes that the registry has rejected, but that do not block
// the pipeline yet.
func (s *schemaRegistryCache) rejectedSchemas() []kafkasync.Fault {
	if s.registry.Load() == nil {
		return nil
	}
	return s.registry.Load().RejectedSchemas()
}
