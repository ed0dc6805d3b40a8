package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/route"
	"github.com/kafkasync/kafkasync/internal/status"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/source"
)

// startBackfill stores a backfill for each table that the order names. The pipeline's run finds them in the
// Raft state.
func (op *Operator) startBackfill(ctx context.Context, o api.StartBackfill) (api.Result, error) {
	if err := cluster.RequireLeading(op.Peers); err != nil {
		return api.Result{}, err
	}
	m, err := op.Pipelines.Require(op.Peers, o.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	if err := m.Backfills.RequireReady(ctx); err != nil {
		return api.Result{}, err
	}
	o.Table = fullName(o.Table)
	view := m.Backfills.View()
	var names []string
	for _, c := range view.Covered {
		if o.Table == c.Table || route.Covers(o.Table, c.Table) {
			names = append(names, c.Table)
		}
	}
	if len(names) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, fmt.Sprintf("pipeline %s does not publish a table "+
			"that matches %s", m.Name, o.Table), "", cluster.UnknownTableFix(o.Table, view.Covered))
	}
	if o.Rate < 0 {
		return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("invalid rate of %d rows per second", o.Rate), "", "give a number above 0, or omit the rate to use the pipeline's backfill_rate")
	}
	started, err := m.Backfills.Start(ctx, names, o)
	if err != nil {
		return api.Result{}, err
	}
	text := fmt.Sprintf("The rows of %s will be published. 'kafkasync backfill list' shows the progress.", cluster.TableList(names))
	if maxRate := m.Backfills.Rate; maxRate > 0 && o.Rate > maxRate {
		text += fmt.Sprintf(" The rate is capped at %d rows per second by the pipeline's backfill_rate.", maxRate)
	}
	result := api.Result{Done: true, Text: text}
	for i := range started {
		result.Backfills = append(result.Backfills, status.BackfillOf(m.Name, &started[i]))
	}
	return result, nil
}

// steerBackfill pauses, resumes or cancels a backfill. To cancel one that has failed takes its failure as dealt with.
func (op *Operator) steerBackfill(ctx context.Context, o api.SteerBackfill) (api.Result, error) {
	if err := cluster.RequireLeading(op.Peers); err != nil {
		return api.Result{}, err
	}
	for tries := 0; ; tries++ {
		m, one := op.findBackfill(o.ID)
		if m == nil {
			return api.Result{}, api.Refuse(api.NotFound, fmt.Sprintf("there is no backfill %d", o.ID), "", "'kafkasync backfill list' shows the IDs")
		}
		failed := one.State == backfill.Failed && one.Table != "" // without a table, it is one that only a later release can read
		if one.State != backfill.Running && one.State != backfill.Paused && (!failed || o.Do != "cancel") {
			return api.Result{}, api.Refuse(api.Conflict, fmt.Sprintf("backfill %d has already ended (state: %s)", o.ID, one.State), "", "start a new backfill: 'kafkasync backfill start'")
		}
		result := api.Result{Done: true, Text: fmt.Sprintf("Backfill %d of %s was resumed.", o.ID, one.Table)}
		switch o.Do {
		case "pause":
			one.State = backfill.Paused
			result.Text = fmt.Sprintf("Backfill %d of %s is paused. To resume it, run 'kafkasync backfill resume %d'.", o.ID, one.Table, o.ID)
		case "resume":
			one.State = backfill.Running
			one.SetFault(nil)
		case "cancel":
			if failed {
				one.Gaps = nil // the gaps of a canceled backfill are not closed by themselves, and these still should be
			}
			one.State, one.Ended = backfill.Canceled, time.Now()
			one.SetFault(nil) // an error would show it as failed
			result.Text = fmt.Sprintf("Backfill %d of %s was canceled. If the backfill was repairing a gap (missed changes), "+
				"the gap stays open.",
				o.ID, one.Table)
			if failed {
				result.Text = fmt.Sprintf("Failed backfill %d of %s was canceled, and its error is no longer reported. Canceling resends no rows, "+
					"and any gaps (missed changes) stay open.", o.ID, one.Table)
			}
			if one.Why == backfill.Refresh {
				result.Text = fmt.Sprintf("This run of the recurring backfill of %s was canceled. The next run starts on schedule, "+
					"unless you remove the table's refresh setting from the config file.", one.Table)
			}
		default:
			return api.Result{}, api.Refuse(api.Invalid, fmt.Sprintf("unknown backfill action %q", o.Do), "", "use pause, resume or cancel")
		}
		stored, err := m.Backfills.Save(ctx, one, nil)
		if errors.Is(err, backfill.ErrChanged) && tries < 10 { // the backfill stores its progress once a second
			continue
		}
		result.Backfills = []api.Backfill{status.BackfillOf(m.Name, &stored)}
		return result, cluster.LeaderError(err)
	}
}

func (op *Operator) findBackfill(id uint64) (*supervisor.Pipeline, backfill.Backfill) {
	for i := range op.Pipelines {
		for _, one := range op.Pipelines[i].Backfills.View().Backfills {
			if one.ID == id {
				return &op.Pipelines[i], one
			}
		}
	}
	return nil, backfill.Backfill{}
}

// closeGap deletes the gaps of a table that an operator has dealt with. Gaps that have not ended stay.
func (op *Operator) closeGap(ctx context.Context, o api.CloseGap) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, o.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	o.Table = fullName(o.Table)
	var closed []source.Gap
	var shown []api.Gap
	for _, g := range m.Backfills.View().Gaps {
		if g.Table == o.Table && g.To != "" {
			closed, shown = append(closed, g), append(shown, status.GapOf(m.Name, g, m.Backfills.Mode))
		}
	}
	if len(closed) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, fmt.Sprintf("table %s of pipeline %s has no gap (missed changes) that can be closed",
			o.Table, m.Name), "", "'kafkasync status' shows the gaps; a gap can be closed only after the pipeline has resumed capturing its table")
	}
	if o.DryRun {
		return api.Result{Gaps: shown, Text: fmt.Sprintf("The gaps (missed changes) of %s will be marked as closed. "+
			"The missed changes will not be resent. To resend the rows instead: "+
			"kafkasync backfill start %s --table %s", o.Table, m.Name, o.Table)}, nil
	}
	if err := cluster.RequireLeading(op.Peers); err != nil {
		return api.Result{}, err
	}
	if err := m.Backfills.RequireReady(ctx); err != nil {
		return api.Result{}, err
	}
	_, err = m.Backfills.Save(ctx, backfill.Backfill{}, closed)
	return api.Result{Done: true, Text: fmt.Sprintf("The gaps of %s are closed.", o.Table)}, cluster.LeaderError(err)
}
