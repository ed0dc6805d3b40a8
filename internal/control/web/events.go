package web

import (
	"net/http"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func (h *handlers) serveEvents(w http.ResponseWriter, r *http.Request) {
	h.writeJSON(w, http.StatusOK, api.EmptyIfNil(h.eventsFor(r)))
}
