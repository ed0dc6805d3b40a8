package main

import (
	"context"
	"log/slog"
	"os"
	"runtime/debug"
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/control/reload"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
)

func newRunCmd() *cobra.Command {
	var r runFlags

	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run a node until SIGTERM or SIGINT",
		Long: `Runs a node: reads the WAL or binlog of each database in the config file, publishes to
Kafka, and serves the status page. SIGTERM or SIGINT starts a graceful shutdown:
messages in flight are delivered, the position is saved, and a leader transfers
leadership immediately. A second signal kills the node; the most recent messages may
then be published twice.

If the config file lists several nodes, --node selects which one to run.

If the config file has stores and only one node, the node also starts a
'kafkasync stores' process, and restarts that process if it exits.

'kafkasync reload' or SIGHUP reloads the stores: section of the config file, and the
files that the stores refer to. If the config file is invalid, the previous config stays
in effect. 'kafkasync status' lists the config changes that need a restart.

With --ephemeral, for laptops and CI, the node keeps its state in a temporary
directory, and has no delete guards or grace periods. The config file must have
kafka: embedded. On Postgres the node uses a slot and a publication of its own, and
drops them when it exits. It never replaces an index, Postgres table or Redis prefix of
a normal run. A SIGTERM during the shutdown does not kill an ephemeral node.

The only output is the log, on standard error.`,
		Example: `  kafkasync run
  kafkasync run -c /etc/kafkasync.yaml --log-format json
  kafkasync run --ephemeral -c kafkasync.test.yaml
  kafkasync run --node a
  KAFKASYNC_NODE=a kafkasync run`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.SetContext(lockout.WithRecord(cmd.Context()))
			return r.run(cmd)
		},
	}

	r.addFlags(cmd)
	addNodeFlag(cmd, &r.nodeID)
	cmd.Flags().BoolVar(&r.stores, "stores", true, "also start a 'kafkasync stores' process (single-node setups only)")
	cmd.Flags().BoolVar(&r.ephemeral, "ephemeral", false, "keep no state, and follow a database that is recreated; for tests")
	return cmd
}

// runFlags holds the flags of 'kafkasync run'.
type runFlags struct {
	processFlags

	nodeID    string
	stores    bool
	ephemeral bool
}

// run runs the node until the command's context ends. main cancels that context on SIGTERM, and
// node.Run then shuts down gracefully.
func (r *runFlags) run(cmd *cobra.Command) error {
	hangups, release := catchSIGHUP()
	defer release()

	output, err := r.openLog(cmd)
	if err != nil {
		return err
	}
	log := output.Logger

	cfg, err := loadConfig(cmd.Context(), r.configPath(), r.file)
	if err != nil {
		return err
	}
	loaded := *cfg
	if err := cfg.UseNode(r.nodeID); err != nil {
		return usageError{err}
	}
	output.warnOfLineBreaks(cmd.Context(), cfg)
	output.noteLoopbackInContainer(cmd.Context(), cfg)

	if os.Getenv("GOGC") == "" {
		// The live heap is small and stable, so running the garbage collector twice as often costs
		// little, and saves 8 MB. GOGC=20 saves only 4 to 8 MB.
		debug.SetGCPercent(50)
	}

	p := &nodeProcess{cfg: cfg, log: log, droppedLogLines: output.queue.Dropped, hangups: hangups, file: r.file}
	if r.stores && len(cfg.Cluster.Nodes) < 2 {
		p.child = &storesSupervisor{args: r.childArgs(), stderr: output.stderr, log: log, reloads: make(chan struct{}, 1)}
	}
	p.watcher = reload.New(loaded, reload.Config{Path: r.configPath, Original: r.file, Apply: p.reload, Reloaded: p.recordReload, Logger: log})

	withBroker := func(ctx context.Context) error { return withEmbeddedBroker(ctx, cfg, log, p.run) }
	switch {
	case r.ephemeral:
		return withTempDataDir(cmd.Context(), p, withBroker)
	case cfg.Embedded:
		return withBroker(cmd.Context())
	}
	return p.run(cmd.Context(), nil)
}

// nodeProcess is a node together with its config watcher and its stores child process.
type nodeProcess struct {
	cfg     *config.Config
	file    string
	log     *slog.Logger
	hangups <-chan os.Signal
	watcher *reload.Watcher
	child   *storesSupervisor // nil if the stores run elsewhere
	node    *node.Node

	droppedLogLines func() uint64
}

// run runs the node. broker is the embedded broker, or nil with an external Kafka.
func (p *nodeProcess) run(ctx context.Context, broker node.Broker) (err error) {
	parts := node.ProductionDependencies(p.cfg)

	var child sync.WaitGroup
	childCtx, stopChild := context.WithCancel(context.WithoutCancel(ctx))
	endChild := func() {
		stopChild()
		child.Wait()
	}
	defer endChild()
	if broker != nil && p.child != nil && !p.cfg.Ephemeral {
		parts.Broker = broker
		parts.Drained = endChild
		p.child.drains = true
	} else {
		context.AfterFunc(ctx, stopChild)
	}

	parts.PendingConfig = p.watcher.UnappliedConfigWarnings
	parts.Reload = p.watcher.Reload
	parts.DroppedLogLines = p.droppedLogLines
	if p.node, err = node.New(p.cfg, parts, p.log); err != nil {
		return err
	}
	if p.cfg.StoresProblem != nil {
		p.log.ErrorContext(ctx, "no store is running, because the stores section of the config file has an error",
			"err", p.cfg.StoresProblem)
	}

	ctx, stop := context.WithCancel(ctx)
	var others sync.WaitGroup
	defer others.Wait()
	defer stop()
	others.Go(func() { _ = p.watcher.Run(ctx, p.hangups) }) // returns only when ctx ends
	if p.child != nil {
		child.Go(func() {
			// Start the stores only once the node is ready. Otherwise each store would warn that
			// there is no Raft leader to receive its first status report.
			p.node.AwaitReady(ctx)
			if ctx.Err() == nil {
				p.child.run(childCtx, len(p.cfg.Stores) > 0)
			}
		})
	}

	p.log.InfoContext(ctx, "starting", "version", readBuildInfo().Version, "node", p.cfg.NodeID, "config", p.file)
	if err := p.node.Run(ctx); err != nil {
		return err
	}
	// Log the stop, so that a graceful shutdown can be told apart from a kill.
	p.log.InfoContext(ctx, "stopped", "node", p.cfg.NodeID)
	return nil
}

func (p *nodeProcess) reload(ctx context.Context, stores []config.Store) error {
	if p.child != nil {
		if err := worker.Validate(ctx, *p.cfg, stores); err != nil {
			return err
		}
		p.child.reload()
	}
	p.node.SetStores(stores)
	return nil
}

// recordReload defers the use of p.node, which is created after the watcher.
func (p *nodeProcess) recordReload(storesChanged bool, rejection string) {
	p.node.RecordReload(storesChanged, rejection)
}
