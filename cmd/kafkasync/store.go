package main

import (
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func newStoreCmd() *cobra.Command {
	subcommand := func(do, short, long string) *cobra.Command {
		return &cobra.Command{
			Use:     do + " STORE",
			Short:   short,
			Long:    long,
			Example: "  kafkasync store " + do + " search",
			Args:    requireArgs("STORE"),
		}
	}
	plain := func(cmd *cobra.Command) *cobra.Command {
		cmd.PostRun = warnIfConfigNotApplied
		return asAdminAPICommand(cmd, (*nodeClientFlags).completeStoreNames, func(args []string) (string, any) {
			return storeAPIPath(args[0], cmd.Name()), api.ManageStore{}
		})
	}
	destructive := func(cmd *cobra.Command) *cobra.Command {
		return asDestructiveAdminCommand(cmd, (*nodeClientFlags).completeStoreNames, func(args []string, dry bool) (string, any) {
			return storeAPIPath(args[0], cmd.Name()), api.ManageStore{DryRun: dry}
		})
	}

	return newParentCmd("store", "Manage stores: list, explain, pause, wait, verify, rebuild and more", "",
		`  kafkasync store list
  kafkasync store verify search`,
		newStoreListCmd(), newStoreWaitCmd(), newStoreVerifyCmd(), newStoreExplainCmd(), newStorePauseCmd(), newStoreResumeCmd(),
		plain(subcommand("rebuild", "Reindex a store from scratch",
			`Builds a new index next to the live index, and switches the alias when the new index is
complete. For Postgres, Redis and HTTP targets, all documents are written again in place,
and those that the query does not return are deleted, even if the delete guard holds them.
kafkasync reindexes automatically when the query changes or the target loses its
documents.`)),
		plain(subcommand("retry", "Retry a store's rejected documents",
			`A rejected document is retried whenever its row changes, and every ten minutes. This
command retries immediately. If more than 100 documents were rejected,
all rows are loaded again.`)),
		destructive(subcommand("adopt", "Confirm the deletes or the index switch that a store is withholding",
			`Lifts the hold that 'kafkasync status' shows for a store, once. A store waits for this
command before it deletes more than half of its documents, switches to a new index with
less than half as many documents, or replaces an index, an alias, a Postgres table or a
Redis prefix that belongs to another program or another kafkasync installation. The
command also takes back an alias that another program has moved, without a reindex.`)),
		destructive(subcommand("drop", "Forget a store that was removed from the config file",
			"Deletes the store's consumer groups. Its documents are not deleted.")))
}

// warnIfConfigNotApplied prints a warning if a node's config file has changes that are not in
// effect yet. The command that has just run used the node's old config.
func warnIfConfigNotApplied(cmd *cobra.Command, _ []string) {
	node, err := newNodeClient(cmd, cmd.Flag("config").Value.String(), cmd.Flag("address").Value.String())
	if err != nil {
		return
	}

	answer, _ := node.Status(cmd.Context()) // ignore the error: the command itself has succeeded
	var text strings.Builder
	appendUnappliedConfigEdits(&text, answer.Status.Cluster)
	cmd.PrintErr(text.String())
}

// storeAPIPath returns the path for a request about a store.
func storeAPIPath(name, action string) string {
	return "/api/stores/" + url.PathEscape(name) + "/" + action
}

// completeStoreNames completes the first argument with the names of the stores that a node knows.
func (f *nodeClientFlags) completeStoreNames(cmd *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var names []string
	if node, err := f.newClient(cmd); err == nil && len(args) == 0 {
		status, _ := node.LeaderStatus(cmd.Context()) // without an answer, nothing is completed
		for i := range status.Stores {
			names = append(names, status.Stores[i].Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
