// Package node puts a running node together: the Raft state, one supervised
// pipeline per entry of the file, the delayers and the HTTP API. Only this
// package connects them.
//
// It promises that Run ends in order: the pipelines drain and commit their last
// checkpoint before the Raft state closes. It keeps no state of its own that a
// restart would need.
package node

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/web"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Node is one kafkasync process of the cluster.
type Node struct {
	cfg       *config.Config
	log       *slog.Logger
	raft      *raftstate.Node
	web       *web.Server
	report    *report
	operator  *operator
	handover  *handover
	pipelines []managedPipeline
	delays    *delays
	clock     *delayer.Clock     // the brokers' time, as the acknowledgements to all sinks show it
	namings   []raftstate.Naming // the topics and delays that the rules of the file name
}

// New checks the configuration and connects the parts of the node. It opens nothing.
func New(cfg *config.Config, log *slog.Logger) (*Node, error) {
	n := &Node{cfg: cfg, log: log, clock: delayer.NewClock(time.Now)}
	n.delays = &delays{open: n.openDelayer, log: log, running: map[time.Duration]*runningDelayer{}}
	n.report = &report{
		address: addressOf(cfg), listed: addresses(cfg), delays: n.delays,
		kafka: func(ctx context.Context) error { return kafka.Reach(ctx, cfg.Kafka) },
	}
	n.report.history, n.report.consumers = newHistory(n.report), newConsumers(n.report, cfg.Name, cfg.Kafka, log)
	metrics := web.NewMetrics(n.report.leads, n.report.snapshots, n.report.figures, n.report.measured)
	settings := clusterOf(cfg)
	n.report.peersListed = settings.Peers
	settings.Logger, settings.Observe, settings.Answer = log, metrics.ObserveRaftCommit, n.answer
	var err error
	if n.raft, err = raftstate.New(settings); err != nil {
		return nil, fmt.Errorf("setting up the cluster: %w", err)
	}
	n.delays.registry = n.raft
	for _, p := range cfg.Pipelines {
		managed, err := n.add(p)
		if err != nil {
			return nil, fmt.Errorf("setting up pipeline %s: %w", p.Name, err)
		}
		n.pipelines = append(n.pipelines, managed)
	}
	n.report.peers, n.report.ready, n.report.pipelines = n.raft, n.raft.Ready, n.pipelines
	n.report.stores = newStores(cfg, n.raft, n.report.leads, log)
	n.operator = &operator{peers: n.raft, membership: n.raft, pipelines: n.pipelines, hold: n.raft.Hold, stores: n.report.stores, delays: n.delays, log: log}
	n.handover = &handover{report: n.report, transfer: n.raft.Transfer, log: log}
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics, web.NewStoreMetrics(n.report.storeFigures), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	n.web, err = web.New(web.Config{
		Listen: cfg.HTTP.Listen, Token: cfg.HTTP.Token, ReadToken: cfg.HTTP.ReadToken,
		CertFile: cfg.HTTP.TLS.Cert, KeyFile: cfg.HTTP.TLS.Key,
	}, n.report, n.operator, registry, log)
	if err != nil {
		return nil, fmt.Errorf("setting up HTTP: %w", err)
	}
	return n, nil
}

