package node

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/typo"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// forget ends the coverage of a table: its changes are not published any more, and its gaps are deleted.
func (op *operator) forget(ctx context.Context, o api.Forget) (api.Result, error) {
	m, err := op.pipeline(o.Pipeline)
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
	result := api.Result{Done: !o.DryRun, Left: m.withdraw(o.Table)}
	if o.DryRun {
		result.Text = fmt.Sprintf("Pipeline %s will not remember any more that it covers %s, nor the gaps of it. If a rule captures the table again later, "+
			"what was changed until then is recorded as a gap.", m.name, o.Table)
		return result, nil
	}
	result.Text = fmt.Sprintf("Pipeline %s has forgotten %s.", m.name, o.Table)
	return result, op.submit(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		return l.Cover(ctx, slices.DeleteFunc(l.Covered(), func(c source.Coverage) bool { return c.Table == o.Table }), nil)
	})
}

// checkForgettable refuses a table that is not covered, or that this node would cover again at once.
func (op *operator) checkForgettable(m *managedPipeline, table string) error {
	covered := op.state(m.name).Covered
	names := make([]string, len(covered))
	for i, c := range covered {
		names[i] = c.Table
	}
	if !slices.Contains(names, table) {
		fix := "it covers nothing"
		if len(names) > 0 {
			fix = typo.Fix(table, names, "it covers: "+strings.Join(names, ", "))
		}
		return refuse(http.StatusNotFound, fmt.Sprintf("pipeline %s does not cover %s", m.name, table), "", fix)
	}
	if m.captures(table) {
		return refuse(http.StatusConflict, fmt.Sprintf("a rule of pipeline %s captures %s", m.name, table), "",
			fmt.Sprintf("take its rule out of the file, or write {match: %s, skip: true} before the others; start the node again; then repeat this", table))
	}
	return nil
}

// checkOtherNodes refuses a table that the rules of another node capture: that node would cover it again as
// soon as it leads.
func (op *operator) checkOtherNodes(ctx context.Context, o api.Forget) error {
	for id, r := range survey[bool](ctx, op.peers, others(op.peers.Status()), askForget, o) {
		if r.err == nil && r.answer {
			return refuse(http.StatusConflict, fmt.Sprintf("in the file of node %s, a rule of pipeline %s captures %s", id, o.Pipeline, o.Table), "",
				"start that node with the file of this one; then repeat this")
		}
	}
	return nil
}

// drop removes a pipeline from its server and from the Raft state. The server comes first: a crash in between
// leaves a position without a slot, which stops the pipeline, and the order can be given again. The other way
// round a crash would leave a slot that no pipeline knows, and for which the server keeps its log for ever.
func (op *operator) drop(ctx context.Context, o api.Drop) (api.Result, error) {
	m, err := op.pipeline(o.Pipeline)
	if err != nil {
		for _, p := range removedFrom(op.pipelines, op.peers.Status().Pipelines) {
			if p.Name == o.Pipeline {
				return op.dropRemoved(ctx, o, p)
			}
		}
		return api.Result{}, err
	}
	if o.DryRun {
		removed := "Its slot and its publication will be removed from the server (a publication that another program may read stays), and "
		if m.slotless {
			removed = "On the server there is nothing to be removed; "
		}
		return api.Result{Text: fmt.Sprintf("Pipeline %s, which stands at %s, will be stopped. "+removed+
			"its position, its covered tables and its gaps will be forgotten by the cluster. Topics and consumers stay as they are.",
			m.name, positionText(op.state(m.name).Position))}, nil
	}
	result := api.Result{Done: true}
	err = op.submit(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		result.Text = fmt.Sprintf("Pipeline %s was dropped. Take it out of the file of every node; or start every node again, and it begins anew at the present.", m.name)
		if l.Declared() {
			if err := m.source.RequireOwnSlot(ctx, l.Position()); err != nil {
				return err
			}
			left, err := m.source.Dismantle(ctx)
			if err != nil {
				return fmt.Errorf("removing what pipeline %s made on its server: %w", m.name, err)
			}
			behind, err := m.leftBehind(ctx, l.Position())
			if err != nil {
				return err
			}
			result.Left = append(left, behind...)
		} else {
			result.Text = fmt.Sprintf("Pipeline %s was dropped. It had made nothing on its server, so nothing was removed there. Take it out of the file.", m.name)
		}
		return op.dropState(ctx, m.name, l, &result)
	})
	return result, err
}

// fullName gives a table's name back the quotes that a shell has removed.
func fullName(table string) string {
	if strings.Count(table, ".") > 1 {
		return source.FullName(source.SplitName(table))
	}
	return table
}
