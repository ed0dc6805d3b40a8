package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/control/status"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// startBackfill stores a backfill for each table that the command matches. The running pipeline
// picks them up from the Raft state.
func (op *Operator) startBackfill(ctx context.Context, cmd api.StartBackfill) (api.Result, error) {
	if err := cluster.RequireLeader(op.Peers); err != nil {
		return api.Result{}, err
	}
	m, err := op.Pipelines.Require(op.Peers, cmd.Pipeline)
	if err != nil {
		return api.Result{}, err
	}

	cmd.Table = restoreShellStrippedQuotes(cmd.Table)
	view := m.Backfills.View()
	var names []string
	for _, c := range view.Covered {
		if cmd.Table == c.Table || route.PatternMatches(cmd.Table, c.Table) {
			names = append(names, c.Table)
		}
	}
	if len(names) == 0 {
		what := fmt.Sprintf("pipeline %s does not publish a table that matches %s", m.Name, cmd.Table)
		fault := cluster.UncapturedTableFault(what, cmd.Table, view.Covered, m.Source.CaptureProblems())
		return api.Result{}, api.Refuse(api.NotFound, fault.What, "", fault.Fix)
	}

	if cmd.Rate < 0 {
		return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("invalid rate of %d rows per second", cmd.Rate), "",
			"give a number above 0, or omit the rate to use the pipeline's backfill_rate")
	}
	if err := checkBackfillIDs(cmd, names); err != nil {
		return api.Result{}, err
	}
	if cmd.For != "" && !cmd.New && op.RefuseUnknownGroup != nil {
		if fault := op.RefuseUnknownGroup(ctx, cmd.For); fault != nil {
			return api.Result{}, api.Refuse(api.NotFound, fault.What, "", fault.Fix)
		}
	}

	result, err := startBackfills(ctx, m, names, cmd)
	if err != nil {
		return api.Result{}, err
	}

	text := fmt.Sprintf("The rows of %s will be published. 'kafkasync backfill list' shows the progress.", cluster.FormatTableNames(names))
	if maxRate := m.Backfills.Rate; maxRate > 0 && cmd.Rate > maxRate {
		text += fmt.Sprintf(" The rate is capped at %d rows per second by the pipeline's backfill_rate.", maxRate)
	}
	result.Text = human.Join(" ", text, result.Warning)
	return result, nil
}

// startBackfills returns a result without its Text.
func startBackfills(ctx context.Context, m *supervisor.Pipeline, tables []string, cmd api.StartBackfill) (api.Result, error) {
	kind := backfill.KindOfOrder(cmd.Where, cmd.IDs, cmd.For)
	withheld := new(m.Backfills.View()).WithheldTables()
	affected := slicesx.Filter(tables, func(table string) bool { return withheld[table] })

	if cmd.Guarded && kind == backfill.Resend && len(affected) > 0 {
		return api.Result{}, api.Refuse(api.Conflict, "the delete guard is withholding the deletes of "+cluster.FormatTableNames(affected)+
			", and this backfill would carry them out", "", "restore the rows, or approve the deletes: "+source.DeletesCommand)
	}

	started, err := m.Backfills.StartBackfills(ctx, tables, cmd)
	if err != nil {
		return api.Result{}, err
	}

	result := api.Result{Done: true, Backfills: backfillsOf(m, started), Warning: describeRestarts(started)}
	if len(affected) > 0 {
		result.Warning = human.Join(" ", result.Warning, describeWithheldDeletes(kind, affected))
	}
	return result, nil
}

func backfillsOf(m *supervisor.Pipeline, started []raftstore.Started) []api.Backfill {
	return slicesx.Map(started, func(one raftstore.Started) api.Backfill { return status.BackfillOf(m.Name, &one.Backfill) })
}

// describeRestarts says which backfills a command has repeated; "" if none.
func describeRestarts(started []raftstore.Started) string {
	switch again := slicesx.Filter(started, func(one raftstore.Started) bool { return one.StartsOver }); len(again) {
	case 0:
		return ""
	case 1:
		return fmt.Sprintf("Backfill %d of %s was not finished, and starts over.", again[0].ID, again[0].Table)
	default:
		return human.Pluralize(len(again), "backfill") + " of these rows were not finished, and start over."
	}
}

// describeWithheldDeletes says what a new backfill does to tables whose sweep is withheld.
func describeWithheldDeletes(kind backfill.Kind, tables []string) string {
	names := cluster.FormatTableNames(tables)

	switch kind {
	case backfill.Resend:
		return "This approves the deletes that the delete guard has withheld: " +
			"all stores and consumers will remove the rows that are missing from " + names + "."
	case backfill.Rebuild:
		return "The delete guard is withholding the deletes of " + names + ". " +
			"The consumer gets the rows that exist, and keeps the missing ones " +
			"until you approve their deletes: see '" + source.DeletesCommand + "'."
	default:
		return ""
	}
}

// checkBackfillIDs checks what it can without the database. The backfill parses the ids.
func checkBackfillIDs(cmd api.StartBackfill, tables []string) error {
	switch {
	case len(cmd.IDs) == 0:
		return nil
	case cmd.Where != "":
		return api.Refuse(api.Invalid, "a backfill cannot have both ids and a condition", "", "omit --id or --where")
	case len(tables) > 1:
		return api.Refuse(api.Invalid, fmt.Sprintf("ids belong to one table, but %s matches %d", cmd.Table, len(tables)), "",
			"name the table without wildcards")
	case len(cmd.IDs) > backfill.MaxIDs:
		return api.Refuse(api.Invalid, fmt.Sprintf("a backfill can have at most %d ids, but this one has %d", backfill.MaxIDs, len(cmd.IDs)), "",
			"start several backfills, or omit --id to resend the whole table")
	}
	return nil
}

