package health

import (
	"cmp"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/human"
)

// passActivities says how old the changes may be that only a pass brings.
func passActivities(r *api.Reconciliation) []Activity {
	if r == nil || r.Regular == "" && r.Pending == "" {
		return nil
	}
	text := "is reconciled with its query (" + cmp.Or(r.Regular, r.Pending) + "): "
	if r.AgeSeconds < 0 {
		text += "no reconciliation has finished yet"
	} else {
		text += "the last complete " +
			"reconciliation started " + human.Seconds(r.AgeSeconds) + " ago, and took " + human.Seconds(r.DurationSeconds)
	}
	return []Activity{{Text: text, Share: -1}}
}

func passProblems(s *api.Store) (found []Problem) {
	r := s.Reconciliation
	if r == nil {
		return nil
	}
	if r.HeldDeletes > 0 {
		b := storeButton("Repair", "The store is compared with its query, and all documents that the query does not return are deleted.",
			api.SteerStore{Store: s.Name, Do: "verify", Repair: true})
		keeps := " still contains "
		if s.Documents < 0 { // its target cannot be read back, and messages may have deleted them already
			keeps = " may still contain up to "
			b = storeButton("Rebuild", "All documents are resent, and stale documents are deleted.", api.SteerStore{Store: s.Name, Do: "rebuild"})
		}
		found = append(found, Problem{
			What:    "Store " + s.Name + keeps + human.Count(int(r.HeldDeletes), "document") + " that its query no longer returns",
			Risk:    "these documents are stale; they were kept because deleting them would remove more than half of the store",
			Buttons: []Button{b},
			Fix:     "check whether a table or a materialized view was emptied by mistake\nonly if the rows were deleted on purpose: " + b.Command,
		})
	}
	// A few rows that the application updates all the time look the same.
	if r.Unstable >= 100 || r.Unstable > 0 && 10*r.Unstable >= r.Checked {
		found = append(found, Problem{
			What: "Store " + s.Name + ": the field " + cmp.Or(r.UnstableField, "(unknown)") + " has a different value each time the query runs, in " +
				human.Count(int(r.Unstable), "document"),
			Risk: "reconciliation cannot tell when these documents have really changed, so it updates them only once an hour",
			Fix:  "add an ORDER BY to the field's aggregate; or remove the current time and random values from the field",
		})
	}
	return found
}
