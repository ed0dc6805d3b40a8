package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// forgetTable removes a table from a pipeline's list of captured tables, and deletes
// the records of the table's missed changes.
func (op *Operator) forgetTable(ctx context.Context, cmd api.ForgetTable) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, cmd.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	cmd.Table = restoreShellStrippedQuotes(cmd.Table)
	if dropped := op.droppedTablesMatching(m, cmd.Table); len(dropped) > 0 || cmd.Truncate {
		return op.forgetDroppedTables(ctx, m, cmd, dropped)
	}

	if err := op.checkCanForgetTable(m, cmd.Table); err != nil {
		return api.Result{}, err
	}

	silent, err := op.rejectIfPeerCapturesTables(ctx, cmd.Pipeline, cmd.Table)
	if err != nil {
		return api.Result{}, err
	}
	caveat := ""
	if len(silent) > 0 {
		caveat = " There was no response from " + human.FormatNodeIDs(silent) + ". " +
			"A node whose config file still has the table captures it again when it becomes the leader."
	}

	result := api.Result{Done: !cmd.DryRun}
	// The operator has to remove the table from the publication; the command does not.
	if statement := m.Source.UnpublishTableSQL(cmd.Table); statement != "" {
		result.Left = []string{statement}
	}
	if cmd.DryRun {
		result.Text = fmt.Sprintf("Pipeline %s will remove %s from its list of captured tables, "+
			"together with the table's gaps (missed changes). If the table is captured again later, "+
			"the changes in between are recorded as a gap.", m.Name, cmd.Table) + caveat
		return result, nil
	}

	result.Text = fmt.Sprintf("Pipeline %s has removed %s from its list of captured tables.", m.Name, cmd.Table) + caveat
	return result, op.submitToSupervisor(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		others := slices.DeleteFunc(l.CapturedTables(), func(c source.Coverage) bool { return c.Table == cmd.Table })
		return l.SaveCapturedTables(ctx, others, nil)
	})
}

// checkCanForgetTable returns an error if the table is not in the pipeline's list of
// captured tables, or if this node's rules would add it back immediately after its removal.
func (op *Operator) checkCanForgetTable(m *supervisor.Pipeline, table string) error {
	covered := cluster.PipelineState(op.Peers, m.Name).Covered
	names := source.TablesOf(covered)
	if !slices.Contains(names, table) {
		fix := "the pipeline captures no tables"
		if len(names) > 0 {
			fix = typo.DidYouMean(table, names, "the pipeline captures: "+quote.Names(names))
		}
		return api.Refuse(api.NotFound, fmt.Sprintf("pipeline %s does not capture %s", m.Name, table), "", fix)
	}

	if m.Captures(table) {
		return api.Refuse(api.Conflict, fmt.Sprintf("a table rule of pipeline %s still captures %s", m.Name, table), "",
			fmt.Sprintf("remove the rule from the config file, or add {%s, skip: true} as the first rule; "+
				"then restart the node and repeat the command", source.MatchOf(table)))
	}
	return nil
}

// rejectIfPeerCapturesTables rejects a table that another node's rules capture, because that node
// would capture the table again on becoming the leader. It returns the nodes that did not respond.
func (op *Operator) rejectIfPeerCapturesTables(ctx context.Context, pipeline string, tables ...string) (silent []string, err error) {
	nodes := cluster.OtherNodeIDs(op.Peers.Status())
	for _, table := range tables {
		replies := cluster.PollNodes[bool](ctx, op.Peers, nodes, cluster.AskCapturesTable, api.ForgetTable{Pipeline: pipeline, Table: table})
		for id, r := range replies {
			if r.Err == nil && r.Answer {
				return nil, api.Refuse(api.Conflict, fmt.Sprintf("in the config file of node %s, "+
					"a table rule of pipeline %s still captures %s", id, pipeline, table), "",
					"remove or skip the table in that node's config file too; then restart that node and repeat the command")
			}
		}

		// Wait for a node that hangs only once, or many tables would exhaust the command's timeout.
		silent = append(silent, cluster.SilentNodes(replies)...)
		nodes = slices.DeleteFunc(nodes, func(id string) bool { return replies[id].Err != nil })
	}
	return silent, nil
}

// restoreShellStrippedQuotes restores the quotes that a shell has stripped from a table name.
func restoreShellStrippedQuotes(table string) string {
	if strings.Count(table, ".") > 1 {
		return source.FullName(source.SplitName(table))
	}
	return table
}
