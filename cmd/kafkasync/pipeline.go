package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/api/client"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
)

func newPipelineCmd() *cobra.Command {
	return newParentCmd("pipeline", "Pause, resume or drop a pipeline", "",
		"  kafkasync pipeline pause shop\n  kafkasync pipeline drop shop",
		newPipelineActionCmd("pause", "Pause a pipeline for maintenance", pauseText, api.Pause{}),
		newPipelineActionCmd("resume", "Resume a paused or stopped pipeline from its saved position", "", api.Resume{}),
		newPipelineDropCmd())
}

const pauseText = `Pauses a pipeline on all nodes until you run 'kafkasync pipeline resume'. The pause
survives restarts. The pipeline later resumes from its saved position. Nothing is lost
as long as the server retains the WAL or binlog.

Postgres retains WAL for a paused pipeline, and this WAL can fill the server's disk.
'kafkasync status' shows how much WAL is retained. MySQL and MariaDB purge binlog files
when they expire, even if the pipeline still needs them.

Delay messages for changes published before the pause are still sent.`

// newPipelineActionCmd returns the command 'kafkasync pipeline ACTION', such as pause or resume.
// The command sends request to the pipeline's HTTP endpoint for that action.
func newPipelineActionCmd(action, short, long string, request any) *cobra.Command {
	return asAdminAPICommand(&cobra.Command{
		Use:     action + " PIPELINE",
		Short:   short,
		Long:    long,
		Example: "  kafkasync pipeline " + action + " shop",
		Args:    requireArgs("PIPELINE"),
	}, (*nodeClientFlags).completePipelineNames, func(args []string) (string, any) { return pipelineAPIPath(args[0], action), request })
}

func newPipelineDropCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "drop PIPELINE",
		Short: "Drop a pipeline's replication slot, publication and saved position",
		Long: `Stops a pipeline and, on Postgres, drops its replication slot and publication, which
releases the retained WAL. The cluster deletes the pipeline's saved position, its list of
captured tables and its gaps (missed changes). Topics, messages and consumers are not
affected.

The command then lists what remains, with the statements that remove it, and runs none of
them: the topics that no other pipeline or installation uses, the consumer groups that
read only those, and replica identities that no other publication needs. Keep that
output, because the command cannot be repeated.

Afterwards, remove the pipeline from the config file of every node. If a node restarts
with the pipeline in its config file and becomes the leader, the pipeline starts from
scratch at the current position.

You can also drop a pipeline that is no longer in the config file, for example after a
rename. kafkasync then looks for its slot on the other pipelines' database servers.`,
		Example: `  kafkasync pipeline drop shop
  kafkasync pipeline drop shop --yes`,
		Args: requireArgs("PIPELINE"),
	}, (*nodeClientFlags).completePipelineNames, func(args []string, dry bool) (path string, request any) {
		return pipelineAPIPath(args[0], "drop"), api.Drop{DryRun: dry}
	})
}

func newTableCmd() *cobra.Command {
	return newParentCmd("table", "Forget a table that is no longer captured", "",
		"  kafkasync table forget shop public.products", newTableForgetCmd())
}

func newTableForgetCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget PIPELINE TABLE",
		Short: "Forget a table that was dropped, or that the config file no longer captures",
		Long: `Removes a table from the pipeline's list of captured tables, and deletes the record of
its gaps (missed changes). If a table rule in the config file still matches the table,
the command is rejected. Remove the rule and restart the node first.

The table stays in the publication, which may have other subscribers. The command prints
the SQL that removes the table from the publication.

For a dropped table, the command declines the truncate that its consumers would get. With
--truncate, they get it now, even if the delete guard holds it. TABLE may then be a pattern.`,
		Example: `  kafkasync table forget shop public.products
  kafkasync table forget shop public.products --yes
  kafkasync table forget shop 'acme.*' --truncate --yes`,
		Args: requireArgs("PIPELINE", "TABLE"),
	}
	truncate := cmd.Flags().Bool("truncate", false, "remove the rows of a dropped table from its consumers")

	return asDestructiveAdminCommand(cmd, (*nodeClientFlags).completePipelineNames, func(args []string, dry bool) (path string, request any) {
		return "/api/tables/forget", api.ForgetTable{Pipeline: args[0], Table: args[1], Truncate: *truncate, DryRun: dry}
	})
}

