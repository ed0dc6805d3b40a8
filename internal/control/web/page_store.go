package web

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/targets"
)

// storePage is the data of one store's page.
type storePage struct {
	pageLayout
	Store     storeRow
	Problems  []problemView
	Buttons   []health.StatusPageButton
	Groups    []fieldGroup
	Rate, Lag chart
	Tables    []tableShare
	Costs     []costRow
	Events    []eventView

	CanExplain bool
}

// tableShare is a table of a store's query, with its share of the store's updates.
type tableShare struct {
	api.StoreTable
	Percent float64
	Lag     string
}

type costRow struct{ Work, Recent, Total string }

func (h *handlers) serveStorePage(w http.ResponseWriter, r *http.Request) {
	status := h.summaryFor(r)
	at := slices.IndexFunc(status.Stores, func(s api.Store) bool { return s.Name == r.URL.Query().Get("name") })
	if at < 0 {
		h.serveAbsentStorePage(w, r, &status)
		return
	}

	s := &status.Stores[at]
	p := &storePage{pageLayout: h.newPageLayout(r, "store", &status), Tables: tableShares(s.Tables), Costs: costRows(s.Cost)}
	p.Title = "Store " + s.Name + " · kafkasync"
	p.Live = true
	p.CanExplain = p.TakesOrders && !s.Removed && !targets.Named(s.Kind).IDsOnly

	p.Store = p.newStoreRow(s)
	p.Problems = p.viewProblems(p.Store.Problems)
	p.Groups = p.storeFields(&p.Store)
	p.Buttons = append(health.VerifyAndRebuildButtons(s), health.PauseButtons(s)...)
	p.Events = p.viewEvents(h.eventsFor(r), s.Name, maxRecentEvents)

	minutes := h.report.History()[api.ChartKeyForStore(s.Name)]
	p.Rate = rateChart("Documents written by "+s.Name, "documents", s.WritesPerSecond, minutes, p.now)
	p.Lag = lagChart(s.Name, s.LagSeconds, minutes, p.now)

	h.writeHTML(w, http.StatusOK, "store", p)
}

// absentStorePage is the data of the page of a store that the status lacks.
type absentStorePage struct {
	pageLayout
	Name       string
	Problems   []problemView
	CanExplain bool
}

// serveAbsentStorePage serves a page that keeps refreshing, because the store may appear: only a
// leader knows the stores.
func (h *handlers) serveAbsentStorePage(w http.ResponseWriter, r *http.Request, status *api.Status) {
	p := &absentStorePage{pageLayout: h.newPageLayout(r, "store", status), Name: r.URL.Query().Get("name")}
	p.Live = true

	if status.Cluster.Leader != "" {
		p.Title = "No such store · kafkasync"
		h.writeHTML(w, http.StatusNotFound, "absent store", p)
		return
	}

	p.Problems = p.viewProblems(p.Verdict.Problems)
	p.CanExplain = p.TakesOrders // so that an election does not discard the reader's input
	h.writeHTML(w, http.StatusOK, "absent store", p)
}

func tableShares(tables []api.StoreTable) (shares []tableShare) {
	var total uint64
	for i := range tables {
		total += tables[i].Updates
	}
	for _, t := range tables {
		lag := human.Seconds(*cmp.Or(t.DelaySeconds, new(-1.0)))
		shares = append(shares, tableShare{t, 100 * float64(t.Updates) / float64(max(total, 1)), lag})
	}
	return shares
}

func costRows(c *api.StoreCost) []costRow {
	if c == nil {
		return nil
	}
	row := func(work string, recent, total float64) costRow {
		return costRow{work, health.FormatConnections(recent, c.RecentSeconds), fmt.Sprintf("%.1f s", total)}
	}

	rows := []costRow{
		row("Database: changes", c.Recent.Changes, c.Total.Changes),
		row("Database: lookups", c.Recent.Lookups, c.Total.Lookups),
		row("Database: loads", c.Recent.Loads, c.Total.Loads),
		row("Database: passes", c.Recent.Passes, c.Total.Passes),
	}
	if c.Total.Replica > 0 {
		rows = append(rows, row("Database: of these, on the read replica", c.Recent.Replica, c.Total.Replica))
	}
	return append(rows, row("Target", c.Recent.Target, c.Total.Target))
}
