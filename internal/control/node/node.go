// Package node wires up a running node: the Raft state, one supervised pipeline per entry in the
// config file, the delayers and the HTTP API. No other package connects these components.
//
// Run shuts down gracefully: the pipelines drain and commit their last checkpoint before the Raft
// state closes. The package has no state of its own that must survive a restart.
package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/control/admin"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/delays"
	"github.com/kafkasync/kafkasync/internal/control/events"
	"github.com/kafkasync/kafkasync/internal/control/installation"
	"github.com/kafkasync/kafkasync/internal/control/leader"
	"github.com/kafkasync/kafkasync/internal/control/migrate"
	"github.com/kafkasync/kafkasync/internal/control/roster"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Node is one kafkasync process of the cluster.
type Node struct {
	cfg  *config.Config
	deps Dependencies
	log  *slog.Logger

	raft     *raftstate.Node
	name     *installation.Name
	web      *web.Server
	report   *status.Collector
	events   *events.Recorder
	operator *admin.Operator
	handover *leadershipHandover

	pipelines supervisor.Pipelines
	slots     []*ephemeralSlot // dropped at exit
	delays    *delays.Runner
	stores    *leader.Leader

	// the brokers' clock, estimated from the acknowledgements to all sinks
	clock       *delayer.Clock
	delayHealth kafka.Health          // shared by the delayers
	delayRules  []raftstate.DelayRule // the topics and delays that the configured rules use
	delayGate   pipeline.DelayedTopicGate
}

// New checks the configuration and connects the parts of the node. It opens nothing.
func New(cfg *config.Config, parts Dependencies, log *slog.Logger) (*Node, error) {
	n := &Node{cfg: cfg, deps: parts, log: log, clock: delayer.NewClock(time.Now)}

	var metrics *web.Metrics
	settings := parts.Raft
	settings.Logger = log
	settings.Migration = migrate.Plan
	settings.Answer = n.handlePeerRequest
	settings.Observe = func(took time.Duration) { metrics.ObserveRaftCommit(took) }
	var err error
	if n.raft, err = raftstate.New(settings); err != nil {
		return nil, fmt.Errorf("setting up the cluster: %w", err)
	}

	n.name = n.newName()
	for _, p := range cfg.Pipelines {
		managed, err := n.newPipeline(p)
		if err != nil {
			return nil, fmt.Errorf("setting up pipeline %s: %w", p.Name, err)
		}
		n.pipelines = append(n.pipelines, managed)
	}

	n.delays = delays.New(n.name, n.raft, publishers{&n.delayGate, n}, n.openDelayer, parts.Timing.ReleaseDelayAfter, log)
	n.stores = leader.New(cfg, n.name, n.raft, parts.StoreGroups, n.pipelines, log)
	n.stores.Reporter.EmbeddedRetention = EmbeddedRetention(cfg)
	n.events = events.New(n.raft, func(ctx context.Context) (api.Status, error) { return n.report.ClusterStatus(ctx) }, log)

	consumers := roster.New(n.raft, n.raft, n.pipelines, log)
	consumers.LastingAfter = parts.Timing.LastingAfter
	n.report = status.New(status.Config{
		Name:           cfg.Name,
		Peers:          n.raft,
		CheckReady:     n.raft.Ready,
		Pairs:          n.raft.DelayedTopics,
		Notices:        n.raft.Notices,
		Address:        ownHTTPAddress(cfg),
		Addresses:      httpAddresses(cfg),
		ListedPeers:    settings.Peers,
		Pipelines:      n.pipelines,
		Delays:         n.delays,
		Stores:         n.stores.Reporter,
		Groups:         parts.Groups,
		Topics:         parts.Topics,
		ReachKafka:     parts.ReachKafka,
		Logger:         log,
		PendingConfig:  parts.PendingConfig,
		KafkaClusterID: parts.KafkaClusterID,
		CheckMachine:   parts.CheckMachine,
		RefusedProcess: func() *kafkasync.Fault { return n.web.RefusedProcess() },
		NameNotes:      n.name.Notes,
		OwnsName:       n.name.MayWork,
		Embedded:       cfg.Embedded,
		Journal:        n.events,
		OnGroups:       n.stores.Meter.RecordGroups,
		Roster:         consumers,
	})

	n.operator = &admin.Operator{
		Peers:      n.raft,
		Membership: n.raft,
		Hold:       n.raft.HoldLease,
		Pipelines:  n.pipelines,
		Name:       n.name,
		Stores:     n.stores,
		Delays:     n.delays,
		Consumers:  parts.Consumers,
		Logger:     log,
		Reload:     parts.Reload,
		Executed:   n.events.RecordCommand,
		Roster:     consumers,
		Kafka:      n.kafkaForOperator(),

		ClusterStatus:      n.report.ClusterStatus,
		RefuseUnknownGroup: parts.RefuseUnknownGroup,
	}
	n.handover = &leadershipHandover{report: n.report, transfer: n.raft.TransferLeadership, log: log}

	metrics = web.NewMetrics(n.report.IsLeader, n.report.SnapshotsForMetrics, n.report.PipelineMetrics, n.delays.Metrics)
	metrics.DroppedLogLines = parts.DroppedLogLines
	metrics.ExpiredConsumers = n.report.ExpiredConsumers
	metrics.Consumers = n.report.ConsumersForMetrics
	metrics.WorkingMembers = n.report.WorkingMembers
	registry := prometheus.NewRegistry()
	registry.MustRegister(metrics, web.StoreMetrics(n.report.StoresForMetrics), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))

	n.web, err = web.New(web.Config{
		NodeID:    cfg.NodeID,
		Listen:    cfg.HTTP.Listen,
		Token:     cfg.HTTP.Token,
		ReadToken: cfg.HTTP.ReadToken,
		CertFile:  cfg.HTTP.TLS.Cert,
		KeyFile:   cfg.HTTP.TLS.Key,
	}, n.report, n.operator, registry, log)
	if err != nil {
		return nil, fmt.Errorf("setting up HTTP: %w", err)
	}

	if parts.ListenHTTP == nil {
		n.deps.ListenHTTP = n.web.Listen
	}
	return n, nil
}