func newGapCmd() *cobra.Command {
	return newParentCmd("gap", "Close a table's gaps (missed changes) manually", "",
		"  kafkasync gap close shop public.products", newGapCloseCmd())
}

func newGapCloseCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "close PIPELINE TABLE",
		Short: "Mark a table's gaps (missed changes) as closed",
		Long: `Deletes the record of a table's gaps: ranges of changes that were not published. A
backfill normally closes a gap automatically, by republishing the table's rows. Use this
command if you have repaired the gap without a backfill. The command publishes nothing.`,
		Example: `  kafkasync gap close shop public.products
  kafkasync gap close shop public.products --yes`,
		Args: requireArgs("PIPELINE", "TABLE"),
	}, (*nodeClientFlags).completePipelineNames, func(args []string, dry bool) (path string, request any) {
		return "/api/gaps/close", api.CloseGap{Pipeline: args[0], Table: args[1], DryRun: dry}
	})
}

func newPositionCmd() *cobra.Command {
	return newParentCmd("position", "Show or move the position from which a pipeline reads",
		"The position is a location in the WAL or binlog. Everything committed before it has\n"+
			"been published. After a restart or a failover, the pipeline resumes at this position.",
		"  kafkasync position show shop\n"+
			"  kafkasync position set shop 7380012345678901234:1:0/16B3748", newPositionShowCmd(), newPositionSetCmd())
}

func newPositionShowCmd() *cobra.Command {
	var r nodeClientFlags

	cmd := &cobra.Command{
		Use:   "show PIPELINE",
		Short: "Print a pipeline's position and the node that runs the pipeline",
		Example: `  kafkasync position show shop
  kafkasync position show shop --json | jq -r .position`,
		Args: requireArgs("PIPELINE"),
		RunE: r.withNodeClient(func(cmd *cobra.Command, args []string, node *client.Client) error {
			answer, err := node.Status(cmd.Context())
			if err != nil {
				return err
			}
			p, err := findPipeline(answer.Status, args[0])
			if err != nil {
				return err
			}

			at := positionJSON{Pipeline: p.Name, Position: p.Position, Holder: p.Holder, Epoch: p.Epoch}
			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), at)
			}
			return writePosition(cmd.OutOrStdout(), at)
		}),
	}

	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.completePipelineNames
	return cmd
}

func newPositionSetCmd() *cobra.Command {
	return asDestructiveAdminCommand(&cobra.Command{
		Use:   "set PIPELINE POSITION",
		Short: "Move a pipeline's position backward or forward",
		Long: `Restarts a pipeline at another position. The database server must still have the WAL or
binlog from that position on. Moving backward republishes the changes between the two
positions. Moving forward skips those changes, and records a gap (missed changes) for
each captured table.

Write POSITION as 'kafkasync position show' prints it. On Postgres, the format is
SYSTEM_ID:TIMELINE:LSN.`,
		Example: `  kafkasync position set shop 7380012345678901234:1:0/16B3748
  kafkasync position set shop 7380012345678901234:1:0/16B3748 --yes`,
		Args: requireArgs("PIPELINE", "POSITION"),
	}, (*nodeClientFlags).completePipelineNames, func(args []string, dry bool) (path string, request any) {
		return pipelineAPIPath(args[0], "position"), api.SetPosition{Position: args[1], DryRun: dry}
	})
}

// positionJSON is the --json output of 'kafkasync position show'.
type positionJSON struct {
	Pipeline string `json:"pipeline"`
	Position string `json:"position"` // "" before the first start
	Holder   string `json:"holder"`   // the node with the lease; "" if none
	Epoch    uint64 `json:"epoch"`
}

func writePosition(w io.Writer, p positionJSON) error {
	var text strings.Builder
	appendTable(&text, [][]string{
		{"pipeline", p.Pipeline},
		{"position", cmp.Or(p.Position, "none yet")},
		{"node", cmp.Or(p.Holder, "none")},
		{"epoch", strconv.FormatUint(p.Epoch, 10)},
	})

	if p.Position == "" {
		text.WriteString("\nThe pipeline has no position yet. The position is set when the pipeline next starts.\n")
	} else {
		text.WriteString("\nEverything committed before this position has been published, except for the gaps\n" +
			"(missed changes) that 'kafkasync status' shows. Position formats:\n" +
			"  Postgres  SYSTEM_ID:TIMELINE:LSN\n" +
			"  MySQL     mysql:GTIDS, or file:SERVER:FILE:OFFSET if gtid_mode is OFF\n" +
			"  MariaDB   mariadb:GTIDS\n")
	}

	_, err := io.WriteString(w, text.String())
	return err
}

