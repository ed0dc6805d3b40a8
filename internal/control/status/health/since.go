package health

import (
	"path"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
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
	}
	return []string{subject + aspectError, subject + aspectPaused}
}

const aspectError, aspectPaused = "error", "paused"

// aspectOfState tells a pause from an error, so that an outage after a pause has its own start.
func aspectOfState(shown string) string {
	if shown == "paused" {
		return aspectPaused
	}
	return aspectError
}
