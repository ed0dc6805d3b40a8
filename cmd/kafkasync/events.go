package main

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
)

// momentLayout formats the time of an event, or of a problem's start.
const momentLayout = "2006-01-02 15:04:05 UTC"

func newEventsCmd() *cobra.Command {
	var r nodeClientFlags
	var store string

	cmd := &cobra.Command{
		Use:   "events",
		Short: "Show what has happened: problems, leader changes, reindexes, commands",
		Long: `Shows the cluster's last 500 events, the oldest first: problems that began or ended,
leader changes, gaps, initial loads and reindexes, operators' commands and reloads.
The events survive restarts, and a node shows them even if it has no leader.

No event quotes row data. The details of an event are shown only if the config file has
http.token or http.read_token.`,
		Example: `  kafkasync events
  kafkasync events --store search
  kafkasync events --json | jq '.[] | select(.kind == "command")'`,
		Args: cobra.NoArgs,
		RunE: r.withNodeClient(func(cmd *cobra.Command, _ []string, node *client.Client) error {
			events, err := node.Events(cmd.Context())
			if err != nil {
				return err
			}

			if store != "" {
				events = api.EventsOfStore(events, store)
			}
			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), api.EmptyIfNil(events))
			}
			return writeEvents(cmd.OutOrStdout(), events)
		}),
	}

	r.addFlags(cmd)
	cmd.Flags().StringVar(&store, "store", "", "show only the events of the store `NAME`")
	return cmd
}

func writeEvents(w io.Writer, events []api.Event) error {
	if len(events) == 0 {
		_, err := io.WriteString(w, "There are no events.\n")
		return err
	}

	escapeNewlines(&events)
	rows := [][]string{{"TIME", "KIND", "EVENT"}}
	for i := range events {
		e := &events[i]

		what := e.Text
		if e.Detail != "" {
			what = e.Text + "\n  " + withLabel("details", e.Detail)
		}
		rows = append(rows, []string{e.Time.UTC().Format(momentLayout), string(e.Kind), what})
	}

	var text strings.Builder
	appendTable(&text, rows)
	_, err := io.WriteString(w, text.String())
	return err
}