// add creates a pipeline from its entry in the file.
func (n *Node) add(p config.Pipeline) (managedPipeline, error) {
	router, err := route.New(p.Name, p.Rules, p.Encoding)
	if err != nil {
		return managedPipeline{}, err
	}
	log := n.log.With("pipeline", p.Name)
	kind := engineOf(n.cfg, p)
	heals := !p.ByHand && backfill.Mode(p.Backfill.Mode) != backfill.Off
	source, err := kind.open(openOptions{
		Pipeline: p.Name, Application: applicationOf(n.cfg, p.Name), Node: n.cfg.NodeID, Selector: router, Logger: log, Slots: slotsOf(n.cfg), Skips: heals,
	})
	if err != nil {
		return managedPipeline{}, err
	}
	stored := &backfills{pipeline: p.Name, mode: backfill.Mode(p.Backfill.Mode), rate: p.Backfill.Rate, store: n.raft}
	wake := make(chan struct{}, 1)
	beside, err := besideOf(p, router, source, stored, wake, log)
	if err != nil {
		return managedPipeline{}, err
	}
	var pipe *pipeline.Pipeline
	writers := &otherWriters{cfg: n.cfg, log: log}
	outlet := &atomic.Pointer[pipeline.Outlet]{}
	for _, one := range router.Namings() {
		n.namings = append(n.namings, raftstate.Naming(one))
	}
	pipe, err = pipeline.New(pipeline.Config{
		Name: p.Name, Source: source, Router: router, Logger: n.log, Beside: withOutlet(outlet, withDescriptions(beside, router, source, log)),
		LookUp: lookUp(stored, router, wake),
		Topics: func(ctx context.Context) ([]string, error) {
			if err := describeTouched(ctx, router, source); err != nil {
				return nil, err
			}
			writers.look(ctx, router, source.Tables())
			return topicsOf(router, source.Tables())
		},
		Carried: func(tables []string) map[string][]string { return carriedBy(router, tables) },
		OpenSink: func(ctx context.Context) (sink.Sink, error) {
			return openSink(ctx, n.cfg.Kafka, kafka.Options{Logger: log, Appended: n.clock.Appended}, pipe.Status())
		},
	})
	if err != nil {
		return managedPipeline{}, err
	}
	formats := &schemas{}
	run := formats.around(n.cfg.Registry, p, router, log, withClaims(router, writers.around(pipe.Run)))
	run = withReplacementGaps(p.Name, func() []managedPipeline { return n.pipelines }, n.raft.Status, run)
	run = n.withNamings(run)
	run = withPauses(pausedRun{name: p.Name, source: source, status: pipe.Status(), log: log}, n.raft.PausedSince, run)
	var repair *renewal
	if heals {
		repair = &renewal{source: source, kafka: n.report.kafka, status: pipe.Status(), log: log}
	}
	return managedPipeline{
		name: p.Name, status: pipe.Status(), source: source, slotless: !kind.slots(), captures: router.Captures, mentions: router.Mentions, backfills: stored,
		supervisor: &supervisor{name: p.Name, hold: n.raft.Hold, run: run, renewal: repair, source: source, status: pipe.Status(), log: n.log, orders: newOrders()},
		topics:     router.Topics, router: router, outlet: outlet, schemas: formats,
	}, nil
}

// withNamings returns a run that first stores this node's namings in Raft. The cluster releases a pair of
// topic and delay only if no rule names it, so no pair is released between two messages of the run.
func (n *Node) withNamings(run func(context.Context, pipeline.Lease) error) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		if err := n.raft.Name(ctx, n.namings); err != nil {
			return fmt.Errorf("storing which delays the rules name: %w", err)
		}
		return run(ctx, lease)
	}
}

// withClaims returns a run that begins without the topics that tables claimed in earlier runs.
func withClaims(router *route.Router, run func(context.Context, pipeline.Lease) error) func(context.Context, pipeline.Lease) error {
	return func(ctx context.Context, lease pipeline.Lease) error {
		router.BeginRun(func() []string { return tables(lease.Covered()) })
		return run(ctx, lease)
	}
}

// openDelayer creates the delayer of one delay. Its sink creates no topics: a topic that was deleted has no
// messages left to re-send.
func (n *Node) openDelayer(delay time.Duration) (*delayer.Delayer, error) {
	settings := n.cfg.Kafka
	settings.Topics.Create = false
	settings.Properties = map[string]string{
		// A delay message must go to the partition of its original. That follows from the key and the number
		// of partitions, so the producer has to learn soon of partitions that were added.
		"topic.metadata.refresh.interval.ms": "10000",
	}
	maps.Copy(settings.Properties, n.cfg.Kafka.Properties)
	log := n.log.With("delay", delay.String())
	var made *delayer.Delayer
	made, err := delayer.New(delayer.Config{
		Name: n.cfg.Name, Delay: delay, Brokers: settings.Brokers, Properties: settings.Properties,
		Pairs: n.raft.Pairs, Clock: n.clock, Logger: n.log,
		OpenSink: func(ctx context.Context) (sink.Sink, error) {
			return kafka.Open(ctx, settings, kafka.Options{
				Logger: log, Notify: made.Status().Stalled, Appended: n.clock.Appended, InFlight: kafka.DefaultInFlight / 2,
			})
		},
	})
	return made, err
}

