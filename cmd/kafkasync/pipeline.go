package main

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/typo"
)

func newPipeline() *cobra.Command {
	return family("pipeline", "Pause a pipeline for maintenance, or drop one that is no longer wanted", "",
		"  kafkasync pipeline pause shop\n  kafkasync pipeline drop shop",
		newPipelineOrder("pause", "Read and publish nothing until the pipeline is resumed", pauseText, api.Pause{}),
		newPipelineOrder("resume", "Let a pipeline that is paused or has stopped go on where it was", "", api.Resume{}),
		newPipelineDrop())
}

const pauseText = `Makes a pipeline read and publish nothing, on any node, also after a restart, until
'kafkasync pipeline resume'. It then goes on where it was, and nothing is lost as long as
the server keeps its log.

A Postgres keeps its log for the pipeline meanwhile, which fills its disk: 'kafkasync status'
shows how much it is. A MySQL or MariaDB deletes its log after some days, needed or not.

Messages that were published before come again after their delay, also during the pause.`

// newPipelineOrder returns the command that sends order to the route do of a pipeline.
func newPipelineOrder(do, short, long string, order any) *cobra.Command {
	return ordering(&cobra.Command{
		Use: do + " PIPELINE", Short: short, Long: long, Example: "  kafkasync pipeline " + do + " shop", Args: needArgs("PIPELINE"),
	}, (*remote).pipelines, func(args []string) (string, any) { return pipelinePath(args[0], do), order })
}

func newPipelineDrop() *cobra.Command {
	return confirmed(&cobra.Command{
		Use:   "drop PIPELINE",
		Short: "Remove a pipeline's slot and publication, and forget its position",
		Long: `Stops a pipeline, removes its slot and its publication from a Postgres, so that
it no longer keeps its log for it, and makes the cluster forget the pipeline's
position, its covered tables and its gaps. Topics, messages and consumers stay as they are.

Afterwards take the pipeline out of the file of every node. Once a node leads that was
started again with it, the pipeline begins anew at the present.

It may also be one that the file does not name any more, because it was renamed. Its
slot is then looked for on the servers of the other pipelines.`,
		Example: `  kafkasync pipeline drop shop
  kafkasync pipeline drop shop --yes`,
		Args: needArgs("PIPELINE"),
	}, (*remote).pipelines, func(args []string, dry bool) (path string, order any) {
		return pipelinePath(args[0], "drop"), api.Drop{DryRun: dry}
	})
}

func newTable() *cobra.Command {
	return family("table", "Forget a table that is no longer to be published", "",
		"  kafkasync table forget shop public.products", newTableForget())
}

func newTableForget() *cobra.Command {
	return confirmed(&cobra.Command{
		Use:   "forget PIPELINE TABLE",
		Short: "End the coverage of a table that no rule captures any more",
		Long: `Makes the cluster forget that a pipeline covers a table, and the table's gaps. It is
refused while a rule of the file captures the table: take its rule out, and start
the node again, first.

The table stays in the publication, because somebody else may read that too;
the statement that takes it out is printed.`,
		Example: `  kafkasync table forget shop public.products
  kafkasync table forget shop public.products --yes`,
		Args: needArgs("PIPELINE", "TABLE"),
	}, (*remote).pipelines, func(args []string, dry bool) (path string, order any) {
		return "/api/tables/forget", api.Forget{Pipeline: args[0], Table: args[1], DryRun: dry}
	})
}

func newGap() *cobra.Command {
	return family("gap", "Close the gaps of a table by hand", "", "  kafkasync gap close shop public.products", newGapClose())
}

func newGapClose() *cobra.Command {
	return confirmed(&cobra.Command{
		Use:   "close PIPELINE TABLE",
		Short: "Mark the gaps of a table as closed",
		Long: `Makes the cluster forget the gaps of a table: changes that were not published. Gaps
close by themselves where backfills may read the table; this is for those that somebody
has filled in another way.`,
		Example: `  kafkasync gap close shop public.products
  kafkasync gap close shop public.products --yes`,
		Args: needArgs("PIPELINE", "TABLE"),
	}, (*remote).pipelines, func(args []string, dry bool) (path string, order any) {
		return "/api/gaps/close", api.CloseGap{Pipeline: args[0], Table: args[1], DryRun: dry}
	})
}

func newPosition() *cobra.Command {
	return family("position", "Show or move the position from which a pipeline reads",
		"The position is a place in the database's log. Whatever was committed before it has\n"+
			"been published; a pipeline that starts, on whichever node, reads on from there.",
		"  kafkasync position show shop\n"+
			"  kafkasync position set shop 7380012345678901234:1:0/16B3748", newPositionShow(), newPositionSet())
}

func newPositionShow() *cobra.Command {
	var r remote
	cmd := &cobra.Command{
		Use:   "show PIPELINE",
		Short: "Print the position of a pipeline, and who holds it",
		Example: `  kafkasync position show shop
  kafkasync position show shop --json | jq -r .position`,
		Args: needArgs("PIPELINE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			node, err := r.node(cmd)
			if err != nil {
				return err
			}
			answer, err := node.Status(cmd.Context())
			if err != nil {
				return err
			}
			p, err := pipelineNamed(answer.Status, args[0])
			if err != nil {
				return err
			}
			at := position{Pipeline: p.Name, Position: p.Position, Holder: p.Holder, Epoch: p.Epoch}
			if r.asJSON {
				return writeJSON(cmd.OutOrStdout(), at)
			}
			return writePosition(cmd.OutOrStdout(), at)
		},
	}
	r.addFlags(cmd)
	cmd.ValidArgsFunction = r.pipelines
	return cmd
}

