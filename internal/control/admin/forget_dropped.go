package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/naming"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// droppedTablesMatching returns the dropped tables that await their truncate, and match a pattern.
// The old name of a renamed table counts only if it is given in full, because its rows still exist.
func (op *Operator) droppedTablesMatching(m *supervisor.Pipeline, pattern string) []string {
	if slices.ContainsFunc(m.Moves(), func(move naming.Move) bool { return move.Former == pattern }) {
		return []string{pattern}
	}

	awaiting := source.TablesOf(cluster.PipelineState(op.Peers, m.Name).Dropped)
	return slicesx.Filter(awaiting, func(table string) bool { return table == pattern || route.PatternMatches(pattern, table) })
}

// forgetDroppedTables approves or declines the truncates of dropped tables. Their entries stay, so
// that a later table of the same name is still resent.
func (op *Operator) forgetDroppedTables(ctx context.Context, m *supervisor.Pipeline, cmd api.ForgetTable, tables []string) (api.Result, error) {
	if len(tables) == 0 {
		return api.Result{}, api.Refuse(api.NotFound, fmt.Sprintf("pipeline %s has no dropped table %s that awaits a truncate", m.Name, cmd.Table),
			"", "'kafkasync status' shows the dropped tables")
	}

	state := source.DropDeclined
	text := "The consumers of %s will get no truncate, and keep the dropped rows."
	if cmd.Truncate {
		state = source.DropApproved
		text = "The consumers of %s will get a truncate, and remove the dropped rows."
	}

	result := api.Result{Done: !cmd.DryRun, Text: fmt.Sprintf(text, cluster.FormatTableNames(tables))}
	if cmd.DryRun {
		return result, nil
	}

	named := slicesx.Set(tables)
	return result, op.submitToSupervisor(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		covered := l.CapturedTables()
		for i, c := range covered {
			if named[c.Table] && (c.AwaitsTruncate() || c.HasMoved()) {
				covered[i] = c.WithDropState(state)
			}
		}
		return l.SaveCapturedTables(ctx, covered, nil)
	})
}
