package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

const listDeletesAgain = "'" + source.DeletesCommand + "' and the status page list the deletes that are withheld now"

// decideDeletes approves or declines withheld deletes of any kind. It checks all IDs first, so that
// an outdated one changes nothing.
func (op *Operator) decideDeletes(ctx context.Context, cmd api.DecideDeletes) (api.Result, error) {
	approves := len(cmd.Approve) > 0
	if approves == (len(cmd.Decline) > 0) {
		return api.Result{}, api.Refuse(api.Invalid, "the command must either approve or decline deletes", "", listDeletesAgain)
	}

	// These losses are older than the status, so they have no gap that the check has not seen.
	losses := map[[2]string]backfill.Loss{}
	for i := range op.Pipelines {
		for _, loss := range new(op.Pipelines[i].Backfills.View()).Losses() {
			losses[[2]string{op.Pipelines[i].Name, loss.Table}] = loss
		}
	}

	now, err := op.clusterStatus(ctx)
	if err != nil {
		return api.Result{}, err
	}
	chosen, err := findDeletes(now.WithheldDeletes, slices.Concat(cmd.Approve, cmd.Decline))
	if err != nil {
		return api.Result{}, err
	}

	if !approves && !slicesx.All(chosen, func(d api.WithheldDeletes) bool { return d.Kind == api.DeletesOfDrop }) {
		return api.Result{}, api.Refuse(api.Invalid, "only the deletes of a dropped table can be declined", "",
			"restore the rows or the query; the deletes are then no longer withheld")
	}

	var texts []string
	for _, group := range slicesx.GroupBy(chosen, batchOfDeletes) {
		result, err := op.decideBatch(ctx, group, approves, losses)
		if err != nil && len(texts) > 0 { // no refusal, because something was changed
			return api.Result{}, errors.New(strings.Join(texts, " ") + " Then the command failed: " + err.Error())
		}
		if err != nil {
			return api.Result{}, err
		}
		texts = append(texts, result.Text)
	}
	return api.Result{Done: true, Text: strings.Join(texts, " ")}, nil
}

// findDeletes returns the deletes that some IDs name, unless they have grown since.
func findDeletes(withheld []api.WithheldDeletes, ids []string) (found []api.WithheldDeletes, _ error) {
	bySubject := map[string]*api.WithheldDeletes{}
	for i := range withheld {
		subject, _ := api.ParseDeletesID(withheld[i].ID)
		bySubject[subject] = &withheld[i]
	}

	taken := map[string]bool{}
	for _, id := range ids {
		subject, shown := api.ParseDeletesID(id)

		switch d := bySubject[subject]; {
		case d == nil:
			what := fmt.Sprintf("no deletes with the ID %q are withheld: they were decided, have changed, or the rows are back", id)
			return nil, api.Refuse(api.NotFound, what, "", listDeletesAgain)
		case d.Kind != api.DeletesOfDrop && d.Deletes > shown:
			what := fmt.Sprintf("the deletes have grown from %s to %s", human.WithCommas(shown), d.What())
			return nil, api.Refuse(api.Conflict, what, "", listDeletesAgain)
		case !taken[subject]:
			taken[subject] = true
			found = append(found, *d)
		}
	}
	return found, nil
}

// batchOfDeletes is equal for the deletes that one step decides.
func batchOfDeletes(d *api.WithheldDeletes) ([4]string, bool) {
	return [4]string{string(d.Kind), d.Pipeline, d.Store, string(d.Condition)}, true
}

func (op *Operator) decideBatch(
	ctx context.Context, batch []*api.WithheldDeletes, approves bool, losses map[[2]string]backfill.Loss,
) (api.Result, error) {
	first := batch[0]
	if first.Kind == api.DeletesOfStore {
		return op.Stores.ExecuteStoreCommand(ctx, api.ManageStore{Store: first.Store, Do: "adopt", Only: first})
	}

	m, err := op.Pipelines.Require(op.Peers, first.Pipeline)
	if err != nil {
		return api.Result{}, err
	}

	tables := slices.Concat(slicesx.Map(batch, func(d *api.WithheldDeletes) []string { return d.Tables })...)
	if first.Kind == api.DeletesOfDrop {
		return op.forgetDroppedTables(ctx, m, api.ForgetTable{Truncate: approves}, tables)
	}
	return approveSweeps(ctx, m, tables, losses)
}

func approveSweeps(ctx context.Context, m *supervisor.Pipeline, tables []string, losses map[[2]string]backfill.Loss) (api.Result, error) {
	approved := slicesx.Map(tables, func(table string) backfill.Loss {
		return backfill.Loss{Table: table, Gaps: losses[[2]string{m.Name, table}].Gaps}
	})

	_, err := m.Backfills.ApproveLosses(ctx, approved)
	return api.Result{Text: "The rows of " + cluster.FormatTableNames(tables) +
		" will be resent, and all stores and consumers then remove the missing ones."}, err
}
