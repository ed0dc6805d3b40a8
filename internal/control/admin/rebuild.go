package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// rebuildConsumer resends all tables that a consumer reads, for that consumer.
func (op *Operator) rebuildConsumer(ctx context.Context, cmd api.RebuildConsumer) (api.Result, error) {
	now, err := op.clusterStatus(ctx)
	if err != nil {
		return api.Result{}, err
	}

	result := api.Result{Done: true}
	var resent []string
	for _, group := range slicesx.GroupBy(now.TablesReadBy(cmd.Group), func(t *api.ReadTable) (string, bool) { return t.Pipeline, true }) {
		m, err := op.Pipelines.Require(op.Peers, group[0].Pipeline)
		if err != nil {
			return api.Result{}, err
		}

		tables := slicesx.Map(group, func(t *api.ReadTable) string { return t.Table })
		started, err := startBackfills(ctx, m, tables, api.StartBackfill{For: cmd.Group})
		if err != nil {
			return api.Result{}, err
		}

		resent = append(resent, tables...)
		result.Backfills = append(result.Backfills, started.Backfills...)
		result.Warning = human.Join(" ", result.Warning, started.Warning)
	}

	if len(resent) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, "the leader knows of no table that consumer "+cmd.Group+" reads", "",
			"name its topics: see 'kafkasync consumer rebuild --help'")
	}

	text := fmt.Sprintf("Consumer %s is being rebuilt: it gets all rows of %s.", cmd.Group, cluster.FormatTableNames(resent))
	result.Text = human.Join(" ", text, result.Warning)
	return result, nil
}

// changeBackfillsFor pauses, resumes or cancels all unfinished backfills for one consumer group.
func (op *Operator) changeBackfillsFor(ctx context.Context, cmd api.ChangeBackfillState) (api.Result, error) {
	const atOnce = 64 // Raft commits concurrent entries in one batch

	if cmd.ID != 0 {
		return api.Result{}, api.Refuse(api.Invalid, "the command names both a backfill and a consumer", "", "omit one of them")
	}

	var ids []uint64
	for i := range op.Pipelines {
		all := op.Pipelines[i].Backfills.View().Backfills
		for j := range all {
			if all[j].For == cmd.For && all[j].IsUnfinished() {
				ids = append(ids, all[j].ID)
			}
		}
	}

	type outcome struct {
		api.Result

		err error
	}
	change := func(id uint64) outcome {
		result, err := op.changeOneBackfill(ctx, api.ChangeBackfillState{ID: id, Do: cmd.Do})
		return outcome{result, err}
	}

	var changed []api.Backfill
	for chunk := range slices.Chunk(ids, atOnce) {
		for _, one := range slicesx.MapConcurrently(chunk, change) {
			if one.err != nil && !hasEndedMeanwhile(one.err) {
				return api.Result{}, one.err
			}
			changed = append(changed, one.Backfills...)
		}
	}

	if len(changed) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, "there is no unfinished backfill for consumer "+cmd.For, "",
			"'kafkasync backfill list' shows the backfills")
	}

	text := fmt.Sprintf("Consumer %s now has %s.", cmd.For, human.Pluralize(len(changed), changed[0].State+" backfill"))
	return api.Result{Done: true, Text: text, Backfills: changed}, nil
}

// clusterStatus returns the status that a command is checked against.
func (op *Operator) clusterStatus(ctx context.Context) (api.Status, error) {
	now, err := op.ClusterStatus(ctx)
	return now, cluster.RefusalIfNoLeader(err)
}
