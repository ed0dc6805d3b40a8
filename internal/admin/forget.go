package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/internal/typo"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// forget ends the coverage of a table: its changes are not published any more, and its gaps are deleted.
func (op *Operator) forget(ctx context.Context, o api.Forget) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, o.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	o.Table = fullName(o.Table)
	if err := op.checkForgettable(m, o.Table); err != nil {
		return api.Result{}, err
	}
	if err := op.checkOtherNodes(ctx, o); err != nil {
		return api.Result{}, err
	}
	result := api.Result{Done: !o.DryRun, Left: withdraw(m, o.Table)}
	if o.DryRun {
		result.Text = fmt.Sprintf("Pipeline %s will remove %s from its list of captured tables, "+
			"together with the table's gaps (missed changes). If the table is captured again later, "+
			"the changes in between are recorded as a gap.", m.Name, o.Table)
		return result, nil
	}
	result.Text = fmt.Sprintf("Pipeline %s has removed %s from its list of captured tables.", m.Name, o.Table)
	return result, op.submit(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		return l.Cover(ctx, slices.DeleteFunc(l.Covered(), func(c source.Coverage) bool { return c.Table == o.Table }), nil)
	})
}

// checkForgettable refuses a table that is not covered, or that this node would cover again at once.
func (op *Operator) checkForgettable(m *supervisor.Pipeline, table string) error {
	covered := cluster.StateOf(op.Peers, m.Name).Covered
	names := make([]string, len(covered))
	for i, c := range covered {
		names[i] = c.Table
	}
	if !slices.Contains(names, table) {
		fix := "the pipeline captures no tables"
		if len(names) > 0 {
			fix = typo.Fix(table, names, "the pipeline captures: "+strings.Join(names, ", "))
		}
		return api.Refuse(api.NotFound, fmt.Sprintf("pipeline %s does not capture %s", m.Name, table), "", fix)
	}
	if m.Captures(table) {
		return api.Refuse(api.Conflict, fmt.Sprintf("a table rule of pipeline %s still captures %s", m.Name, table), "",
			fmt.Sprintf("remove the rule from the config file, or add {match: %s, skip: true} as the first rule; "+
				"then restart the node and repeat the command", table))
	}
	return nil
}

// checkOtherNodes refuses a table that the rules of another node capture: that node would cover it again as
// soon as it leads.
func (op *Operator) checkOtherNodes(ctx context.Context, o api.Forget) error {
	for id, r := range cluster.Poll[bool](ctx, op.Peers, cluster.Others(op.Peers.Status()), cluster.AskForget, o) {
		if r.Err == nil && r.Answer {
			return api.Refuse(api.Conflict, fmt.Sprintf("in the config file of node %s, "+
				"a table rule of pipeline %s still captures %s", id, o.Pipeline, o.Table), "",
				"remove or skip the table in that node's config file too; then restart that node and repeat the command")
		}
	}
	return nil
}

// fullName gives a table's name back the quotes that a shell has removed.
func fullName(table string) string {
	if strings.Count(table, ".") > 1 {
		return source.FullName(source.SplitName(table))
	}
	return table
}

// withdraw returns the statements that end the publishing of a forgotten table. An operator has to run them:
// forget does not change the publication.
func withdraw(m *supervisor.Pipeline, table string) []string {
	if statement := m.Source.Withdraw(table); statement != "" {
		return []string{statement}
	}
	return nil
}
