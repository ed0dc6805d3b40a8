package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/worker"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func newStoreExplainCmd() *cobra.Command {
	var r nodeClientFlags
	var repair, preview bool
	cmd := &cobra.Command{
		Use:   "explain STORE ID",
		Short: "Show why a document is missing or differs from the query",
		Long: `Prints the document that the store's query returns for an id, the stored document, the
fields that differ, and the reason. The exit code is 1 if the document is left stale or
rejected.

The command uses the running query, and says so if you have edited the query since.

If no node is running, or with --preview, the command runs the query as it is written now,
and does not read the target. Use this to work on a query before indexing anything.`,
		Example: "  kafkasync store explain search 42\n  kafkasync store explain search 42 --repair",
		Args:    requireArgs("STORE", "ID"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if preview && (repair || r.address != "") {
				return usageErrorf("--preview uses no node, so it cannot be combined with --repair or --address")
			}

			request := api.ExplainDocument{Store: args[0], ID: args[1], Repair: repair}
			explain := r.explainDocument
			if preview {
				explain = r.previewDocument
			}
			found, err := explain(cmd, request)
			if err != nil {
				return err
			}

			if r.asJSON {
				err = writeJSON(cmd.OutOrStdout(), found)
			} else {
				_, err = io.WriteString(cmd.OutOrStdout(), formatExplanation(found, request))
			}

			if err == nil && !found.Repaired && (found.Differs || found.Reason == record.ReasonRejected) {
				return errReported
			}
			return err
		},
	}

	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.completeStoreNames
	cmd.Flags().BoolVar(&repair, "repair", false, "also rewrite the document, or delete it if the query does not return it")
	cmd.Flags().BoolVar(&preview, "preview", false, "run the config file's query, even if a node is running")
	return cmd
}

func (f *nodeClientFlags) explainDocument(cmd *cobra.Command, request api.ExplainDocument) (record.Explanation, error) {
	node, err := f.newClient(cmd, "http.token")
	if err != nil {
		return record.Explanation{}, err
	}

	status, err := node.Status(cmd.Context())
	if !request.Repair && f.address == "" && kafkasync.Unreachable(err) {
		_, fault := kafkasync.FaultOf(err)
		cmd.PrintErrln("This is a preview, because " + fault.What + ".")
		return f.previewDocument(cmd, request)
	}
	f.reportIfQueryDiffers(cmd, status.Status.Stores, request.Store)

	result, err := node.Execute(cmd.Context(), storeAPIPath(request.Store, "explain"), request)
	switch {
	case err != nil:
		return record.Explanation{}, err
	case result.Explanation == nil:
		return record.Explanation{}, errors.New("the node's response has no explanation")
	}
	return *result.Explanation, nil
}

// reportIfQueryDiffers tells the user who has edited a query that the explanation ignores the edit.
func (f *nodeClientFlags) reportIfQueryDiffers(cmd *cobra.Command, stores []api.Store, name string) {
	cfg, err := loadPartialConfig(cmd, f.file, "cluster.nodes", "http.listen", "stores.query", "stores.query_file")
	if err != nil || f.address != "" && !isConfiguredNodeAddress(cfg, f.address) {
		return // an unlisted node gets no token for its status, and hides its queries
	}

	configured := slicesx.Find(cfg.Stores, func(s config.Store) bool { return s.Name == name })
	running := slicesx.Find(stores, func(s api.Store) bool { return s.Name == name && s.Generation != "" })
	if configured == nil || running == nil || running.Query == strings.TrimSpace(configured.Query) {
		return
	}

	cmd.PrintErrf("The query in %s differs from the running query, which this command uses.\n"+
		"To try the new query, add --preview. It takes effect after 'kafkasync reload' and a reindex.\n\n",
		cmp.Or(configured.QueryFile, "the config file"))
}

// reportIfOnlyOrderDiffers explains the first example of a verification. A verification compares
// hashes, so it cannot tell a stale document from one whose values are in a different order.
func reportIfOnlyOrderDiffers(cmd *cobra.Command, node *client.Client, s *api.Store) {
	v := s.Verification
	if v.Repair || v.Different == 0 || len(v.Examples) == 0 {
		return
	}

	result, err := node.Execute(cmd.Context(), storeAPIPath(s.Name, "explain"), api.ExplainDocument{Store: s.Name, ID: v.Examples[0]})
	if found := result.Explanation; err == nil && found != nil && found.OrderOnly {
		escapeNewlines(found)
		cmd.PrintErrf("In the document %s, only the order within %s differs. A repair does not last if an aggregate in the query "+
			"lacks an ORDER BY: see 'kafkasync check'.\n", found.ID, strings.Join(found.Fields, ", "))
	}
}

func (f *nodeClientFlags) previewDocument(cmd *cobra.Command, request api.ExplainDocument) (record.Explanation, error) {
	path, err := findConfigFile(cmd, f.file)
	if err != nil {
		return record.Explanation{}, err
	}
	cfg, err := loadConfig(cmd.Context(), path, path)
	if err != nil {
		return record.Explanation{}, err
	}
	return worker.Preview(cmd.Context(), cfg, request.Store, request.ID)
}

func formatExplanation(found record.Explanation, request api.ExplainDocument) string {
	escapeNewlines(&found)
	text := found.Summary() + "\n"
	if len(found.Fields) > 0 {
		text += "Fields that differ: " + strings.Join(found.Fields, ", ") + "\n"
	}

	repairable := found.Reason == record.ReasonEdited || found.Reason == record.ReasonPass ||
		found.Reason == record.ReasonDrift && !found.OrderOnly
	if repairable && !request.Repair {
		request.Repair = true
		text += "To fix: " + request.CommandLine() + "\n"
	}

	if found.Omitted {
		return text + "\nThe documents are too large to show; --preview prints the query's document.\n"
	}
	text += "\nThe query returns: " + formatDocument(found.Query)
	if found.Compared {
		text += "\nThe target has: " + formatDocument(found.Stored)
	}
	return text
}

// formatDocument indents a document, and sorts its fields so that two documents line up.
func formatDocument(body json.RawMessage) string {
	var value any
	var text strings.Builder
	decoder := json.NewDecoder(bytes.NewReader(body))
	if decoder.UseNumber(); decoder.Decode(&value) != nil || writeJSON(&text, value) != nil {
		return "no document\n"
	}
	return text.String()
}
