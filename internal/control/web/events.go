package web

import (
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func (h *handlers) serveEvents(w http.ResponseWriter, r *http.Request) {
	h.writeJSON(w, http.StatusOK, api.EmptyIfNil(h.eventsFor(r)))
}

// eventsFor returns the events as a request may see them, the oldest first.
func (h *handlers) eventsFor(r *http.Request) []api.Event {
	events := slices.Clone(h.report.Events())

	if !h.hasReadAccess(r) {
		for i := range events {
			events[i].Detail = ""
		}
	}
	return events
}
