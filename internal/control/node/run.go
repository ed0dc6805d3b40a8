package node

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

// pipelineRunner starts each run of one pipeline on this node. The runs never overlap.
type pipelineRunner struct {
	node     *Node
	cfg      config.Pipeline
	pipeline *pipeline.Pipeline
	router   *route.Router
	source   database.Source
	log      *slog.Logger

	buckets  *leasedBuckets
	schemas  schemaRegistryCache
	throttle throttle
	slot     *ephemeralSlot // nil unless the node is ephemeral, and the database has slots

	hasRun bool // in this process
}

// run prepares the pipeline, and runs it under a lease.
func (r *pipelineRunner) run(ctx context.Context, lease pipeline.Lease) error {
	// The cluster keeps a delayer running for as long as any node has registered its topics.
	if err := r.node.raft.RegisterDelayRules(ctx, r.node.delayRules); err != nil {
		return fmt.Errorf("registering the topics that use delay messages: %w", err)
	}
	r.buckets.epoch.Store(lease.LeaseEpoch())

	if !r.hasRun {
		if err := r.clearLeftovers(ctx, lease); err != nil {
			return err
		}
		r.hasRun = true
	}

	if r.cfg.Throttle.IsSet() {
		stop := r.watchThrottle(ctx)
		defer stop()
	}

	if database.NeedsSchemaRegistry(r.cfg) {
		if err := r.schemas.encodeWithRegistry(ctx, r.node.cfg.Registry, r.router, r.log); err != nil {
			return err
		}
	}

	// Tables may have been renamed or dropped since the last run.
	r.router.ResetTopicReservations(func() []string { return cluster.TableNames(lease.CapturedTables()) })

	return r.node.name.Guard(ctx, func(ctx context.Context) error { return r.pipeline.Run(ctx, lease) })
}

// clearLeftovers removes what the previous process has left behind.
func (r *pipelineRunner) clearLeftovers(ctx context.Context, lease pipeline.Lease) error {
	if r.slot != nil {
		if err := r.slot.dropStale(ctx); err != nil {
			return err
		}
	}

	if r.node.cfg.Embedded {
		return clearStaleOffsets(ctx, lease)
	}
	return nil
}
