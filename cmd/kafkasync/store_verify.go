package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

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
	cmd.Flags().BoolVar(&request.Repair, "repair", false,
		"fix the differences: rewrite missing and outdated documents, and delete extra documents, even those that the delete guard holds")
	return cmd
}

// awaitVerification polls the named store until the verification with the given id has ended, and
// returns the store's status. Meanwhile it prints the progress, or the store's current error.
func awaitVerification(ctx context.Context, node *client.Client, progress io.Writer, name string, id int) (*api.Store, error) {
	for printed := ""; wait.For(ctx, watchInterval/5); {
		status, err := node.LeaderStatus(ctx)
		s := slicesx.Find(status.Stores, func(s api.Store) bool { return s.Name == name })

		now := ""
		switch {
		case err != nil: // the verification survives the loss of a node
			now = err.Error()
		case s == nil:
			return nil, fmt.Errorf("the verification was canceled, because store %s was removed", name)
		case s.Verification == nil, s.Verification.ID > id:
			return nil, errors.New("the verification was canceled, because another verification or a reindex of the store was started")
		case !s.Verification.IsRunning() && s.Verification.ID == id:
			return s, nil
		case s.Error != "":
			escapeNewlines(s)
			now = describeObstacles(s)
		case isTerminal(progress):
			now = human.Pluralize(int(s.Verification.Checked), "document") + " compared"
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
	for _, c := range s.Conditions {
		if c.Stops() {
			appendProblem(&text, new(health.ProblemOf(s, &c)))
		}
	}
	return strings.TrimSuffix(text.String(), "\n")
}

func writeVerification(w io.Writer, s *api.Store, asJSON bool) (err error) {
	v := s.Verification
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
