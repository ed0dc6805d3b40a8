package health

import (
	"cmp"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// describeLastReconciliation describes the last reconciliation. Its age is an upper bound on the
// staleness of any document.
func describeLastReconciliation(r *api.Reconciliation) []ProgressLine {
	switch {
	case r == nil:
		return nil
	case r.Regular == "" && r.Pending == "":
		text := "was last compared with its query " + human.Seconds(r.AgeSeconds) + " ago"
		return []ProgressLine{{Text: text, Share: -1}}
	}
	text := "is reconciled with its query (" + WithoutCaptureError(cmp.Or(r.Regular, r.Pending)) + "): "
	if r.AgeSeconds < 0 {
		text += "no reconciliation has finished yet"
	} else {
		text += "the last complete " +
			"reconciliation started " + human.Seconds(r.AgeSeconds) + " ago, and took " + human.Seconds(r.DurationSeconds)
	}
	return []ProgressLine{{Text: text, Share: -1}}
}

func reconciliationProblems(s *api.Store) (found []Problem) {
	r := s.Reconciliation
	if r == nil {
		return nil
	}
	if r.HeldDeletes > 0 {
		count := human.Pluralize(int(r.HeldDeletes), "document")
		if s.Documents < 0 { // the target cannot be read back, and messages may have deleted some already
			count = "up to " + count
		}
		hold := record.NewDeleteGuardError(s.Name, "the query no longer returns "+count)
		p := problemFromLastError(api.LastErrorOf(hold), "store "+s.Name, "Store "+s.Name+": ")
		p.Buttons = []StatusPageButton{storeButton("Delete", "All documents that the query does not return are deleted.", api.ManageStore{Store: s.Name, Do: "adopt"})}
		found = append(found, p.as("store", s.Name, "held-deletes"))
	}
	// Unstable counts the documents that differ on every load, as when the query uses now(). A
	// frequently updated row also differs on every load, so the thresholds ignore small counts.
	if r.Unstable >= 100 || r.Unstable > 0 && 10*r.Unstable >= r.Checked {
		found = append(found, Problem{
			What: "Store " + s.Name + ": the field " + cmp.Or(r.UnstableField, "(unknown)") + " has a different value each time the query runs, in " +
				human.Pluralize(int(r.Unstable), "document"),
			Risk: "reconciliation cannot tell when these documents have really changed, so it updates them only once an hour",
			Fix:  "add an ORDER BY to the field's aggregate; or remove the current time and random values from the field",
		})
	}
	return found
}

func driftProblems(s *api.Store) []Problem {
	d := s.Drift
	if d == nil || !d.Recent {
		return nil
	}
	p := Problem{
		What: "Store " + s.Name + " has drifted: background passes found " + human.Pluralize(int(d.Documents), "stale document") +
			" that no change explains",
		Detail: "last found " + human.Seconds(d.AgeSeconds) + " ago; ids: " + strings.Join(d.Examples, ", "),
		Risk:   "the documents were repaired, but others can be stale until the next pass; passes run more often until the store has been clean for an hour",
		Fix: "check whether another program writes to the target, or an aggregate in the query lacks an ORDER BY; " +
			"otherwise kafkasync has missed a change: please report the query as a bug",
	}
	if len(d.Fields) > 0 {
		p.Detail += "; fields: " + strings.Join(d.Fields, ", ")
	}
	if d.Unrepaired > 0 {
		p.Risk = human.Pluralize(int(d.Unrepaired), "document") + " still differed after the repair"
		p.Fix = "check whether another program or an ingest pipeline changes or drops these documents"
	}
	return []Problem{p}
}
