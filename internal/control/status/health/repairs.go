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

// SummarizeRepairs groups repairs by pipeline, cause and state, and keeps their order. If a table
// has several repairs, its rows are counted only once, because one backfill performed them all.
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
