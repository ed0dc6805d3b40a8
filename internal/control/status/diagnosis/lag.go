package diagnosis

import (
	"cmp"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// PipelineLagFix is the fix for a pipeline that lags without a known reason, and for its stores.
const PipelineLagFix = "if the lag persists, run 'kafkasync check', which tests the database and Kafka"

// lag reports a store that is beyond its bound, unless one of the other conditions has the cause.
func lag(s *api.Store, others condition.Set) condition.Set {
	// The age of those tenants' changes hides that of the others, whose backlog still tells.
	if s.WaitsForTenants(others) {
		ofOthers := *s
		ofOthers.StaleStage = api.StageBacklog
		ofOthers.StaleSeconds = s.LagSeconds
		ofOthers.StaleBoundSeconds = api.UsualStaleBoundSeconds
		s = &ofOthers
	}

	throttled := s.StaleStage == api.StageThrottle && others.OfKind(condition.Throttled) != nil
	withheld := s.StaleStage == api.StagePass && others.OfKind(condition.HeldDeletes) != nil
	if s.Freshness() != api.BeyondBound || throttled || withheld {
		return nil
	}

	text := condition.Text{What: "it " + s.StalenessClause(), Risk: "applications may get stale documents"}
	text.Detail, text.Fix = ExplainStage(s)
	return found(condition.Lag, condition.Warns, s.Generation, text)
}

// ExplainStage returns the details of the stage in which a store's oldest work waits, and advice.
func ExplainStage(s *api.Store) (detail, fix string) {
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
		fix = "raise the store's reconcile_share; or follow the advice in 'kafkasync store list', so that changes need no pass"
		return cmp.Or(r.Pending, r.Regular), fix
	case api.StageGap, api.StageLoad:
		return "", "see the backfill of " + s.Table + " in 'kafkasync status'"
	case api.StageUpstream:
		return "", "see the store that writes the query's table in 'kafkasync store list'"
	case api.StageThrottle:
		return cmp.Or(s.Throttle, &api.Throttle{}).Reason(), "remove the cause of the throttle, and the work continues by itself"
	default:
		detail, fix = DescribeBottleneck(s.WaitingFor)
		if detail != "" {
			detail = "the store mostly waits for " + detail
		}
		return detail, fix
	}

	_, fix = DescribeBottleneck(bottleneck)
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

	detail, fix = DescribeDeferredRows(s, oldest)
	return "the store " + detail, fix
}

// DescribeDeferredRows describes the deferred rows of a table, and gives advice.
func DescribeDeferredRows(s *api.Store, t *api.StoreTable) (what, fix string) {
	d := t.Deferred
	changes := t.Name
	if d.Column != "" {
		changes += "." + d.Column
	}
	what = fmt.Sprintf("defers the changes to %s in %s, whose documents are up to %s stale",
		changes, human.Pluralize(d.Rows, "row"), human.Seconds(max(d.StaleSeconds, 0.1)))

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
	return what, "for fresher documents, remove " + cmp.Or(d.Column, "the columns that keep changing") +
		" from the query, or raise the pipeline's repeat_share"
}

// DescribeBottleneck returns what a store waits for, and the advice for it.
func DescribeBottleneck(b record.Bottleneck) (what, fix string) {
	switch b {
	case record.OnDatabase:
		return "its query in the database",
			"run 'kafkasync check', which lists missing indexes; if the database has spare capacity, raise store_connections"
	case record.OnCommit:
		return "a commit to become visible to queries",
			"check the database's synchronous replicas: a commit stays invisible until they confirm it"
	case record.OnReplica:
		return "the read replica to replay the primary's changes",
			"check that replication to read_url is running, and reduce its lag"
	case record.OnTarget:
		return "its target", "check the load on the target"
	case record.OnProvider:
		return "the embedding provider", "check the provider's latency and rate limits"
	case record.OnPipeline:
		return "its pipeline", PipelineLagFix
	case record.OnLookups:
		return "lookups of changed rows in joined tables",
			"run 'kafkasync check', which lists missing indexes; or remove frequently changing columns from the query"
	case record.OnKafka:
		return "messages from the broker", "check the store process's log for Kafka errors"
	}
	return "", "if the lag persists, check the load on the target and the database"
}
