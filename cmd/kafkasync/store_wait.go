package main

import (
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func newStoreWaitCmd() *cobra.Command {
	var r nodeClientFlags
	var timeout time.Duration
	var strict bool

	cmd := &cobra.Command{
		Use:   "wait STORE",
		Short: "Wait until a store has applied all changes committed so far",
		Long: `Waits until a search in the store returns what the store's query returns. In a test, run
this command between the write and the search. The command also waits for the node to
start, and for an initial load or reindex. It exits with code 1 when the timeout expires,
or immediately if the store has a problem that an operator must fix.

Without --strict, the command does not wait for a reconciliation pass that takes more
than a few seconds, and succeeds despite rejected documents. It then prints what is not
included.`,
		Example: "  kafkasync store wait search --strict\n  kafkasync store wait search --timeout 5m",
		Args:    requireArgs("STORE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if timeout <= 0 {
				return usageErrorf("--timeout cannot be %s: use a positive duration, such as 30s", timeout)
			}

			node, err := r.newClient(cmd, "http.token")
			if err != nil {
				return err
			}

			result, err := node.WaitForStore(cmd.Context(), api.WaitForStore{Store: args[0], Strict: strict}, timeout)
			switch {
			case err != nil:
				return err
			case r.asJSON:
				return writeJSON(cmd.OutOrStdout(), result)
			}
			_, err = io.WriteString(cmd.OutOrStdout(), result.Text+"\n")
			return err
		},
	}

	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.completeStoreNames
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "give up after this `DURATION`")
	cmd.Flags().BoolVar(&strict, "strict", false, "wait for every reconciliation pass, and fail if documents are rejected")
	return cmd
}
