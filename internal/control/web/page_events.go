package web

import (
	"net/http"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

// maxRecentEvents is how many events the overview and a store's page show.
const maxRecentEvents = 8

// eventsPage is the data of the page with all events.
type eventsPage struct {
	pageLayout
	Store  string // the store whose events are shown; "": all events
	Events []eventView
}

type eventView struct {
	*api.Event
	When, Age string
	Stamp     string // Time, for machines
	Tone      string // the CSS class of Kind
}

func (h *handlers) serveEventsPage(w http.ResponseWriter, r *http.Request) {
	status := h.summaryFor(r)
	events := h.eventsFor(r)

	p := &eventsPage{pageLayout: h.newPageLayout(r, "events", &status), Store: r.URL.Query().Get("store")}
	p.Title = "Events · kafkasync"
	p.Live = true
	p.Events = p.viewEvents(events, p.Store, len(events))

	h.writeHTML(w, http.StatusOK, "events", p)
}

// viewEvents returns up to limit events, the newest first. Unless store is "", it returns only the
// events of that store.
func (l *pageLayout) viewEvents(events []api.Event, store string, limit int) (views []eventView) {
	tones := map[api.EventKind]string{api.EventProblem: toneBad, api.EventGap: toneWarn, api.EventResolved: toneGood}

	if store != "" {
		events = api.EventsOfStore(events, store)
	}

	for i := range slices.Backward(events) {
		if e := &events[i]; len(views) < limit {
			views = append(views, eventView{e, l.formatTime(e.Time), l.formatAge(e.Time), e.Time.UTC().Format(time.RFC3339), tones[e.Kind]})
		}
	}

	return views
}
