package node

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
)

// schemaRegistryCache holds a pipeline's schema registry client, which is created when the pipeline
// first runs. The client's cached schema IDs survive pipeline restarts, so a registry outage blocks
// only new schemas.
type schemaRegistryCache struct {
	registry atomic.Pointer[schema.Registry]
}

// encodeWithRegistry makes a router encode messages with the registry's schemas, until ctx ends.
func (s *schemaRegistryCache) encodeWithRegistry(ctx context.Context, cfg schema.Config, router *route.Router, log *slog.Logger) error {
	registry := s.registry.Load()
	if registry == nil {
		var err error
		if registry, err = schema.New(cfg, log); err != nil {
			return err
		}
		s.registry.Store(registry)
	}

	router.SetSchemaEncoderFactory(func(p route.PayloadLayout) (route.Encoder, error) { return registry.Encoder(ctx, &p) })
	return nil
}

// rejectedSchemas returns the schema changes that the registry has rejected, but that do not block
// the pipeline yet.
func (s *schemaRegistryCache) rejectedSchemas() []kafkasync.Fault {
	if s.registry.Load() == nil {
		return nil
	}
	return s.registry.Load().RejectedSchemas()
}
