package health

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// RepairSum aggregates a pipeline's repairs (backfills after missed changes) that have the same
// cause and state.
type RepairSum struct {
	Pipeline, Cause, State string

	Tables []string
	Rows   int64
	Ended  time.Time // when the last repair ended
}

// SummarizeRepairs summarizes the tables that were resent after missed changes, grouped
// by pipeline, cause and state, in their original order. A table's rows count once even if it has
// several entries, because a single backfill resent the table for all of them.
func SummarizeRepairs(all []api.Repair) (sums []RepairSum) {
	for _, r := range all {
		at := slices.IndexFunc(sums, func(s RepairSum) bool { return s.Pipeline == r.Pipeline && s.Cause == r.Cause && s.State == r.State })
		if at < 0 {
			at = len(sums)
			sums = append(sums, RepairSum{Pipeline: r.Pipeline, Cause: r.Cause, State: r.State})
		}
		s := &sums[at]
		if last := len(s.Tables) - 1; last >= 0 && s.Tables[last] == r.Table {
			continue
		}
		s.Tables, s.Rows = append(s.Tables, r.Table), s.Rows+r.Rows
		if r.Ended.After(s.Ended) {
			s.Ended = r.Ended
		}
	}
	return sums
}