// changeBackfillState pauses, resumes or cancels a backfill. Canceling a failed backfill
// acknowledges its failure.
func (op *Operator) changeBackfillState(ctx context.Context, cmd api.ChangeBackfillState) (api.Result, error) {
	if err := cluster.RequireLeader(op.Peers); err != nil {
		return api.Result{}, err
	}

	if cmd.For != "" {
		return op.changeBackfillsFor(ctx, cmd)
	}
	return op.changeOneBackfill(ctx, cmd)
}

func (op *Operator) changeOneBackfill(ctx context.Context, cmd api.ChangeBackfillState) (api.Result, error) {
	for tries := 0; ; tries++ {
		m, bf := op.findBackfill(cmd.ID)
		if m == nil {
			return api.Result{}, api.Refuse(api.NotFound, fmt.Sprintf("there is no backfill %d", cmd.ID), "",
				"'kafkasync backfill list' shows the IDs")
		}

		// Table is empty if the stored backfill cannot be decoded. Such a backfill shows as failed,
		// but must not be changed.
		failed := bf.State == backfill.Failed && bf.Table != ""
		if !bf.IsUnfinished() && (!failed || cmd.Do != "cancel") {
			return api.Result{}, api.Refuse(api.Conflict, fmt.Sprintf("backfill %d has already ended (state: %s)", cmd.ID, bf.State), "",
				"start a new backfill: 'kafkasync backfill start'")
		}

		result := api.Result{Done: true, Text: fmt.Sprintf("Backfill %d of %s was resumed.", cmd.ID, bf.Table)}
		switch cmd.Do {
		case "pause":
			bf.State = backfill.Paused
			result.Text = fmt.Sprintf("Backfill %d of %s is paused. To resume it, run 'kafkasync backfill resume %d'.",
				cmd.ID, bf.Table, cmd.ID)
		case "resume":
			bf.State = backfill.Running
			bf.SetFault(nil)
		case "cancel":
			if failed {
				// Canceling a failed backfill only acknowledges the failure, and must not prevent a
				// new automatic repair. Clear Gaps, because the gaps listed in a canceled backfill
				// are never retried.
				bf.Gaps = nil
			}
			bf.State = backfill.Canceled
			bf.Ended = time.Now()
			bf.SetFault(nil) // otherwise the status would show the backfill as failed

			result.Text = fmt.Sprintf("Backfill %d of %s was canceled. "+
				"If the backfill was repairing a gap (missed changes), the gap stays open.", cmd.ID, bf.Table)
			if failed {
				result.Text = fmt.Sprintf("Failed backfill %d of %s was canceled, and its error is no longer reported. "+
					"Canceling resends no rows, and any gaps (missed changes) stay open.", cmd.ID, bf.Table)
			}
			if bf.Kind == backfill.Refresh {
				result.Text = fmt.Sprintf("This run of the recurring backfill of %s was canceled. The next run starts on schedule, "+
					"unless you remove the table's refresh setting from the config file.", bf.Table)
			}
		default:
			return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("unknown backfill action %q", cmd.Do), "", "use pause, resume or cancel")
		}

		stored, err := m.Backfills.Save(ctx, bf, nil)
		// Conflicts are common, because a backfill saves its progress every second.
		if errors.Is(err, backfill.ErrChanged) && tries < 10 {
			continue
		}
		result.Backfills = []api.Backfill{status.BackfillOf(m.Name, &stored)}
		return result, cluster.RefusalIfNoLeader(err)
	}
}

func (op *Operator) findBackfill(id uint64) (*supervisor.Pipeline, backfill.Backfill) {
	for i := range op.Pipelines {
		if bf, found := op.Pipelines[i].Backfills.Find(id); found {
			return &op.Pipelines[i], bf
		}
	}
	return nil, backfill.Backfill{}
}

// closeGaps deletes a table's gaps (records of missed changes) after an operator
// has handled them. A gap remains if its end position is not known yet.
func (op *Operator) closeGaps(ctx context.Context, cmd api.CloseGap) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, cmd.Pipeline)
	if err != nil {
		return api.Result{}, err
	}

	cmd.Table = restoreShellStrippedQuotes(cmd.Table)
	var closed []source.Gap
	var shown []api.Gap
	for _, g := range m.Backfills.View().Gaps {
		if g.Table == cmd.Table && g.To != "" {
			closed = append(closed, g)
			shown = append(shown, status.GapStatusOf(m.Name, g, m.Backfills.Mode))
		}
	}
	if len(closed) == 0 {
		return api.Result{}, api.Refuse(api.NotFound,
			fmt.Sprintf("table %s of pipeline %s has no gap (missed changes) that can be closed", cmd.Table, m.Name), "",
			"'kafkasync status' shows the gaps; a gap can be closed only after the pipeline has resumed capturing its table")
	}

	if cmd.DryRun {
		return api.Result{Gaps: shown, Text: fmt.Sprintf("The gaps (missed changes) of %s will be marked as closed. "+
			"The missed changes will not be resent. To resend the rows instead: %s",
			cmd.Table, source.BackfillCommand(m.Name, cmd.Table))}, nil
	}

	if err := cluster.RequireLeader(op.Peers); err != nil {
		return api.Result{}, err
	}
	_, err = m.Backfills.Save(ctx, backfill.Backfill{}, closed)
	return api.Result{Done: true, Text: fmt.Sprintf("The gaps of %s are closed.", cmd.Table)}, cluster.RefusalIfNoLeader(err)
}
