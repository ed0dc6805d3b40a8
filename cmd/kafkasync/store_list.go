package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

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
	const maxRejected = 10

	rows := [][]string{{"STORE", "TABLE", "STATE", "DOCUMENTS", "BEHIND", "PROCESSES", "STALE"}}
	for i := range stores {
		s := &stores[i]
		rows = append(rows, []string{
			s.Name, s.Table, s.Shown(), s.DocumentsText(), human.Seconds(s.LagSeconds), strconv.Itoa(s.Processes), s.StaleText(),
		})
	}
	appendTableIfNotEmpty(text, rows)

	for i := range stores {
		s := &stores[i]
		var lines []string
		for _, a := range health.ProgressLinesOfStore(s) {
			lines = append(lines, "Store "+s.Name+" "+a.Text)
		}
		// Skip the first rejected document, which the list of problems already shows.
		for _, r := range s.Rejected[min(1, len(s.Rejected)):min(maxRejected, len(s.Rejected))] {
			lines = append(lines, fmt.Sprintf("Store %s also rejected document %s: %s", s.Name, r.ID, r.Why))
		}
		if len(lines) > 0 {
			text.WriteString("\n" + strings.Join(lines, "\n") + "\n")
		}
	}
}
