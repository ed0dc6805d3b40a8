package diagnosis

import (
	"cmp"
	"fmt"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// pipelineErrors returns the errors of the pipelines, grouped because pipelines often share an
// error, such as an unreachable Kafka or a cluster without a leader.
func pipelineErrors(s *api.Status) (found []api.Condition) {
	// A pipeline that retries alternates between waiting and starting, which is one condition.
	type key struct {
		stopped bool
		err     string
	}
	sameError := func(p *api.Pipeline) (key, bool) { return key{p.State == "stopped", p.Error}, p.Error != "" }

	for _, group := range slicesx.GroupBy(s.Pipelines, sameError) {
		names := slicesx.Map(group, func(p *api.Pipeline) string { return p.Name })
		first := group[0]
		text := first.Text()
		kind := condition.Fails

		var title string
		switch {
		case text.Reason == faultkind.Paused: // its headline completes the title
			kind = condition.Paused
			title = PipelinesSentence(names, "has been", "have been")
		case first.State == "stopped":
			title = PipelinesSentence(names, "has stopped", "have stopped")
		default:
			title = PipelinesSentence(names, "is waiting", "are waiting")
		}
		if first.State != "stopped" {
			text.Fix = cmp.Or(text.Fix, FixWait)
		}

		c := newCondition(api.PartPipeline, first.Name, kind, title, text)
		c.Names = names
		c.Affects = "pipeline " + human.ListUpTo(names, 5)
		found = append(found, c)
	}
	return found
}

// PipelinesSentence returns a sentence whose subject is one pipeline, or several.
func PipelinesSentence(names []string, singular, plural string) string {
	if len(names) == 1 {
		return "Pipeline " + names[0] + " " + singular
	}
	return "Pipelines " + human.ListUpTo(names, 5) + " " + plural
}

func pipelineWarnings(s *api.Status) (found []api.Condition) {
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		for _, w := range condition.Warnings(condition.Warning, "", p.Warnings...) {
			found = append(found, newCondition(api.PartPipeline, p.Name, w.Kind, "Pipeline "+p.Name, w.Text))
		}
	}
	return found
}

// refusedSchemas warns of rejected schema changes that do not block their pipeline yet. Once the
// pipeline is blocked, its own error reports them.
func refusedSchemas(s *api.Status) (found []api.Condition) {
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		if p.Error != "" {
			continue
		}

		title := "The schema registry rejects a schema change in pipeline " + p.Name
		for _, w := range condition.Warnings(condition.RefusedSchema, "", p.RefusedSchemas...) {
			found = append(found, newCondition(api.PartPipeline, p.Name, w.Kind, title, w.Text))
		}
	}
	return found
}

func pipelineLags(s *api.Status) (found []api.Condition) {
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		if p.Error != "" || p.LagSeconds < maxLag || hasNeverStarted(p) {
			continue
		}

		title := fmt.Sprintf("Pipeline %s is %s behind its database", p.Name, human.Seconds(p.LagSeconds))
		fix := PipelineLagFix
		switch {
		case p.ReplicaLagSeconds > p.LagSeconds/2:
			title = fmt.Sprintf("Pipeline %s reads from a replica that is %s behind its primary", p.Name, human.Seconds(p.ReplicaLagSeconds))
			fix = "find out why the replica lags (see SHOW REPLICA STATUS), or point the source URL at the primary"
		case p.CatchUpSeconds != nil:
			fix = "wait: the pipeline will catch up in about " + human.Seconds(*p.CatchUpSeconds)
		case p.Transaction != nil:
			fix = "wait: the pipeline is publishing a large transaction"
		}

		c := newCondition(api.PartPipeline, p.Name, condition.Lag, title, condition.Text{Fix: fix})
		c.Affects = "pipeline " + p.Name
		found = append(found, c)
	}
	return found
}

// hasNeverStarted reports whether a pipeline has no position yet, so that it cannot be behind.
func hasNeverStarted(p *api.Pipeline) bool { return p.State == "starting" && p.Position == "" }

// slowFirstStarts belong last, because another condition is usually their cause: a pipeline waits
// for its stores to name their tables.
func slowFirstStarts(s *api.Status) (found []api.Condition) {
	for i := range s.Pipelines {
		if p := &s.Pipelines[i]; p.Error == "" && p.LagSeconds >= maxLag && hasNeverStarted(p) {
			text := condition.Text{Fix: "fix the problems above, if any; otherwise run 'kafkasync check', which tests the database and Kafka"}
			found = append(found, newCondition(api.PartPipeline, p.Name, condition.NotStarted, "Pipeline "+p.Name+" has not started yet", text))
		}
	}
	return found
}
