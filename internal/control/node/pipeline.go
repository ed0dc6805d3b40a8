package node

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/database"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// backfillsFunc runs a pipeline's backfills beside its stream.
type backfillsFunc = func(context.Context, *pipeline.BackfillPublisher) error

// withPublisherTracking wraps runBackfills so that other goroutines can find its publisher.
// current points to that publisher while runBackfills is running, and is nil otherwise.
func withPublisherTracking(current *atomic.Pointer[pipeline.BackfillPublisher], runBackfills backfillsFunc) backfillsFunc {
	return func(ctx context.Context, out *pipeline.BackfillPublisher) error {
		current.Store(out)
		defer current.Store(nil)
		return runBackfills(ctx, out)
	}
}

func (n *Node) newPipeline(p config.Pipeline) (supervisor.Pipeline, error) {
	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		return supervisor.Pipeline{}, err
	}

	log := n.log.With("pipeline", p.Name)
	heals := !p.ByHand && backfill.AutoStartMode(p.Backfill.Mode) != backfill.Off
	source, err := n.deps.NewSource(n.cfg, p, router, heals, log)
	if err != nil {
		return supervisor.Pipeline{}, err
	}

	stored := &raftstore.Repository{Pipeline: p.Name, Mode: backfill.AutoStartMode(p.Backfill.Mode), Rate: p.Backfill.Rate, Raft: n.raft}
	stored.Pacing = n.newPacing(p, router)

	buckets := &leasedBuckets{raft: n.raft, pipeline: p.Name}
	names := n.newNames(p.Name, router, source, buckets, log)

	// A backfill's progress, like a checkpoint, must not outrun the record of what it has withheld.
	var pipe *pipeline.Pipeline
	saveOffsets := func(ctx context.Context) error { return errors.Join(pipe.SaveAckedOffsets(ctx), names.Save(ctx)) }

	wake := make(chan struct{}, 1)
	tracker := n.newDependencyTracker(p, router, source, deferredRowsAfterOffsets{buckets, saveOffsets}, log)
	beside, err := n.newBackfillRunner(p, router, source, backfillsAfterOffsets{stored, saveOffsets}, buckets, tracker, names, wake, log)
	if err != nil {
		return supervisor.Pipeline{}, err
	}

	producers := kafka.Options{Logger: log, Appended: n.clock.ObserveBrokerTime, Health: &kafka.Health{}}
	producers.WithTombstones = func() []kafka.Topic { return topicsWithTombstones(router, source.Tables()) }
	producers.FindSmall = newSmallTopicFinder(router, source)
	neighbors := topicNeighbors{node: n, pipeline: p.Name, router: router}
	outlet := &atomic.Pointer[pipeline.BackfillPublisher]{}

	for _, one := range append(router.DelayRules(), route.DelayRuleForStoreTables(n.cfg.Name)) {
		n.delayRules = append(n.delayRules, raftstate.DelayRule(one))
	}

	var owner pipeline.Owner
	topics := n.newTopics(p.Name, router, log)
	if topics != nil {
		owner = topics
	}

	pipe, err = pipeline.New(pipeline.Config{
		Owner:           owner,
		Name:            p.Name,
		Source:          source,
		Router:          router,
		Logger:          n.log,
		RunBackfills:    withPublisherTracking(outlet, withPeriodicTableSchemaReload(beside, router, source, log)),
		QueueTouchQuery: newQueueTouchFunc(stored, router, wake),
		QueuePartitions: newQueuePartitionsFunc(stored, stored.Mode, wake),
		Dependents:      tracker,
		SkipsOddRows:    heals,
		IsTopicMixed:    neighbors.isTopicMixed,
		Drops:           n.newDrops(neighbors, source, backfillsAfterOffsets{stored, saveOffsets}, log),
		Names:           names,
		Tracking:        tracking{raft: n.raft, pipeline: p.Name, router: router, db: source},
		DelayedTopics:   &n.delayGate,

		KeepsLastPayload: keepsLastPayload(p.Rules, router),
		NewCaughtUpCheck: source.NewCaughtUpCheck,
		NewVisibility:    newVisibility(source),
		Topics: func(ctx context.Context) ([]string, error) {
			if err := loadTableSchemasForTouch(ctx, router, source); err != nil {
				return nil, err
			}
			return topicNamesOf(router, source.Tables())
		},
		Carried:          func(tables []string) map[string][]string { return tablesByTopic(router, tables) },
		OnlyForStores:    router.IsPublishedOnlyForStores,
		Children:         router.TablesWithoutRule,
		OpenSink:         func(ctx context.Context) (sink.Sink, error) { return n.deps.OpenSink(ctx, producers, pipe.Status()) },
		IsBrokerEmbedded: n.cfg.Embedded,
		CheckTopicsEvery: n.deps.Timing.CheckTopicsEvery,
	})
	if err != nil {
		return supervisor.Pipeline{}, err
	}
	showBlockersInStatus(source, pipe.Status())

	runner := &pipelineRunner{node: n, cfg: p, pipeline: pipe, router: router, source: source, log: log, buckets: buckets}
	runner.throttle = throttle{log: log, set: func(why api.Throttle) { n.stores.Registry().SetThrottled(p.Name, why) }}
	if n.cfg.Ephemeral && database.HasSlots(p) {
		runner.slot = &ephemeralSlot{source: source, log: log}
		n.slots = append(n.slots, runner.slot)
	}

	supervised := supervisor.Config{
		Name:     p.Name,
		Raft:     n.raft,
		Run:      runner.run,
		Source:   source,
		Status:   pipe.Status(),
		Logger:   n.log,
		Siblings: func() supervisor.Pipelines { return n.pipelines },
	}
	if heals {
		supervised.Recovery = &supervisor.Recovery{After: n.deps.Timing.RecoverAfter, ReachKafka: n.deps.ReachKafka}
	}

	return supervisor.Pipeline{
		Name:           p.Name,
		Status:         pipe.Status(),
		Source:         source,
		Slotless:       !database.HasSlots(p),
		Backfills:      stored,
		Topics:         topics,
		Names:          names,
		RefusedTopics:  pipe.RefusedTopics,
		Outlet:         outlet,
		SlowedBy:       n.slowedBy(producers.Health),
		Router:         router,
		Captures:       router.Captures,
		Unmentioned:    n.newTableFilter(p.Name, router),
		RefusedSchemas: runner.schemas.rejectedSchemas,
		Supervisor:     supervisor.New(supervised),
		Dependencies:   tracker,
		Hurry: func() {
			tracker.SaveQueuedPassesNow()
			pipe.RequestCheckpoint()
		},
	}, nil
}