// SetStores applies a reloaded stores section of the config file.
func (n *Node) SetStores(stores []config.Store) { n.stores.Registry().SetStores(stores) }

// RecordReload records the outcome of a reload as an event. See reload.Config.Reloaded.
func (n *Node) RecordReload(storesChanged bool, rejection string) {
	n.events.RecordReload(storesChanged, rejection)
}

// AwaitReady returns once the node knows a leader and has caught up with it, or ctx has ended.
func (n *Node) AwaitReady(ctx context.Context) {
	for n.raft.Ready() != nil && wait.For(ctx, cluster.LeaderPollInterval) {
	}
}

// Run runs the node until ctx ends, or until HTTP or Raft fails. It returns nil if it ended because
// ctx did.
//
// The pipelines stop first and commit their last checkpoints. With the embedded broker, the stores
// then drain. Then Raft shuts down, which transfers leadership without waiting for the delayers to
// leave their consumer groups. HTTP keeps serving until everything else has stopped.
func (n *Node) Run(ctx context.Context) error {
	// Listen first, so that a second process fails before it changes anything.
	listener, err := n.deps.ListenHTTP(ctx)
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	failed := make(chan error, 2)
	stopRaft := runInBackground(ctx, failed, "running Raft", n.raft.Run)
	defer stopRaft()
	stopHTTP := runInBackground(ctx, failed, "serving HTTP", func(ctx context.Context) error { return n.web.Serve(ctx, listener) })
	defer stopHTTP()

	if n.deps.Records != nil {
		defer n.deps.Records.Close()
	}

	var pipelines, services sync.WaitGroup
	pipelines.Go(func() {
		n.notifyStoresOfBrokerRestart(ctx)
		for _, m := range n.pipelines {
			pipelines.Go(func() { m.Supervisor.Run(ctx) })
		}
	})

	for _, run := range []func(context.Context){
		n.delays.Run, n.registerDelayRules, n.handover.run, n.warnOfRemovedPipelines, n.report.Run, n.stores.Run, n.events.Run,
		n.name.Run, n.forgetClaimsOfDeletedTopics,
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

	if n.deps.Broker != nil && err == nil {
		services.Wait()
		n.drainStores(ctx)
		n.deps.Drained()
	}

	for _, slot := range n.slots {
		services.Go(func() { slot.drop(ctx) })
	}
	stopRaft()
	services.Wait()
	stopHTTP()

	if err == nil {
		select {
		case err = <-failed: // failed during the shutdown
		default:
		}
	}
	return err
}

// runInBackground starts a goroutine that keeps running after ctx is canceled, until stopAndWait is
// called.
func runInBackground(ctx context.Context, failed chan<- error, what string, run func(context.Context) error) (stopAndWait func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var running sync.WaitGroup
	running.Go(func() {
		if err := run(ctx); err != nil {
			failed <- fmt.Errorf("%s: %w", what, err)
		}
	})

	return func() {
		cancel()
		running.Wait()
	}
}

// removedPipelineCheckInterval is how often the leader checks for pipelines that are no longer in
// its config file.
const removedPipelineCheckInterval = 10 * time.Second

// warnOfRemovedPipelines makes the leader log one warning for each pipeline that is in the Raft
// state but not in the config file.
func (n *Node) warnOfRemovedPipelines(ctx context.Context) {
	warned := map[string]bool{}
	for range wait.Ticks(ctx, removedPipelineCheckInterval) {
		state := n.raft.Status()
		if !cluster.IsLeader(state) {
			continue
		}

		for _, p := range n.pipelines.RemovedFromConfig(state.Pipelines) {
			if !warned[p.Name] {
				warned[p.Name] = true
				n.log.WarnContext(ctx, "the cluster state has a pipeline that is not in the config file",
					"pipeline", p.Name, "err", supervisor.PipelineNotInConfigFault(p.Name))
			}
		}
	}
}

// kafkaForOperator returns nil with the embedded broker, whose topics go with data_dir.
func (n *Node) kafkaForOperator() *admin.Kafka {
	if n.deps.FindReaders == nil {
		return nil
	}

	return &admin.Kafka{
		Name:        n.cfg.Name,
		Claims:      n.raft,
		Reader:      n.deps.Records,
		FindReaders: n.deps.FindReaders,
		Tool: func(name string) string {
			return rdkafka.CLICommandPrefix(name, n.cfg.Kafka.Brokers, n.cfg.Kafka.Properties)
		},
	}
}
