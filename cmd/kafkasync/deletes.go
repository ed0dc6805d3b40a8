package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/source"
)

func newDeletesCmd() *cobra.Command {
	var r nodeClientFlags
	var request api.DecideDeletes

	cmd := &cobra.Command{
		Use:   "deletes",
		Short: "List and approve the deletes that the delete guard withholds",
		Long: `Lists the mass deletes that await your approval: those of stores, of tables that have
shrunk, and of dropped tables. Each has an ID, which approves only the deletes that were
listed. If they have grown since, the approval is refused.`,
		Example: `  kafkasync deletes
  kafkasync deletes --approve 5d41402abc4b-900`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cmd.Flags().Changed("approve") || cmd.Flags().Changed("decline") {
				return r.sendRequestAndPrintResult(cmd, "/api/deletes", request)
			}

			node, err := r.newClient(cmd)
			if err != nil {
				return err
			}
			status, err := node.LeaderStatus(cmd.Context())
			if err != nil {
				return err
			}

			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), api.EmptyIfNil(status.WithheldDeletes))
			}
			escapeNewlines(&status)
			return writeDeletes(cmd.OutOrStdout(), status.WithheldDeletes)
		},
	}

	r.addFlags(cmd)
	cmd.Flags().StringSliceVar(&request.Approve, "approve", nil, "carry out the deletes with `ID,...`")
	cmd.Flags().StringSliceVar(&request.Decline, "decline", nil, "let the consumers keep the rows of the dropped tables with `ID,...`")
	return cmd
}

func writeDeletes(w io.Writer, all []api.WithheldDeletes) error {
	var text strings.Builder
	if len(all) == 0 {
		text.WriteString("No deletes are withheld.\n")
	}

	for i := range all {
		d := &all[i]
		ids := []string{d.ID}
		if i > 0 {
			text.WriteByte('\n')
		}

		fmt.Fprintf(&text, "Pipeline %s: %s\n  why:        %s\n", d.Pipeline, d.What(), d.Why)
		fmt.Fprintf(&text, "  to delete:  %s\n", api.DecideDeletes{Approve: ids}.CommandLine())
		if d.Kind == api.DeletesOfDrop {
			fmt.Fprintf(&text, "  to keep:    %s\n", api.DecideDeletes{Decline: ids}.CommandLine())
		}
	}

	_, err := io.WriteString(w, text.String())
	return err
}

// deletesTableRows returns the short list of 'kafkasync status'.
func deletesTableRows(all []api.WithheldDeletes) [][]string {
	const maxListed = 20

	rows := [][]string{{"PIPELINE", "WITHHELD DELETES"}}
	for i := range all[:min(len(all), maxListed)] {
		rows = append(rows, []string{all[i].Pipeline, all[i].What()})
	}
	if more := len(all) - maxListed; more > 0 {
		rows = append(rows, []string{fmt.Sprintf("and %d more", more), source.DeletesCommand + " lists them all"})
	}
	return rows
}
