package main

import (
	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func newAdoptCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "adopt",
		Short: "Take over the name, topics and targets of another installation",
		Long: `kafkasync writes nowhere that another installation or program has written before. This
command makes this installation the owner of what it is waiting for: the config file's
name, its topics, the replication slots of pipelines that have not started, and the
targets of its stores. The former owner of the name stops, and all tables are resent.

Run it after the loss of every data_dir, or when a table has moved here with its topic.
Never run it on staging with a copy of production's config file: give staging its own
name, topics and targets instead.`,
		Example: `  kafkasync adopt
  kafkasync adopt --yes`,
		Args: cobra.NoArgs,
	}, nil, func(_ []string, dry bool) (path string, request any) { return "/api/adopt", api.Adopt{DryRun: dry} })
}
