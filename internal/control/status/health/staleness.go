package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// describeStaleness describes a store that is behind, but within its bound.
func describeStaleness(s *api.Store) []ProgressLine {
	switch {
	case s.WaitsForTenants(s.Conditions): // nothing speeds that up, and the store has no lag condition
		return []ProgressLine{{Text: s.StalenessClause(), Share: -1}}
	case s.IsFarBehind():
		return []ProgressLine{{Text: describeCatchUp(s), Share: -1}}
	case s.Freshness() == api.WithinBound:
		return []ProgressLine{{Text: s.StalenessClause(), Share: -1}}
	}
	return nil
}

// storesInSyncText returns the last clause of a healthy cluster's verdict, which is about the
// stores. It is "" if the staleness of one is unknown.
func storesInSyncText(stores []api.Store) string {
	var stalest *api.Store
	behind := 0

	for i := range stores {
		switch s := &stores[i]; s.Freshness() {
		case api.InSync:
		case api.FreshnessUnknown:
			return ""
		case api.WithinBound, api.BeyondBound:
			behind++
			if stalest == nil || s.StaleSeconds > stalest.StaleSeconds {
				stalest = s
			}
		}
	}

	switch {
	case len(stores) == 0:
		return ""
	case behind > 1:
		return "; " + human.Pluralize(behind, "store") + " are catching up, and store " + stalest.Name + " " + stalest.StalenessClause()
	case behind == 1:
		return "; store " + stalest.Name + " " + stalest.StalenessClause()
	case len(stores) == 1:
		return ", and store " + stores[0].Name + " is in sync"
	}
	return ", and " + human.Pluralize(len(stores), "store") + " are in sync"
}

// unmeasuredStoreNames returns the stores whose staleness the leader is still finding out.
func unmeasuredStoreNames(s *api.Status) (names []string) {
	for i := range s.Stores {
		if one := &s.Stores[i]; one.StaleSeconds < 0 && one.StaleBoundSeconds > 0 {
			names = append(names, one.Name)
		}
	}
	return names
}

// sharedStageCause returns the cause of all problems that a slow stage of a pipeline brings about.
func sharedStageCause(pipeline string, stage api.StaleStage) string {
	return "pipeline " + pipeline + " is slow in the stage " + string(stage)
}

// farBehindText returns the verdict on a healthy cluster whose stores are not all within a minute
// of their databases, or "". It is about the stalest of them.
func farBehindText(stores []api.Store) string {
	behind := slicesx.Filter(stores, func(s api.Store) bool { return s.IsFarBehind() })
	if len(behind) == 0 {
		return ""
	}

	s := slices.MaxFunc(behind, func(a, b api.Store) int { return cmp.Compare(a.StaleSeconds, b.StaleSeconds) })
	text := "Store " + s.Name + " " + describeCatchUp(&s)
	if len(behind) > 1 {
		text = human.Pluralize(len(behind), "store") + " are catching up. " + text
	}
	return text
}

// describeCatchUp says how far behind a store is, when that will end, and how to end it sooner.
func describeCatchUp(s *api.Store) string {
	text := "is " + human.Seconds(s.StaleSeconds) + " behind, and waits for " + cmp.Or(s.StaleStage.Text(), "its work") + ": "
	c := cmp.Or(s.CatchUp, &api.CatchUp{Done: -1, Total: -1, SecondsLeft: -1})

	switch {
	case c.Done >= 0 && c.Total >= c.Done && c.Total > 0:
		text += fmt.Sprintf("%s of about %s done, ", human.WithCommas(c.Done), human.Pluralize(int(c.Total), "document"))
	case c.Done > 0:
		text += human.Pluralize(int(c.Done), "document") + " done, "
	case c.Unsent > 0:
		text += "about " + human.Pluralize(int(c.Unsent), "document") + " to go, "
	}

	if c.SecondsLeft >= 0 {
		text += "about " + human.Seconds(c.SecondsLeft) + " left"
	} else {
		text += "due within " + human.Seconds(s.StaleBoundSeconds-s.StaleSeconds)
	}

	return text + ". To speed it up: " + speedUp(s)
}

// speedUp returns what shortens the wait in a stage that may take long.
func speedUp(s *api.Store) string {
	switch s.StaleStage {
	case api.StagePass, api.StageDeferred, api.StageUpstream:
		if !s.WriteOnly || s.StaleStage != api.StagePass {
			return diagnosis.StrictWait(s)
		}
		return "raise the store's reconcile_share, and the pipeline's backfill_rate"
	case api.StageGap, api.StageLoad:
		return "raise the pipeline's backfill_rate"
	default:
		_, fix := diagnosis.ExplainStage(s)
		return fix
	}
}
