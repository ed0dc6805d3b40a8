package main

import (
	"os"
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/reload"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/lockout"
)

func newRunStoresCmd() *cobra.Command {
	var flags processFlags
	var supervised bool
	var ephemeralDir string

	cmd := &cobra.Command{
		Use:   "stores",
		Short: "Keep the stores in sync with their queries, until SIGTERM or SIGINT",
		Long: `Loads the search indexes and other stores that the config file defines, and keeps them
in sync. The process reports to the nodes, so 'kafkasync status' shows its
progress.

In a single-node setup, 'kafkasync run' starts this process automatically. In a cluster,
start one or more of these processes yourself: they share the work.

SIGHUP reloads the stores: section of the config file, and the files that the stores
refer to.`,
		Example: `  kafkasync stores
  kafkasync stores -c /etc/kafkasync.yaml --log-format json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cmd.SetContext(lockout.WithRecord(cmd.Context()))
			return runStores(cmd, &flags, supervised, ephemeralDir)
		},
	}

	flags.addFlags(cmd)
	cmd.Flags().BoolVar(&supervised, "supervised", false, "set by the node when it starts this process")
	cmd.Flags().Lookup("supervised").Hidden = true
	cmd.Flags().StringVar(&ephemeralDir, "ephemeral-dir", "", "the temporary data `DIR` of an ephemeral node that starts this process")
	cmd.Flags().Lookup("ephemeral-dir").Hidden = true
	return cmd
}

func runStores(cmd *cobra.Command, flags *processFlags, supervised bool, ephemeralDir string) error {
	hangups, release := catchSIGHUP()
	defer release()

	if supervised {
		exitWithParent()
		ctx, stop := newContextForChildProcess(cmd.Context(), os.Stdin)
		defer stop()
		cmd.SetContext(ctx)
	}

	log, err := flags.openLog(cmd)
	if err != nil {
		return err
	}

	cfg, err := loadConfig(cmd.Context(), flags.configPath(), flags.file)
	if err != nil {
		return err
	}
	loaded := *cfg
	if ephemeralDir != "" {
		isolateConfigForEphemeralRun(cfg, ephemeralDir)
	}

	// The embedded broker's address changes when the node restarts, and a separately started
	// process would keep using the old address.
	if cfg.Embedded && !supervised {
		return &kafkasync.Fault{
			What: "'kafkasync stores' cannot be started separately when the config file has kafka: embedded",
			Fix:  "use 'kafkasync run', which also runs the stores",
		}
	}
	if cfg.Embedded {
		if err := useEmbeddedBroker(cfg); err != nil {
			return err
		}
	}

	node, err := newClusterClient(cfg)
	if err != nil {
		return err
	}
	process, err := worker.NewProcess(cfg, node, log.Logger)
	if err != nil {
		return err
	}
	process.DroppedLogLines = log.queue.Dropped

	watcher := reload.New(loaded, reload.Config{
		Path: flags.configPath, Original: flags.file, Apply: process.Reload, Logger: log.With("process", "stores"),
	})
	if !supervised { // a supervising node reports on the config file itself
		log.warnOfLineBreaks(cmd.Context(), cfg)
		process.Warnings = watcher.UnappliedConfigWarnings
	}

	var watching sync.WaitGroup
	defer watching.Wait()
	// The watcher and the process both run until the context is canceled.
	watching.Go(func() { _ = watcher.Run(cmd.Context(), hangups) })
	return process.Run(cmd.Context())
}
