package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// minShownUpdates is the number of updates from which the status lists their causes.
const minShownUpdates = 1000

// describeBusyTables returns the tables that cause a store's writes, and its deferred rows.
func describeBusyTables(s *api.Store) (all []ProgressLine) {
	tables := s.Tables
	var total uint64
	for _, t := range tables {
		total += t.Updates
	}
	if len(tables) > 1 && total >= minShownUpdates {
		var causes []string
		for _, t := range slices.SortedStableFunc(slices.Values(tables), func(a, b api.StoreTable) int { return cmp.Compare(b.Updates, a.Updates) }) {
			if percent := 100 * float64(t.Updates) / float64(total); percent >= 1 {
				causes = append(causes, fmt.Sprintf("%s (%.0f%%)", t.Name, percent))
			}
		}
		all = append(all, ProgressLine{Share: -1, Text: "has received " + human.Pluralize(int(total), "update") + ", caused by " + strings.Join(causes, ", ")})
	}
	for i := range tables {
		if tables[i].Deferred != nil {
			what, fix := describeDeferredRows(s, &tables[i])
			all = append(all, ProgressLine{Share: -1, Text: what + "; " + fix})
		}
	}
	return all
}

func describeDeferredRows(s *api.Store, t *api.StoreTable) (what, fix string) {
	d, changes := t.Deferred, t.Name
	if d.Column != "" {
		changes += "." + d.Column
	}
	what = fmt.Sprintf("defers the changes to %s in %s, whose documents are up to %s stale", changes, human.Pluralize(d.Rows, "row"), human.Seconds(max(d.StaleSeconds, 0.1)))
	switch {
	case s.PausedSince != nil:
		return what, "they are updated once the store resumes"
	case s.Throttle != nil:
		return what, "they are updated once the throttle ends"
	case d.Large && d.Unsent > 0:
		return what, "they are being updated at up to the pipeline's backfill_rate, with " + human.Pluralize(d.Unsent, "document") + " to go"
	case d.Large:
		return what, "they are being updated at up to the pipeline's backfill_rate"
	}
	return what, "for fresher documents, remove " + cmp.Or(d.Column, "the columns that keep changing") + " from the query, or raise the pipeline's repeat_share"
}
