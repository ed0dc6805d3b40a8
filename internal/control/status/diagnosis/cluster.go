package diagnosis

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// maxLag is how far a pipeline or a delayer may fall behind without a condition.
const maxLag = 60 // seconds

// FixWait is the fix for an error that has none, and may be transient.
const FixWait = "wait: kafkasync retries automatically\n" +
	"if the problem persists, run 'kafkasync check', which tests the config file and the servers"

// OfCluster returns the conditions of all parts but the stores, in the order in which they are shown.
func OfCluster(s *api.Status, now time.Time) []api.Condition {
	return slices.Concat(
		pipelineErrors(s), nodeErrors(s), pipelineWarnings(s), pipelineLags(s), missingTables(s), refusedSchemas(s),
		backfillErrors(s, now), unrepairedGaps(s), delayTrouble(s), unusedTopics(s),
		expiredConsumers(s), idleConsumers(s), deadLetters(s), uncheckedConsumers(s, now),
		slowFirstStarts(s),
	)
}

// newCondition returns a condition of one part, with the effect that its kind has there.
func newCondition(part api.Part, name string, kind condition.Kind, title string, text condition.Text) api.Condition {
	c := api.Condition{Part: part, Names: []string{name}, Title: title}
	c.Kind = kind
	c.Text = text

	switch kind {
	case condition.Fails, condition.Paused, condition.NotStarted, condition.BackfillWaits, condition.Idle:
		c.Effect = condition.Blocks
	case condition.NoTables, condition.Uncaptured, condition.BackfillFailed, condition.Gap,
		condition.LostDelays, condition.Expired, condition.DeadLetters:
		c.Effect = condition.Stale
	default:
		c.Effect = condition.Warns
	}
	return c
}

func nodeErrors(s *api.Status) (found []api.Condition) {
	for _, n := range s.Cluster.Nodes {
		if n.Error != "" {
			found = append(found, newCondition(api.PartNode, n.ID, condition.Fails, "Node "+n.ID, n.Text()))
		}
	}
	return found
}
