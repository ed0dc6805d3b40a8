package web

import (
	"net/http"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// deletesPage is the data of the page that lists the withheld deletes.
type deletesPage struct {
	pageLayout
	listPage
	Rows []deletesView
}

type deletesView struct {
	Pipeline, What, Why string
	Buttons             []health.StatusPageButton
}

func newDeletesView(d api.WithheldDeletes) deletesView {
	return deletesView{Pipeline: d.Pipeline, What: d.What(), Why: d.Why, Buttons: health.DeletesButtons(&d)}
}

func (h *handlers) serveDeletes(w http.ResponseWriter, r *http.Request) {
	h.writeJSON(w, http.StatusOK, api.EmptyIfNil(h.summaryFor(r).WithheldDeletes))
}

func (h *handlers) serveDeletesPage(w http.ResponseWriter, r *http.Request) {
	status := h.summaryFor(r)
	p := &deletesPage{pageLayout: h.newPageLayout(r, "deletes", &status)}
	p.Title = "Withheld deletes · kafkasync"
	p.Live = true

	listed, page := pageOf(status.WithheldDeletes, rowsPerPage, "deletes", r.URL.Query())
	p.Rows, p.listPage = slicesx.Map(listed, newDeletesView), page
	h.writeHTML(w, http.StatusOK, "deletes", p)
}
