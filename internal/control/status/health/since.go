package health

import (
	"path"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/store/condition"
)

// AddSince sets the Since of each problem from the status. A problem that stands for several
// began with the first of them.
func AddSince(problems []Problem, s *api.Status) {
	for i := range problems {
		p := &problems[i]

		// Without a node that passes conditions on, only the store's error has a known start.
		ids := p.IDs
		if p.Since.IsZero() {
			ids = append(slices.Clip(ids), p.Listed)
		}

		for _, known := range s.Problems {
			if slices.Contains(ids, known.ID) {
				p.Since = timex.EarlierKnown(p.Since, known.Since)
			}
		}
	}
}

// StoreID returns the ID of a store's problem.
func StoreID(store, aspect string) string { return "store/" + store + "/" + aspect }

// SubjectOf returns the pipeline or the store that a problem's ID names, if any.
func SubjectOf(id string) (pipeline, store string) {
	kind, rest, _ := strings.Cut(id, "/")
	name, _, _ := strings.Cut(rest, "/")

	switch kind {
	case "pipeline":
		return name, ""
	case "store":
		return "", name
	}
	return "", ""
}

// HiddenBy returns the IDs of the problems during which the status cannot show this one. Whatever
// is blocked reports no lag, and a store reports nothing without its processes.
func HiddenBy(id string) []string {
	subject, aspect := path.Split(id)
	_, store := SubjectOf(id)

	switch {
	case aspect == aspectError || aspect == aspectPaused:
		return nil
	case store != "" && aspect != string(condition.Lag):
		return []string{subject + aspectPaused, subject + string(condition.NoProcess)}
	case isFromConsumerPoll(id):
		return []string{api.ProblemID(api.PartConsumer, "*", string(condition.Unchecked))}
	}
	return []string{subject + aspectError, subject + aspectPaused}
}

// IsUnchecked reports whether the status lacks the measurement from which a problem would follow.
// That the status does not show the problem then says nothing.
func IsUnchecked(s *api.Status, id string) bool {
	pipeline, store := SubjectOf(id)

	switch {
	case pipeline != "":
		return isStarting(s, pipeline)
	case store != "":
		one := slicesx.Find(s.Stores, func(one api.Store) bool { return one.Name == store })
		return one != nil && isUncheckedInStore(s, one, condition.Kind(path.Base(id)))
	case isFromConsumerPoll(id):
		hasTopics := slices.ContainsFunc(s.Pipelines, func(p api.Pipeline) bool { return len(p.Topics) > 0 })
		return !s.ConsumersKnown && hasTopics || isUnlisted(s, id) || isReadingLetters(s, id)
	}
	return false
}

func isStarting(s *api.Status, pipeline string) bool {
	return slices.ContainsFunc(s.Pipelines, func(p api.Pipeline) bool {
		return p.Name == pipeline && p.State == "starting" && p.Error == ""
	})
}

func isUncheckedInStore(s *api.Status, one *api.Store, kind condition.Kind) bool {
	switch {
	case one.State == api.StoreStarting && one.Processes == 0: // none has found the new leader yet
		return true
	case kind == condition.Throttled: // a new leader times the throttle from zero
		return one.Throttle != nil
	}

	mayBePipelines := kind == condition.PipelineWaits || kind == condition.PipelineStopped || kind == aspectError
	return mayBePipelines && isStarting(s, one.Pipeline)
}

// isFromConsumerPoll reports whether a problem needs the leader's poll of the consumer groups. The
// losses of consumers are in Raft.
func isFromConsumerPoll(id string) bool {
	return strings.HasPrefix(id, string(api.PartConsumer)+"/") && path.Base(id) != string(condition.Expired)
}

// isUnlisted reports whether a problem's consumer may be among the groups that a poll has missed.
func isUnlisted(s *api.Status, id string) bool {
	isIncomplete := s.UncheckedConsumers != nil && !s.UncheckedConsumers.Since.IsZero()
	return isIncomplete && !slices.ContainsFunc(s.Consumers, func(c api.Consumer) bool {
		return strings.HasPrefix(id, api.ProblemID(api.PartConsumer, c.Group, ""))
	})
}

// isReadingLetters reports whether a problem is about dead letters that the leader has yet to count.
func isReadingLetters(s *api.Status, id string) bool {
	return slices.ContainsFunc(s.Consumers, func(c api.Consumer) bool {
		return slices.ContainsFunc(c.DeadLetters, func(d api.DeadLetters) bool {
			return d.Reading && id == api.ProblemID(api.PartConsumer, c.Group, string(condition.DeadLetters)+":"+d.Topic)
		})
	})
}

// unconfirmedProblems keeps the verdict from being better than the last leader's without evidence.
func unconfirmedProblems(s *api.Status) []Problem {
	return slicesx.Map(s.Unconfirmed, func(p api.UnconfirmedProblem) Problem {
		return Problem{
			What:   p.Text,
			Detail: "this was so before the last leader change or restart, and has not been checked again yet",
			Fix:    "wait for the check, which usually takes a few seconds",
			IDs:    []string{p.ID},
			Since:  p.Since,
		}
	})
}

const aspectError, aspectPaused = "error", "paused"

// aspectOfState tells a pause from an error, so that an outage after a pause has its own start.
func aspectOfState(shown string) string {
	if shown == "paused" {
		return aspectPaused
	}
	return aspectError
}
