package health

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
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
		busiestFirst := func(a, b api.StoreTable) int { return cmp.Compare(b.Updates, a.Updates) }
		for _, t := range slices.SortedStableFunc(slices.Values(tables), busiestFirst) {
			if percent := 100 * float64(t.Updates) / float64(total); percent >= 1 {
				causes = append(causes, fmt.Sprintf("%s (%.0f%%)", t.Name, percent))
			}
		}
		text := "has received " + human.Pluralize(int(total), "update") + ", caused by " + strings.Join(causes, ", ")
		all = append(all, ProgressLine{Text: text, Share: -1})
	}

	for i := range tables {
		if tables[i].Deferred != nil {
			what, fix := diagnosis.DescribeDeferredRows(s, &tables[i])
			all = append(all, ProgressLine{Share: -1, Text: what + "; " + fix})
		}
	}
	return all
}
