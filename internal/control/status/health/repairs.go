package health

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// RepairSum aggregates a pipeline's repairs (backfills after missed changes) that have the same
// cause and state.
type RepairSum struct {
	Pipeline, Cause, State string

	Tables []string
	Rows   int64
	Ended  time.Time // when the last repair ended
}

// SummarizeRepairs groups repairs by pipeline, cause and state, and keeps their order. If a table
// has several repairs, its rows are counted only once, because one backfill performed them all.
func SummarizeRepairs(all []api.Repair) (sums []RepairSum) {
	for _, group := range slicesx.GroupBy(all, func(r *api.Repair) ([3]string, bool) { return [3]string{r.Pipeline, r.Cause, r.State}, true }) {
		s := RepairSum{Pipeline: group[0].Pipeline, Cause: group[0].Cause, State: group[0].State}
		for _, r := range slices.CompactFunc(group, func(a, b *api.Repair) bool { return a.Table == b.Table }) {
			s.Tables = append(s.Tables, api.TableLabel(r.Table, r.Count))
			s.Rows += r.Rows
			s.Ended = timex.Later(s.Ended, r.Ended)
		}
		sums = append(sums, s)
	}
	return sums
}

// GapSum is a group of gaps (missed changes) that were recorded together.
type GapSum struct {
	Pipeline, Cause, Tables string
	Closing, AwaitsTurn     bool
}

// SummarizeGaps groups the gaps that are neither an initial snapshot nor listed as a problem.
func SummarizeGaps(all []api.Gap) (sums []GapSum) {
	kindOf := func(g *api.Gap) (GapSum, bool) {
		kind := GapSum{Pipeline: g.Pipeline, Cause: g.Cause, Closing: g.Closing, AwaitsTurn: g.Turn != nil}
		return kind, !g.IsInitialSnapshot() && !g.ShouldListAsProblem()
	}

	for _, gaps := range slicesx.GroupBy(all, kindOf) {
		sum, _ := kindOf(gaps[0])
		sum.Tables = human.ListUpTo(api.DistinctTables(gaps), 3)
		sums = append(sums, sum)
	}
	return sums
}

// tablesLongAwaitingTurn lists the tables whose consumers have waited for a routine repair for over
// a day.
func tablesLongAwaitingTurn(all []api.Gap, now time.Time) []string {
	var overdue []*api.Gap
	for i := range all {
		if turn := all[i].Turn; turn != nil && !turn.Unread && now.Sub(turn.Since) > 24*time.Hour {
			overdue = append(overdue, &all[i])
		}
	}
	return api.DistinctTables(overdue)
}
