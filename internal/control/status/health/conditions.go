package health

import (
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// UnmergedProblems returns a problem for each condition of a status.
func UnmergedProblems(s *api.Status) []Problem {
	var upstream, others []Problem
	for i := range s.Conditions {
		if c := &s.Conditions[i]; mayHoldUpStores(c) {
			upstream = append(upstream, problemOfPart(s, c))
		} else {
			others = append(others, problemOfPart(s, c))
		}
	}
	return slices.Concat(upstream, allStoreProblems(s), others)
}

// ProblemsByID returns each problem by all of its IDs.
func ProblemsByID(s *api.Status) map[string]Problem {
	all := map[string]Problem{}
	for _, p := range slices.Backward(UnmergedProblems(s)) { // the first one with an ID wins
		for _, id := range append(p.IDs, p.Listed) {
			all[id] = p
		}
	}
	return all
}

// mayHoldUpStores reports whether a condition is shown before those of the stores.
func mayHoldUpStores(c *api.Condition) bool {
	if c.Kind == condition.Gap || c.Kind == condition.NotStarted {
		return false
	}
	return c.Part == api.PartNode || c.Part == api.PartPipeline
}

// problemOfPart is ProblemOf for the other parts of the cluster.
func problemOfPart(s *api.Status, c *api.Condition) Problem {
	p := problemFromText(&c.Text, c.Affects)
	p.What = c.Title

	switch {
	case c.What == "":
	case c.Kind == condition.Paused:
		p.What += " " + c.Headline()
	case c.Example != "", c.Kind == condition.Uncaptured, c.Kind == condition.RefusedSchema:
		p.Detail = human.Join(": ", c.Example, c.Headline(), c.Details())
	default:
		p.What += c.AfterName()
	}

	switch {
	case c.Affects == "":
		p.cause = ""
	case c.Kind == condition.Lag:
		p.cause = sharedStageCause(c.Names[0], api.StageLog)
	}

	p.IDs = c.ProblemIDs()
	p.Since = c.Since
	p.Tables = c.Tables
	p.Also = slicesx.Map(c.Stores, func(name string) string { return "store " + name })
	p.Grave = isGrave(s, c)
	p.Buttons = buttonsOfPart(s, c)
	if c.Part == api.PartConsumer && c.Kind != condition.Unchecked {
		p.Consumer = c.Names[0]
	}
	return p
}

// isGrave reports whether a condition keeps changes from being published. A stall of a few seconds,
// such as on a busy broker, usually resolves itself.
func isGrave(s *api.Status, c *api.Condition) bool {
	stopsPipeline := c.Part == api.PartPipeline && (c.Kind == condition.Fails || c.Kind == condition.Paused)

	return stopsPipeline && slices.ContainsFunc(s.Pipelines, func(p api.Pipeline) bool {
		lasts := p.State == "stopped" || p.LagSeconds < 0 || p.LagSeconds >= catchUpLag
		return lasts && slices.Contains(c.Names, p.Name)
	})
}

// buttonsOfPart returns the commands of a condition's fix that the status page can send.
func buttonsOfPart(s *api.Status, c *api.Condition) (all []StatusPageButton) {
	switch {
	case c.Reason == faultkind.Paused, c.Reason == faultkind.AwaitsResume:
		return slicesx.Map(c.Names, resumeButton)

	case c.Kind == condition.LostDelays:
		return []StatusPageButton{acknowledgeButton()}

	case c.Kind == condition.Expired:
		group := c.Names[0]
		if one := s.Consumer(group); one != nil {
			all = append(all, ConsumerRebuildButton(one))
		}
		return append(all, newButton("Forget", "Ends this report. No rows are resent.", "consumers/forget", api.ForgetConsumer{Group: group}))
	}
	return nil
}

// UncapturedTableProblem returns the problem of a table that is not fully published.
func UncapturedTableProblem(u api.UncapturedTable) Problem {
	return problemFromText(new(u.Text()), "table "+u.Table)
}

// problemFromText returns a problem whose headline does not name who has it yet.
func problemFromText(t *condition.Text, who string) Problem {
	cause := t.Cause()
	if t.Redacted && t.Reason == "" { // two hidden errors need not have the same cause
		cause += who
	}

	return Problem{
		What:     t.Headline(),
		Detail:   t.Details(),
		Redacted: t.Redacted,
		Risk:     t.Risk,
		Fix:      t.Fix,
		Steps:    t.Steps,
		who:      who,
		cause:    cause,
	}
}