// findPipeline finds a pipeline in the status of a node.
func findPipeline(s api.Status, name string) (api.Pipeline, error) {
	var names []string
	for _, p := range s.Pipelines {
		if p.Name == name {
			return p, nil
		}
		names = append(names, p.Name)
	}
	fix := typo.DidYouMean(name, names, "the node's pipelines are: "+strings.Join(names, ", "))
	return api.Pipeline{}, &kafkasync.Fault{What: fmt.Sprintf("there is no pipeline %s", name), Fix: fix}
}

func newRecoverCmd() *cobra.Command {
	var request api.Recover

	cmd := asAdminAPICommand(&cobra.Command{
		Use:   "recover PIPELINE (--new-slot | --adopt-slot [--nothing-missed] | --skip-to POSITION --accept-gap)",
		Short: "Restart a stopped pipeline, and record the lost changes as gaps",
		Long: `Restarts a pipeline that cannot resume automatically, because the WAL or binlog that it
needs is missing or unreadable. The pipeline's error in 'kafkasync status' says which of
the three flags to use.

  --new-slot    replace a missing or unusable replication slot with a new slot,
                and start at the current position. On MySQL and MariaDB, which
                have no slots, start at the end of the binlog
  --adopt-slot  take over the existing replication slot, and resume from the
                position of that slot. Stores that were never loaded also take
                over their indexes, Postgres tables and Redis prefixes
  --skip-to     resume at the given position in the same WAL or binlog

The skipped changes are not published. They are recorded as a gap for each captured
table; this command and 'kafkasync status' show the gaps. Once the pipeline streams,
backfills close the gaps, unless backfills are off. Postgres creates a new slot only
after all open transactions have ended; changes made until then are also in the gap.

With --adopt-slot, --nothing-missed records no gap, and resends no table. You vouch that
the pipeline has read every change of the previous server, and that the slot is older
than the first write on this one. kafkasync cannot check that. See
docs/operations/database-upgrade.md for pg_upgrade and for a logical cutover.

There is no dry run. The command is rejected if the pipeline is streaming. If the
pipeline is waiting but has not lost its WAL or binlog, the command requires
--accept-gap, because the pipeline may still resume without loss.`,
		Example: `  kafkasync recover shop --new-slot
  kafkasync recover shop --adopt-slot
  kafkasync recover shop --adopt-slot --nothing-missed
  kafkasync recover shop --skip-to 7380012345678901234:1:0/16B3748 --accept-gap`,
		Args: requireArgs("PIPELINE"),
		PreRunE: func(*cobra.Command, []string) error {
			if !request.HasOneMode() {
				return usageErrorf("recover needs exactly one of the flags --new-slot, --adopt-slot or --skip-to")
			}
			if request.NothingMissed && !request.AdoptSlot {
				return usageErrorf("--nothing-missed needs --adopt-slot")
			}
			if request.SkipTo != "" && !request.AcceptGap {
				return usageErrorf("--skip-to skips all unpublished changes before %s: add --accept-gap to confirm", request.SkipTo)
			}
			return nil
		},
	}, (*nodeClientFlags).completePipelineNames, func(args []string) (string, any) { return pipelineAPIPath(args[0], "recover"), request })

	flags := cmd.Flags()
	flags.BoolVar(&request.NewSlot, "new-slot", false,
		"start from scratch at the current position; on Postgres, with a new replication slot")
	flags.BoolVar(&request.AdoptSlot, "adopt-slot", false, "resume from the existing replication slot")
	flags.BoolVar(&request.NothingMissed, "nothing-missed", false, "with --adopt-slot: vouch that no change was missed, and resend no table")
	flags.StringVar(&request.SkipTo, "skip-to", "", "skip ahead to `POSITION` in the WAL or binlog; requires --accept-gap")
	flags.BoolVar(&request.AcceptGap, "accept-gap", false, "confirm that unpublished changes may be skipped")
	return cmd
}
