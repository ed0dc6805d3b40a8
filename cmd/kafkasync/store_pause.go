package main

import "github.com/spf13/cobra"

func newStorePauseCmd() *cobra.Command {
	return asStorePauseCommand(&cobra.Command{
		Use:   "pause STORE",
		Short: "Stop a store's database statements and writes",
		Long: `Stops the store until 'kafkasync store resume', also across restarts. The command returns
once the store processes have finished their batches. The pipeline keeps reading, so the
database retains no extra WAL. The changes wait in the store's topic: a pause that
outlasts the topic's retention forces a reindex.`,
	})
}

func newStoreResumeCmd() *cobra.Command {
	return asStorePauseCommand(&cobra.Command{Use: "resume STORE", Short: "Resume a paused store"})
}

func asStorePauseCommand(cmd *cobra.Command) *cobra.Command {
	var all bool
	verb := cmd.Name()
	cmd.Example = "  kafkasync store " + verb + " search\n  kafkasync store " + verb + " --all"
	cmd.Flags().BoolVar(&all, "all", false, verb+" all stores")

	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !all:
			return requireArgs("STORE or --all")(cmd, args)
		case len(args) > 0:
			return usageErrorf("%s takes STORE or --all, but not both", verb)
		}
		return nil
	}

	return asAdminAPICommand(cmd, (*nodeClientFlags).completeStoreNames, func(args []string) (string, any) {
		if all {
			return "/api/stores/" + verb, struct{}{}
		}
		return storeAPIPath(args[0], verb), struct{}{}
	})
}
