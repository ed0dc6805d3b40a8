package main

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

func newBackfillCmd() *cobra.Command {
	return newParentCmd("backfill", "Publish existing rows (snapshot): start, list, pause, resume, cancel", "",
		`  kafkasync backfill start shop --table public.products --watch
  kafkasync backfill list`,
		newBackfillStartCmd(), newBackfillListCmd(),
		newBackfillActionCmd("pause", "Pause a backfill", ""),
		newBackfillActionCmd("resume", "Resume a paused backfill", ""),
		newBackfillActionCmd("cancel", "Cancel a backfill", "Rows that were already published stay in Kafka. "+
			"If the backfill was repairing a gap\n(missed changes), the gap stays open.\nCanceling a failed backfill clears its error "+
			"from the status."))
}

func newBackfillStartCmd() *cobra.Command {
	var r nodeClientFlags
	var request api.StartBackfill
	var follow bool

	cmd := &cobra.Command{
		Use:   "start PIPELINE --table TABLE",
		Short: "Publish the existing rows of a table (snapshot)",
		Long: `Publishes the id of every row of a table as a message with op=r, so that consumers can
load or check an index. Live changes from the WAL or binlog take priority.
A final message, the sweep, lets stores and consumers delete the rows that are no longer
in the table. With --id, only those ids are published, even if their rows do not exist.
Without --where, --id, --for and --guarded, this approves the deletes that the delete guard
withholds. If the same backfill is still unfinished, it starts over.
The backfill resumes automatically after an outage of nodes, the database or Kafka.`,
		Example: `  kafkasync backfill start shop --table public.products --watch
  kafkasync backfill start shop --table 'public.*' --rate 5000
  kafkasync backfill start shop --table public.orders --where "created_at > now() - interval '1 day'"
  kafkasync backfill start shop --table public.products --id 42 --id 43 --watch
  kafkasync backfill start shop --table public.products --for indexer-2`,
		Args: requireArgs("PIPELINE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if request.Table == "" {
				return usageErrorf("--table is required: use --table schema.table, or --table 'schema.*' for several tables")
			}
			request.Pipeline = args[0]

			if !follow {
				return r.sendRequestAndPrintResult(cmd, "/api/backfills", request)
			}

			node, err := r.newClient(cmd, "http.token")
			if err != nil {
				return err
			}
			result, err := node.Execute(cmd.Context(), "/api/backfills", request)
			if err != nil {
				return err
			}
			printWarning(cmd, &result)
			return watchBackfills(cmd.Context(), node, cmd.OutOrStdout(), r.asJSON, backfillIDs(result.Backfills))
		},
	}

	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.completePipelineNames

	flags := cmd.Flags()
	flags.StringVar(&request.Table, "table", "", "the `TABLE` as schema.table; the wildcards * and ? select several tables")
	flags.StringVar(&request.Where, "where", "", "publish only rows that match this `SQL` condition; "+
		"a filtered backfill does not tell consumers to purge deleted rows")
	flags.StringArrayVar(&request.IDs, "id", nil, "publish only this `ID`, such as 42 or '[\"acme\",7]'; may be repeated")
	flags.BoolVar(&request.New, "new", false, newFlagUsage)
	flags.StringVar(&request.For, "for", "", "publish the rows for consumer `NAME` only; "+
		"other consumers skip them if they use the Go library")
	flags.IntVar(&request.Rate, "rate", 0, "publish at most `N` rows per second for each table; "+
		"the rate never exceeds backfill_rate in the config file")
	flags.BoolVar(&request.Guarded, "guarded", false, "approve no deletes: the delete guard applies to this backfill")
	flags.BoolVarP(&follow, "watch", "w", false, "show progress until the backfill ends")
	return cmd
}

// printWarning prints the warning of a result whose text is not shown.
func printWarning(cmd *cobra.Command, result *api.Result) {
	if result.Warning != "" {
		cmd.PrintErrln(wrapText(result.Warning, 80))
	}
}

func newBackfillListCmd() *cobra.Command {
	var r nodeClientFlags
	var follow bool

	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List backfills and their progress",
		Example: "  kafkasync backfill list\n  kafkasync backfill list --json",
		Args:    cobra.NoArgs,
		RunE: r.withNodeClient(func(cmd *cobra.Command, _ []string, node *client.Client) error {
			if follow {
				return watchBackfills(cmd.Context(), node, cmd.OutOrStdout(), r.asJSON, nil)
			}

			status, err := node.LeaderStatus(cmd.Context())
			if err != nil {
				return err
			}
			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), api.EmptyIfNil(status.Backfills))
			}
			escapeNewlines(&status)
			return writeBackfills(cmd.OutOrStdout(), &status)
		}),
	}

	r.addFlags(cmd)
	cmd.Flags().BoolVarP(&follow, "watch", "w", false, "poll every second until all backfills have ended, "+
		"except recurring backfills (the refresh setting)")
	return cmd
}

