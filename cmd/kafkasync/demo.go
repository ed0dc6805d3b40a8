package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/dev/demo"
)

func newDemoCmd() *cobra.Command {
	cfg := demo.Config{Call: os.Args[0]}

	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a local end-to-end demo, in a minute or two",
		Long: `Starts a database (Postgres, MySQL or MariaDB), an embedded Kafka, three kafkasync nodes
and a store (Redis or OpenSearch) in temporary directories. The demo changes rows, kills
the leader during a bulk update, counts the messages, and compares the store with a join
of three tables. It fails if a changed row has no message, or if a document is wrong.
All servers stop when the demo exits.

The demo installs missing servers with apt-get, as root or through 'sudo -n', and
downloads OpenSearch with Maven. Do not run it on a production machine.`,
		Example: `  kafkasync demo
  kafkasync demo --source mysql
  kafkasync demo --keep      leave the servers running afterwards`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Rows < demo.MinRows {
				return usageErrorf("--rows cannot be %d: use at least %d, so that the leader can be killed during the update",
					cfg.Rows, demo.MinRows)
			}
			if sources := []string{"postgres", "mysql", "mariadb"}; !slices.Contains(sources, cfg.Source) {
				return usageErrorf("--source cannot be %q: use one of %s", cfg.Source, strings.Join(sources, ", "))
			}
			if stores := []string{"redis", "opensearch"}; cfg.Store != "" && !slices.Contains(stores, cfg.Store) {
				return usageErrorf("--store cannot be %q: use one of %s", cfg.Store, strings.Join(stores, ", "))
			}

			executable, err := os.Executable()
			if err != nil {
				return fmt.Errorf("locating the kafkasync executable: %w", err)
			}
			cfg.Executable = executable
			cfg.Out = unescapedWriter(cmd.OutOrStdout())
			return demo.Run(cmd.Context(), cfg)
		},
	}

	cmd.Flags().StringVar(&cfg.Source, "source", "postgres", "the type of `DATABASE` to start: postgres, mysql or mariadb")
	cmd.Flags().StringVar(&cfg.Store, "store", "", "the `TARGET` of the store: redis or opensearch (default: opensearch if it is installed)")
	cmd.Flags().BoolVar(&cfg.Keep, "keep", false, "after the demo, leave the servers running until Ctrl-C")
	cmd.Flags().IntVar(&cfg.Rows, "rows", demo.DefaultRows, "change `N` rows in the bulk update")
	return cmd
}
