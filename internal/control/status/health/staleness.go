package health

import (
	"cmp"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// stalenessText says how stale a store is that is not in sync: "is 12 s behind, and waits for a
// pass (bound: 1.5 min)".
func stalenessText(s *api.Store) string {
	text := "is " + human.Seconds(s.StaleSeconds) + " behind"
	if s.StaleStage != "" {
		text += ", and waits for " + s.StaleStage.Text()
	}
	return text + " (bound: " + human.Seconds(s.StaleBoundSeconds) + ")"
}

// describeStaleness describes a store that is behind, but within its bound.
func describeStaleness(s *api.Store) []ProgressLine {
	if s.Freshness() != api.WithinBound {
		return nil
	}
	return []ProgressLine{{Text: stalenessText(s), Share: -1}}
}

// storesInSyncText returns the last clause of a healthy cluster's verdict, which is about the
// stores. It is "" for a leader of an earlier release, which has no evidence.
func storesInSyncText(stores []api.Store) string {
	var stalest *api.Store
	behind := 0

	for i := range stores {
		switch s := &stores[i]; s.Freshness() {
		case api.InSync:
		case api.FreshnessUnknown:
			return ""
		case api.WithinBound, api.BeyondBound:
			if behind++; stalest == nil || s.StaleSeconds > stalest.StaleSeconds {
				stalest = s
			}
		}
	}

	switch {
	case len(stores) == 0:
		return ""
	case behind > 1:
		return "; " + human.Pluralize(behind, "store") + " are catching up, and store " + stalest.Name + " " + stalenessText(stalest)
	case behind == 1:
		return "; store " + stalest.Name + " " + stalenessText(stalest)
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

// stalenessProblems reports a store that is beyond its bound, unless another problem has the cause.
func stalenessProblems(s *api.Store) []Problem {
	if s.StaleBoundSeconds == 0 && s.Filling == nil { // a leader of an earlier release knows only the lag
		lagging := *s
		lagging.StaleSeconds, lagging.StaleBoundSeconds = s.BehindSeconds, api.UsualStaleBoundSeconds
		s = &lagging
	}

	throttled := s.StaleStage == api.StageThrottle && throttleProblems(s) != nil
	withheld := s.StaleStage == api.StagePass && s.Reconciliation != nil && s.Reconciliation.HeldDeletes > 0
	if s.Freshness() != api.BeyondBound || throttled || withheld {
		return nil
	}

	p := Problem{
		What: "Store " + s.Name + " " + stalenessText(s),
		Risk: "applications may get stale documents",
	}
	p.Detail, p.Fix = explainStage(s)

	if s.StaleStage == api.StageLog || s.StaleStage == api.StageKafka { // all stores of a pipeline share these
		p.who, p.cause = "store "+s.Name, sharedStageCause(s.Pipeline, s.StaleStage)
	}
	return []Problem{p.as("store", s.Name, "lag")}
}

// sharedStageCause returns the cause of all problems that a slow stage of a pipeline brings about.
func sharedStageCause(pipeline string, stage api.StaleStage) string {
	return "pipeline " + pipeline + " is slow in the stage " + string(stage)
}

// explainStage returns the details of the stage in which a store's oldest work waits, and advice.
func explainStage(s *api.Store) (detail, fix string) {
	var bottleneck record.Bottleneck

	switch s.StaleStage {
	case api.StageLog:
		bottleneck = record.OnPipeline
	case api.StageLookup:
		bottleneck = record.OnLookups
	case api.StageKafka:
		bottleneck = record.OnKafka
	case api.StageEmbedding:
		bottleneck = record.OnProvider
	case api.StageDeferred:
		return explainOldestDeferredRows(s)
	case api.StagePass:
		r := cmp.Or(s.Reconciliation, &api.Reconciliation{})
		return cmp.Or(r.Pending, r.Regular), "raise the store's reconcile_share; or follow the advice in 'kafkasync store list', so that changes need no pass"
	case api.StageGap, api.StageLoad:
		return "", "see the backfill of " + s.Table + " in 'kafkasync status'"
	case api.StageUpstream:
		return "", "see the store that writes the query's table in 'kafkasync store list'"
	case api.StageThrottle:
		return cmp.Or(s.Throttle, &api.Throttle{}).Why, "remove the cause of the throttle, and the work continues by itself"
	default:
		detail, fix = describeBottleneck(s.WaitingFor)
		if detail != "" {
			detail = "the store mostly waits for " + detail
		}
		return detail, fix
	}

	_, fix = describeBottleneck(bottleneck)
	return "", fix
}

func explainOldestDeferredRows(s *api.Store) (detail, fix string) {
	var oldest *api.StoreTable
	for i := range s.Tables {
		if t := &s.Tables[i]; t.Deferred != nil && (oldest == nil || t.Deferred.StaleSeconds > oldest.Deferred.StaleSeconds) {
			oldest = t
		}
	}
	if oldest == nil { // their messages have just been sent
		return "", "raise the pipeline's repeat_share"
	}

	detail, fix = describeDeferredRows(s, oldest)
	return "the store " + detail, fix
}
