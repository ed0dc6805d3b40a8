package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

func newStoreCmd() *cobra.Command {
	subcommand := func(do, short, long string) *cobra.Command {
		return &cobra.Command{Use: do + " STORE", Short: short, Long: long, Example: "  kafkasync store " + do + " search", Args: requireArgs("STORE")}
	}
	plain := func(cmd *cobra.Command) *cobra.Command {
		cmd.PostRun = warnIfConfigNotApplied
		return asAdminAPICommand(cmd, (*nodeClientFlags).completeStoreNames, func(args []string) (string, any) { return storeAPIPath(args[0], cmd.Name()), api.ManageStore{} })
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
complete. For Postgres, Redis and HTTP targets, all documents are written again in place.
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
		destructive(subcommand("drop", "Forget a store that was removed from the config file", "Deletes the store's consumer groups. Its documents are not deleted.")))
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
func (r *nodeClientFlags) completeStoreNames(cmd *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	var names []string
	if node, err := r.newClient(cmd); err == nil && len(args) == 0 {
		status, _ := node.LeaderStatus(cmd.Context()) // without an answer, nothing is completed
		for i := range status.Stores {
			names = append(names, status.Stores[i].Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func newStoreListCmd() *cobra.Command {
	var r nodeClientFlags
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List stores with their document count, lag and rejected documents",
		Example: "  kafkasync store list\n  kafkasync store list --json | jq '.[].refused'",
		Args:    cobra.NoArgs,
		RunE: r.withNodeClient(func(cmd *cobra.Command, _ []string, node *client.Client) error {
			status, err := node.LeaderStatus(cmd.Context())
			if err != nil {
				return err
			}
			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), api.ReplaceNilListsInStores(status.Stores))
			}
			escapeNewlines(&status)
			var text strings.Builder
			appendStores(&text, status.Stores)
			for _, p := range health.StoreProblems(&status) {
				text.WriteByte('\n')
				appendProblem(&text, &p)
			}
			if text.Len() == 0 {
				text.WriteString("There are no stores. 'kafkasync init --help' shows how to add one.\n")
			}
			_, err = io.WriteString(cmd.OutOrStdout(), strings.TrimPrefix(text.String(), "\n"))
			return err
		}),
	}
	r.addFlags(cmd)
	return cmd
}

// appendStores prints the stores as a table, and below it each store's current activities and
// rejected documents.
func appendStores(text *strings.Builder, stores []api.Store) {
	const maxRefused = 10
	rows := [][]string{{"STORE", "TABLE", "STATE", "DOCUMENTS", "BEHIND", "PROCESSES", "STALE"}}
	for i := range stores {
		s := &stores[i]
		rows = append(rows, []string{s.Name, s.Table, s.Shown(), s.DocumentsText(), human.Seconds(s.BehindSeconds), strconv.Itoa(s.Processes), s.StaleText()})
	}
	appendTableIfNotEmpty(text, rows)
	for i := range stores {
		s := &stores[i]
		var lines []string
		for _, a := range health.ProgressLinesOfStore(s) {
			lines = append(lines, "Store "+s.Name+" "+a.Text)
		}
		// Skip the first rejected document, which the list of problems already shows.
		for _, r := range s.Refused[min(1, len(s.Refused)):min(maxRefused, len(s.Refused))] {
			lines = append(lines, fmt.Sprintf("Store %s also rejected document %s: %s", s.Name, r.ID, r.Why))
		}
		if len(lines) > 0 {
			text.WriteString("\n" + strings.Join(lines, "\n") + "\n")
		}
	}
}

func newStoreVerifyCmd() *cobra.Command {
	var r nodeClientFlags
	var request api.ManageStore
	cmd := &cobra.Command{
		Use:   "verify STORE",
		Short: "Compare a store with its query",
		Long: `Runs the store's query and compares each result with the stored document, while writes
continue. The command counts the missing, different and extra documents. The exit code
is 1 if any such document is left unrepaired, or if a tenant could not be compared.
The comparison takes no locks, and uses one database connection at a time.

The comparison continues if this command is interrupted; 'kafkasync store list' shows
the result. kafkasync also verifies and repairs each store once a week, at a low rate.`,
		Example: "  kafkasync store verify search\n  kafkasync store verify search --repair",
		Args:    requireArgs("STORE"),
		RunE: r.withNodeClient(func(cmd *cobra.Command, args []string, node *client.Client) error {
			result, err := node.Execute(cmd.Context(), storeAPIPath(args[0], "verify"), request)
			if err != nil {
				return err
			}
			verified, err := awaitVerification(cmd.Context(), node, cmd.ErrOrStderr(), args[0], result.Verification)
			if err != nil {
				return err
			}
			reportIfOnlyOrderDiffers(cmd, node, verified)
			return writeVerification(cmd.OutOrStdout(), verified, r.asJSON)
		}, "http.token"),
	}
	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.completeStoreNames
	cmd.Flags().BoolVar(&request.Repair, "repair", false, "fix the differences: rewrite missing and outdated documents, and delete extra documents")
	return cmd
}

// awaitVerification polls the named store until the verification with the given id has ended, and
// returns the store's status. Meanwhile it prints the progress, or the store's current error.
func awaitVerification(ctx context.Context, node *client.Client, progress io.Writer, name string, id int) (*api.Store, error) {
	for printed := ""; wait.For(ctx, watchInterval/5); {
		now := ""
		status, err := node.LeaderStatus(ctx)
		at := slices.IndexFunc(status.Stores, func(s api.Store) bool { return s.Name == name })
		switch {
		case err != nil: // the verification survives the loss of a node
			now = err.Error()
		case at < 0:
			return nil, fmt.Errorf("the verification was canceled, because store %s was removed", name)
		case status.Stores[at].Verification == nil, status.Stores[at].Verification.ID > id:
			return nil, errors.New("the verification was canceled, because another verification or a reindex of the store was started")
		case !status.Stores[at].Verification.IsRunning() && status.Stores[at].Verification.ID == id:
			return &status.Stores[at], nil
		case status.Stores[at].Error != "":
			escapeNewlines(&status)
			now = describeObstacles(&status.Stores[at])
		case isTerminal(progress):
			now = human.Pluralize(int(status.Stores[at].Verification.Checked), "document") + " compared"
		}
		if now != printed && now != "" {
			_, _ = fmt.Fprintln(progress, now) // progress output is best effort
		}
		printed = now
	}
	return nil, context.Cause(ctx)
}

// describeObstacles returns the conditions that stop a store, as the status prints them.
func describeObstacles(s *api.Store) string {
	var text strings.Builder
	for _, c := range diagnosis.Of(s) {
		if c.Stops() {
			appendProblem(&text, new(health.ProblemOf(s, &c)))
		}
	}
	return strings.TrimSuffix(text.String(), "\n")
}

func writeVerification(w io.Writer, s *api.Store, asJSON bool) (err error) {
	v := s.Verification
	if s.Conditions == nil && s.Tenants != nil && len(v.Omitted) == 0 { // an earlier release does not record them
		v.Omitted = s.Tenants.Failing
	}

	if asJSON {
		err = writeJSON(w, v)
	} else {
		escapeNewlines(v)
		_, err = io.WriteString(w, "Store "+s.Name+": "+health.FormatVerificationResult(v)+".\n"+adviceAfterVerification(s))
	}

	if err == nil && (v.Differences() > v.Repaired || len(v.Omitted) > 0) {
		return errReported
	}
	return err
}

func adviceAfterVerification(s *api.Store) (advice string) {
	v := s.Verification

	switch {
	case v.Unrepaired() > 0 && !s.HasUnrepairedDocuments():
		advice = "The store rejected these documents, so a repair cannot fix them. To see why: kafkasync store list\n"
	case v.Differences() > 0 && !v.Repair:
		advice = "To fix: kafkasync store verify " + s.Name + " --repair\n"
	}

	if len(v.Omitted) > 0 {
		advice += "To see why the query fails for a tenant: kafkasync store list\n"
	}
	return advice
}
