package web

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// consumersPage is the data of the page that lists all consumers.
type consumersPage struct {
	pageLayout
	listPage
	Search string
	Known  bool
	Note   string // what the list lacks
	Found  int
	Rows   []consumerView
}

// consumerView sums a consumer up.
type consumerView struct {
	api.Consumer
	LagTime string
	Note    string
	Worst   string // the topic with the largest lag; "" if there is only one topic

	Buttons []health.StatusPageButton
}

func newConsumerView(c api.Consumer) consumerView {
	shown := consumerView{
		Consumer: c,
		LagTime:  health.ConsumerLagTime(&c),
		Note:     health.ConsumerState(&c),
		Buttons:  []health.StatusPageButton{health.ConsumerRebuildButton(&c)},
	}

	if len(c.Topics) > 1 && c.Lag > 0 {
		worst := slices.MaxFunc(c.Topics, func(a, b api.ConsumerTopic) int { return cmp.Compare(a.Lag, b.Lag) })
		shown.Worst = fmt.Sprintf("largest lag: %s in topic %s", human.WithCommas(worst.Lag), worst.Topic)
	}
	return shown
}

func (h *handlers) serveConsumersPage(w http.ResponseWriter, r *http.Request) {
	status := h.summaryFor(r)
	p := &consumersPage{
		pageLayout: h.newPageLayout(r, "consumers", &status),
		Search:     strings.TrimSpace(r.URL.Query().Get("q")),
		Known:      status.ConsumersKnown,
		Note:       health.ConsumerListingNote(&status),
	}
	p.Title = "Consumers · kafkasync"

	// The order is that of the names, because rows that move with their lag are hard to hit.
	matches := searchFor(p.Search)
	found := slicesx.Filter(status.Consumers, func(c api.Consumer) bool { return matches(c.Group) })
	slices.SortFunc(found, func(a, b api.Consumer) int { return strings.Compare(a.Group, b.Group) })

	p.Found = len(found)
	found, p.listPage = pageOf(found, rowsPerPage, "consumers", r.URL.Query())
	p.Rows = slicesx.Map(found, newConsumerView)
	h.writeHTML(w, http.StatusOK, "consumers", p)
}