// topicsOf returns the names of the topics of the covered tables.
func topicsOf(router *route.Router, tables []string) ([]string, error) {
	topics, err := router.Topics(tables)
	names := make([]string, len(topics))
	for i, t := range topics {
		names[i] = t.Name
	}
	return names, err
}

// carriedBy returns which of the tables each topic carries.
func carriedBy(router *route.Router, tables []string) map[string][]string {
	carried := map[string][]string{}
	topics, _ := router.Topics(tables) // topicsOf reports the error
	for _, t := range topics {
		carried[t.Name] = t.Tables
	}
	return carried
}

const (
	nameEvery = time.Second
	nameLimit = 5 * time.Second
)

// storeNamings stores this node's namings in Raft, as soon as a leader accepts them. Followers do this too: the
// cluster must not release a delay that only the rules of a follower name.
func (n *Node) storeNamings(ctx context.Context) {
	tick := time.NewTicker(nameEvery)
	defer tick.Stop()
	for {
		asking, cancel := context.WithTimeout(ctx, nameLimit)
		err := n.raft.Name(asking, n.namings)
		cancel()
		if err == nil {
			return
		}
		n.log.DebugContext(ctx, "storing which delays the rules name", "err", err)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// Run runs the node until ctx ends, or until it cannot listen or cannot keep the cluster's state. It returns
// nil when it ended because ctx did.
//
// The pipelines end first and commit their last checkpoints. Then the Raft state closes, which hands
// leadership to another node without waiting for the delayers to leave their consumer groups. HTTP answers
// until everything else has ended.
func (n *Node) Run(ctx context.Context) error {
	listener, err := n.web.Listen(ctx) // first, so that a second process fails before it touches anything
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	failed := make(chan error, 2)
	state := background(ctx, failed, "keeping the cluster's state", n.raft.Run)
	defer state.end()
	api := background(ctx, failed, "serving HTTP", func(ctx context.Context) error { return n.web.Serve(ctx, listener) })
	defer api.end()

	var pipelines, services sync.WaitGroup
	for _, m := range n.pipelines {
		pipelines.Go(func() { m.supervisor.supervise(ctx) })
	}
	deserted := &deserted{report: n.report, pairs: n.raft.Pairs, log: n.log}
	for _, run := range []func(context.Context){
		n.delays.run,
		n.delays.release,
		n.storeNamings,
		n.handover.run,
		n.warnOfRemoved,
		deserted.run,
		n.report.history.run,
		n.report.consumers.run,
		n.report.stores.run,
	} {
		services.Go(func() { run(ctx) })
	}
	n.log.InfoContext(ctx, "running", "node", n.cfg.NodeID, "http", listener.Addr().String())

	select {
	case <-ctx.Done():
	case err = <-failed:
	}
	stop()
	pipelines.Wait()
	state.end()
	services.Wait()
	api.end()
	if err == nil {
		select {
		case err = <-failed: // failed while it was ending
		default:
		}
	}
	return err
}

// backgroundTask is a goroutine that does not end with the node's context, but when end is called.
type backgroundTask struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func background(ctx context.Context, failed chan<- error, what string, run func(context.Context) error) *backgroundTask {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	o := &backgroundTask{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(o.done)
		if err := run(ctx); err != nil {
			failed <- fmt.Errorf("%s: %w", what, err)
		}
	}()
	return o
}

// end cancels the task and waits until it has returned.
func (t *backgroundTask) end() {
	t.cancel()
	<-t.done
}
