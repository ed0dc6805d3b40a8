package record

import "slices"

// Updates says whether changes reach a store's live documents. An error need not stop them: it may
// concern only a changed query or a repair. "" means that it is not known.
type Updates string

// The values of Updates.
const (
	UpdatesContinue   Updates = "continue"
	UpdatesAsBefore   Updates = "as_before" // they continue, but the config file has another definition
	UpdatesStopped    Updates = "stopped"
	UpdatesIncomplete Updates = "incomplete" // the initial load is unfinished, or data was lost
)

// Continue reports whether changes are known to reach the live documents.
func (u Updates) Continue() bool { return u == UpdatesContinue || u == UpdatesAsBefore }

// MergeUpdates combines the reports of a store's live processes. Each process has its own
// partitions, so one process that is stuck leaves documents stale.
func MergeUpdates(known *Record, live []Report) Updates {
	if known.Live == nil || known.Live.HasLostData() {
		return UpdatesIncomplete
	}

	var all []Updates
	for i := range live {
		if !live[i].Reach.HandedOver {
			all = append(all, live[i].Updates)
		}
	}
	if len(all) == 0 || known.IsPaused() {
		return UpdatesStopped
	}

	for _, worst := range []Updates{UpdatesStopped, "", UpdatesAsBefore} {
		if slices.Contains(all, worst) {
			return worst
		}
	}
	return UpdatesContinue
}
