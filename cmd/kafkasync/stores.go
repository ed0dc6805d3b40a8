package main

import (
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/store/worker"
)

func newStores() *cobra.Command {
	var file, format string
	var level slog.Level
	cmd := &cobra.Command{
		Use:   "stores",
		Short: "Keep the stores of the file equal to their queries, until SIGTERM or SIGINT",
		Long: `Fills the search indexes and other stores under stores: in the file, and keeps them
current. It reports to the nodes, so 'kafkasync status' shows how it gets on.

A node without others starts this process itself, see 'kafkasync run --help'. In a
cluster, run as many of them as you like: they share the work.`,
		Example: `  kafkasync stores
  kafkasync stores -c /etc/kafkasync.yaml --log-format json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			log, err := newLogger(unescaped(cmd.ErrOrStderr()), format, level)
			if err != nil {
				return err
			}
			cfg, err := config.Load(file)
			if err != nil {
				return err
			}
			node, err := nodeOf(cmd, file, "", "http.token")
			if err != nil {
				return err
			}
			return worker.Run(cmd.Context(), cfg, node, log)
		},
	}
	addConfigFlag(cmd, &file)
	cmd.Flags().StringVar(&format, "log-format", "text", "`FORMAT` of the log: text or json")
	cmd.Flags().TextVar(&level, "log-level", slog.LevelInfo, "the least `LEVEL` that is logged: debug, info, warn or error")
	return cmd
}