func newBackfillActionCmd(action, short, long string) *cobra.Command {
	var group string

	cmd := asAdminAPICommand(&cobra.Command{
		Use:     action + " ID",
		Short:   short,
		Long:    long,
		Example: "  kafkasync backfill " + action + " 7\n  kafkasync backfill " + action + " --for indexer",
		Args: func(cmd *cobra.Command, args []string) error {
			if group != "" {
				return cobra.NoArgs(cmd, args)
			}
			if err := requireArgs("ID")(cmd, args); err != nil {
				return err
			}

			if _, err := strconv.ParseUint(args[0], 10, 64); err != nil {
				return usageErrorf("%q is not a backfill ID: 'kafkasync backfill list' shows the IDs", args[0])
			}
			return nil
		},
	}, nil, func(args []string) (string, any) {
		if group != "" {
			return "/api/backfills/" + action, api.ChangeBackfillState{For: group}
		}
		return "/api/backfills/" + args[0] + "/" + action, struct{}{}
	})

	cmd.Flags().StringVar(&group, "for", "", action+" all unfinished backfills for consumer `NAME`, in place of an ID")
	return cmd
}

// formatProgressLine formats a backfill as one line, with a progress bar if the row count is known.
func formatProgressLine(b *api.Backfill) string {
	const width = 24
	share := b.Share()
	line := fmt.Sprintf("%s  %s  %s", b.Table, b.State, b.Progress())
	if share >= 0 && b.State != "failed" {
		full := int(share * width)
		bar := strings.Repeat("#", full) + strings.Repeat(".", width-full)
		line = fmt.Sprintf("%s  [%s] %3.0f%%  %s", b.Table, bar, 100*share, b.Progress())
	}

	if left := formatRateAndTimeLeft(b); left != "" {
		line += "  " + left
	}
	if b.Error != "" {
		line += "  " + b.Error
	}
	return line
}

// formatRateAndTimeLeft returns the rate and the estimated remaining time; "" if they are
// unknown.
func formatRateAndTimeLeft(b *api.Backfill) string {
	left := b.TimeLeft()
	if left == 0 {
		return ""
	}
	return fmt.Sprintf("%s rows/s, %s left", human.WithCommas(int64(b.RowsPerSecond)), human.Duration(left.Round(time.Second).Milliseconds()))
}

// writeBackfills prints all backfills, and the tables whose backfill has not started yet.
func writeBackfills(w io.Writer, s *api.Status) error {
	var text strings.Builder
	if len(s.Backfills) > 0 {
		appendTable(&text, backfillTableRows(s.Backfills))
	}
	text.WriteString(formatUnstartedBackfills(s))
	if text.Len() == 0 {
		text.WriteString("There are no backfills.\n")
	}

	_, err := io.WriteString(w, text.String())
	return err
}

// formatUnstartedBackfills returns a line that names the tables whose backfill has not started yet;
// "" if there are none. A backfill is listed only once it has started, and an open transaction can
// delay that for hours.
func formatUnstartedBackfills(s *api.Status) string {
	seen := map[[2]string]bool{}
	for i := range s.Backfills {
		if b := &s.Backfills[i]; b.State == "running" && b.Where == "" && b.For == "" && b.Why != "refresh" {
			seen[[2]string{b.Pipeline, b.Table}] = true
		}
	}

	var tables []string
	for _, g := range s.Gaps {
		if key := [2]string{g.Pipeline, g.Table}; g.Closing && g.To != "" && !seen[key] {
			seen[key] = true
			tables = append(tables, g.Table)
		}
	}

	if len(tables) == 0 {
		return ""
	}
	return "The backfill of " + human.ListUpTo(tables, 3) + " has not started yet.\n"
}

func backfillTableRows(all []api.Backfill) [][]string {
	rows := [][]string{{"BACKFILL", "PIPELINE", "TABLE", "WHY", "STATE", "ROWS", ""}}
	for i := range all {
		b := &all[i]
		note := formatRateAndTimeLeft(b)
		if b.Error != "" {
			note = wrapText(b.Error, 72)
		} else if b.AwaitsPipeline {
			note = "its pipeline is not running"
		}

		rows = append(rows, []string{strconv.FormatUint(b.ID, 10), b.Pipeline, b.Label(), b.TriggerText(), b.Shown(), b.Progress(), note})
	}
	return rows
}

// maxListedBackfills is the maximum number of backfills that 'kafkasync status' lists.
const maxListedBackfills = 20

// activeBackfills returns the backfills that 'kafkasync status' lists: those that are running,
// paused, or have an error. A refresh (a recurring backfill) is always running, so it is listed
// only with an error. The error text is omitted, because the list of problems shows it.
func activeBackfills(all []api.Backfill) []api.Backfill {
	var shown []api.Backfill
	for _, b := range all {
		if b.Error != "" || b.Why != "refresh" && (b.State == "running" || b.State == "paused") {
			b.State = b.Shown()
			b.LastError = api.LastError{}
			shown = append(shown, b)
		}
	}
	return shown[:min(len(shown), maxListedBackfills)]
}

func backfillIDs(all []api.Backfill) (ids []uint64) {
	for i := range all {
		ids = append(ids, all[i].ID)
	}
	return ids
}
