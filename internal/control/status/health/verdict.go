// Package health words a cluster status: the conditions that package diagnosis has found, as
// problems that are merged by their cause, and the work in progress. The status page, the CLI and
// the events all use it, so they show the same verdict.
package health

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// Verdict summarizes the health of a cluster.
type Verdict struct {
	Text     string    // without a final full stop
	Problems []Problem // grave problems first; empty if healthy
	Behind   bool      // the cluster is healthy, but Text is about a store that is far behind
}

// Evaluate returns the verdict on a status, with every problem that needs an operator's attention.
func Evaluate(s *api.Status, now time.Time) Verdict {
	found := append(UnmergedProblems(s), unconfirmedProblems(s)...)
	blamePipelines(found, s)
	found = moveToFront(found, func(p Problem) bool { return p.Grave })
	AddSince(found, s)

	v := Verdict{Problems: mergeByCause(found)}
	if len(found) > 0 {
		v.Text = found[0].What
		return v
	}

	var starting []string
	for _, p := range s.Pipelines {
		if p.State != "streaming" {
			starting = append(starting, p.Name)
		}
	}

	loading := loadingStoresText(s.Stores)
	unmeasured := unmeasuredStoreNames(s)
	unchecked := uncheckedStoreNames(s)
	overdue := tablesLongAwaitingTurn(s.Gaps, now)

	const published = "New changes are being published, but "
	switch {
	case len(s.Pipelines) == 0:
		v.Text = "No pipeline status is available yet"
	case len(starting) > 0:
		v.Text = diagnosis.PipelinesSentence(starting, "is starting", "are starting")
	case farBehindText(s.Stores) != "":
		v.Text = farBehindText(s.Stores)
		v.Behind = true
	case loading != "":
		v.Text = published + loading
	case pendingBackfillsText(s) != "":
		v.Text = published + pendingBackfillsText(s)
	case len(overdue) > 0:
		v.Text = published + "consumers may hold stale rows of " + human.ListUpTo(overdue, 3) + " until a routine repair"
	case rebuildingConsumersText(s) != "":
		v.Text = published + rebuildingConsumersText(s)
	case orderedBackfillsText(s) != "":
		v.Text = published + orderedBackfillsText(s)
	case len(unmeasured) > 0:
		v.Text = published + "the staleness of " + human.ListUpTo(unmeasured, 3) + " is not known yet"
	case len(unchecked) > 0:
		v.Text = published + "spot checks have not confirmed the documents of " + human.ListUpTo(unchecked, 3) + " yet"
	case len(s.Pipelines) == 1:
		v.Text = "All is well: pipeline " + s.Pipelines[0].Name + " publishes every change" + storesInSyncText(s.Stores)
	default:
		v.Text = "All is well: " + human.Pluralize(len(s.Pipelines), "pipeline") + " publish every change" + storesInSyncText(s.Stores)
	}
	return v
}

// pendingBackfillsText returns a clause for the verdict, such as "the existing rows are still being
// sent". It covers backfills for the initial snapshot and for missed changes, because consumers
// lack rows until these finish. It returns "" if no such backfill is pending.
func pendingBackfillsText(s *api.Status) string {
	text := ""
	for _, g := range s.Gaps {
		switch {
		case !g.Closing || g.Turn != nil:
		case g.IsInitialSnapshot():
			return "the existing rows are still being sent"
		default:
			text = "tables with missed changes are still being resent"
		}
	}
	return text
}