func newPositionSet() *cobra.Command {
	return confirmed(&cobra.Command{
		Use:   "set PIPELINE POSITION",
		Short: "Move a pipeline to another position, back or on",
		Long: `Interrupts a pipeline and lets it go on at another position, which the server must
still have. What lies between is published again if the position is moved back.
If it is moved on, what lies between is not published, and recorded as a gap of
each covered table.`,
		Example: `  kafkasync position set shop 7380012345678901234:1:0/16B3748
  kafkasync position set shop 7380012345678901234:1:0/16B3748 --yes`,
		Args: needArgs("PIPELINE", "POSITION"),
	}, (*remote).pipelines, func(args []string, dry bool) (path string, order any) {
		return pipelinePath(args[0], "position"), api.SetPosition{Position: args[1], DryRun: dry}
	})
}

// position is the position of a pipeline as --json shows it.
type position struct {
	Pipeline string `json:"pipeline"`
	Position string `json:"position"` // "": it has not begun
	Holder   string `json:"holder"`   // the node with the lease; "" if none
	Epoch    uint64 `json:"epoch"`
}

func writePosition(w io.Writer, p position) error {
	var text strings.Builder
	appendTable(&text, [][]string{
		{"pipeline", p.Pipeline},
		{"position", cmp.Or(p.Position, "none yet")},
		{"node", cmp.Or(p.Holder, "none")},
		{"epoch", strconv.FormatUint(p.Epoch, 10)},
	})
	if p.Position == "" {
		text.WriteString("\nThe pipeline has not begun, or begins anew: its next start makes its position.\n")
	} else {
		text.WriteString("\nWhatever was committed before this position is published, but for the gaps that\n" +
			"'kafkasync status' shows. It is system:timeline:LSN for Postgres; mysql:GTIDS, or\n" +
			"file:SERVER:FILE:OFFSET where gtid_mode is OFF, for MySQL; mariadb:GTIDS for MariaDB.\n")
	}
	_, err := io.WriteString(w, text.String())
	return err
}

// pipelineNamed finds a pipeline in the status of a node.
func pipelineNamed(s api.Status, name string) (api.Pipeline, error) {
	var names []string
	for _, p := range s.Pipelines {
		if p.Name == name {
			return p, nil
		}
		names = append(names, p.Name)
	}
	fix := typo.Fix(name, names, "the node's pipelines are: "+strings.Join(names, ", "))
	return api.Pipeline{}, &kafkasync.Fault{What: fmt.Sprintf("there is no pipeline %s", name), Fix: fix}
}

func newRecover() *cobra.Command {
	var order api.Recover
	cmd := ordering(&cobra.Command{
		Use:   "recover PIPELINE (--new-slot | --adopt-slot | --skip-to POSITION --accept-gap)",
		Short: "Restart a stopped pipeline, and record the lost changes as gaps",
		Long: `Gets a pipeline going that cannot go on by itself, because the database no longer
has what the pipeline would read next, or because it cannot be read. Which of
the three ways is right is said by the pipeline's own message; see 'kafkasync status'.

  --new-slot    the slot is gone, or of no use any more: it is removed if it is
                there, and the pipeline begins anew with a new one. A MySQL or MariaDB
                has no slots: the pipeline begins anew where its log ends
  --adopt-slot  the slot that is there is to be taken as the pipeline's own: the
                pipeline goes on where that slot stands
  --skip-to     the pipeline goes on at that position, in the log that it has

What was changed in between is not published. It is recorded as a gap of each
covered table, which is printed, and shown by 'kafkasync status'. Once the pipeline
streams, backfills close these gaps, unless that is off. Before that changes are
still missed: a new slot begins when all transactions have ended that are open.

It acts at once, and is refused while the pipeline streams. A pipeline that waits
for anything but lost WAL or binlog may resume without loss, and needs --accept-gap.`,
		Example: `  kafkasync recover shop --new-slot
  kafkasync recover shop --adopt-slot
  kafkasync recover shop --skip-to 7380012345678901234:1:0/16B3748 --accept-gap`,
		Args: needArgs("PIPELINE"),
		PreRunE: func(*cobra.Command, []string) error {
			if chosen(order) != 1 {
				return usageErrorf("recover needs exactly one of --new-slot, --adopt-slot and --skip-to")
			}
			if order.SkipTo != "" && !order.AcceptGap {
				return usageErrorf("--skip-to gives up what was changed before %s and is not published yet: add --accept-gap to allow it", order.SkipTo)
			}
			return nil
		},
	}, (*remote).pipelines, func(args []string) (string, any) { return pipelinePath(args[0], "recover"), order })
	flags := cmd.Flags()
	flags.BoolVar(&order.NewSlot, "new-slot", false, "begin anew at the present, with a new slot if the database has them")
	flags.BoolVar(&order.AdoptSlot, "adopt-slot", false, "go on with the slot that is there")
	flags.StringVar(&order.SkipTo, "skip-to", "", "go on at `POSITION`")
	flags.BoolVar(&order.AcceptGap, "accept-gap", false, "allow changes to be given up although the pipeline might go on")
	return cmd
}

// chosen counts the ways that an order names.
func chosen(order api.Recover) (ways int) {
	for _, way := range []bool{order.NewSlot, order.AdoptSlot, order.SkipTo != ""} {
		if way {
			ways++
		}
	}
	return ways
}