// keepsLastPayload returns nil if no rule has tombstones, which spares each change the question.
func keepsLastPayload(rules []route.Rule, router *route.Router) func(table string) bool {
	if !slices.ContainsFunc(rules, func(r route.Rule) bool { return r.Tombstones }) {
		return nil
	}
	return router.KeepsLastPayload
}

func newVisibility(db source.Tracer) func(func() source.Position) pipeline.Visibility {
	return func(checkpoint func() source.Position) pipeline.Visibility {
		return db.NewAffectedDocumentFinder(checkpoint)
	}
}

// showBlockersInStatus lets a source say which session of the database it is waiting for.
func showBlockersInStatus(db database.Source, status *pipeline.Status) {
	if db, ok := db.(source.BlockNotifier); ok {
		db.NotifyBlocked(status.SetStallError)
	}
}

// topicNamesOf returns the names of the topics of the captured tables.
func topicNamesOf(router *route.Router, tables []string) ([]string, error) {
	topics, err := router.Topics(tables)
	return slicesx.Map(topics, func(t route.Topic) string { return t.Name }), err
}

// tablesByTopic groups the tables by the topic that they are published to.
func tablesByTopic(router *route.Router, tables []string) map[string][]string {
	carried := map[string][]string{}
	topics, _ := router.Topics(tables) // topicNamesOf reports the error
	for _, t := range topics {
		carried[t.Name] = t.Tables
	}
	return carried
}
