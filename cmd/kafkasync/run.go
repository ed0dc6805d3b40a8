package main

import (
	"context"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime/debug"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/node"
	"github.com/kafkasync/kafkasync/internal/wait"
)

func newRun() *cobra.Command {
	var file, nodeID, format string
	var level slog.Level
	var stores bool
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run a node until SIGTERM or SIGINT",
		Long: `Runs a node: reads the logs of the databases in the file, publishes to Kafka,
and serves the status page. SIGTERM or SIGINT ends it in order: what is in flight
is finished, the position is kept, and if the node leads a cluster, another one takes
over at once. A second signal kills it; then at most what was published in the last
moments is published again.

With several nodes in the file, --node says which of them this is.

If the file has stores and lists no other nodes, it also starts 'kafkasync stores', and
again if that ends.

It prints nothing but its log, on the standard error.`,
		Example: `  kafkasync run
  kafkasync run -c /etc/kafkasync.yaml --log-format json
  kafkasync run --node a
  KAFKASYNC_NODE=a kafkasync run`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := newLogger(unescaped(cmd.ErrOrStderr()), format, level)
			if err != nil {
				return err
			}
			return runNode(cmd.Context(), log, file, nodeID, func(ctx context.Context, cfg *config.Config) {
				if stores && len(cfg.Stores) > 0 && len(cfg.Cluster.Nodes) < 2 {
					superviseStores(ctx, log, unescaped(cmd.ErrOrStderr()), "-c", file, "--log-format", format, "--log-level", level.String())
				}
			})
		},
	}
	addConfigFlag(cmd, &file)
	addNodeFlag(cmd, &nodeID)
	cmd.Flags().StringVar(&format, "log-format", "text", "`FORMAT` of the log: text or json")
	cmd.Flags().TextVar(&level, "log-level", slog.LevelInfo, "the least `LEVEL` that is logged: debug, info, warn or error")
	cmd.Flags().BoolVar(&stores, "stores", true, "also keep the stores of the file, if it lists no other nodes")
	return cmd
}

// runNode runs the node of the file until ctx ends: main cancels it at SIGTERM, and node.Run then ends the parts in order. beside runs meanwhile.
func runNode(ctx context.Context, log *slog.Logger, file, id string, beside func(context.Context, *config.Config)) error {
	cfg, err := config.Load(file)
	if err != nil {
		return err
	}
	if err := cfg.UseNode(id); err != nil {
		return usageError{err}
	}
	n, err := node.New(cfg, node.PartsOf(cfg), log)
	if err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		// The live heap is small and does not grow: collecting twice as often costs little and saves 8 MB.
		debug.SetGCPercent(50)
	}
	if cfg.StoresProblem != nil {
		log.ErrorContext(ctx, "no store is kept, because something is wrong under stores: in the file", "err", cfg.StoresProblem)
	}
	ctx, stop := context.WithCancel(ctx)
	var others sync.WaitGroup
	others.Go(func() { beside(ctx, cfg) })
	defer others.Wait()
	defer stop()
	log.InfoContext(ctx, "starting", "version", readBuild().Version, "node", cfg.NodeID, "config", file)
	if err := n.Run(ctx); err != nil {
		return err
	}
	log.InfoContext(ctx, "stopped", "node", cfg.NodeID) // else the log of a node that was asked to end looks like that of one that was killed
	return nil
}

// newLogger returns the logger that everything in a node writes to.
func newLogger(w io.Writer, format string, level slog.Level) (*slog.Logger, error) {
	options := &slog.HandlerOptions{Level: level}
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, options)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, options)), nil
	default:
		return nil, usageErrorf("--log-format is text or json, not %q", format)
	}
}

// superviseStores runs 'kafkasync stores' until ctx ends. It is a process of its own, so that a document that kills it, or takes all of its memory,
// does not reach the node that reads the log.
func superviseStores(ctx context.Context, log *slog.Logger, stderr io.Writer, args ...string) {
	program, err := os.Executable()
	if err != nil {
		log.ErrorContext(ctx, "the stores cannot be started", "err", err)
		return
	}
	attempts := wait.Attempts{}
	for ctx.Err() == nil {
		began := time.Now()
		cmd := exec.CommandContext(ctx, program, append([]string{"stores"}, args...)...)
		cmd.Stdout, cmd.Stderr = stderr, stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = 30 * time.Second
		err := cmd.Run()
		if ctx.Err() == nil {
			log.ErrorContext(ctx, "the process that keeps the stores has ended; it is started again", "err", err)
		}
		pause, _ := attempts.Failed(err, began)
		wait.For(ctx, pause)
	}
}
