package main

import (
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/api"
)

func newStoreWait() *cobra.Command {
	var r remote
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "wait STORE",
		Short: "Wait until a store has applied all changes committed so far",
		Long: `Waits until the store has applied every change committed so far, and has refreshed its
index. In a test, run this command between the write and the search. The command
also waits for the initial load. It exits with code 1 when the timeout expires, or
immediately if the store has a problem that an operator must fix.`,
		Example: "  kafkasync store wait search\n  kafkasync store wait search --timeout 5m",
		Args:    needArgs("STORE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if timeout <= 0 {
				return usageErrorf("--timeout cannot be %s: use a positive duration, such as 30s", timeout)
			}
			node, err := r.node(cmd, "http.token")
			if err != nil {
				return err
			}
			// One request waits for api.MaxWait at most.
			for left := timeout; ; left -= api.MaxWait {
				began := time.Now()
				result, err := node.Order(cmd.Context(), storePath(args[0], "wait"), api.WaitStore{TimeoutSeconds: min(left, api.MaxWait).Seconds()})
				switch {
				case err != nil && left > api.MaxWait && time.Since(began) >= api.MaxWait:
					continue
				case err != nil:
					return err
				case r.asJSON:
					return writeJSON(cmd.OutOrStdout(), result)
				}
				_, err = io.WriteString(cmd.OutOrStdout(), result.Text+"\n")
				return err
			}
		},
	}
	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.stores
	cmd.Flags().DurationVar(&timeout, "timeout", time.Minute, "give up after this `DURATION`")
	return cmd
}
