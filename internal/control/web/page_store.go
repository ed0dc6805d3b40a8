package web

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

// storeView is a store's card, on the overview and on the store's own page.
type storeView struct {
	*api.Store
	Rate, Lag  chart
	Activities []health.ProgressLine
	Buttons    []health.StatusPageButton
	Problems   []health.Problem
}

func newStoreView(s *api.Store, history map[string][]api.Minute, now time.Time) storeView {
	minutes := history[api.ChartKeyForStore(s.Name)]
	return storeView{
		Store: s, Activities: health.ProgressLinesOfStore(s), Problems: health.SingleStoreProblems(s),
		Buttons: append(health.VerifyAndRebuildButtons(s), health.PauseButtons(s)...),
		Rate:    rateChart("Documents written by "+s.Name, s.WritesPerSecond, minutes, now),
		Lag:     lagChart(s.Name, s.BehindSeconds, minutes, now),
	}
}

// storePage is the data of one store's page.
type storePage struct {
	pageLayout
	Store  storeView
	Tables []tableShare
	Costs  []costRow

	TakesOrders, CanExplain bool
}

// tableShare is a table of a store's query, with its share of the store's updates.
type tableShare struct {
	api.StoreTable
	Percent float64
}

type costRow struct{ Work, Recent, Total string }

func (h *handlers) serveStorePage(w http.ResponseWriter, r *http.Request) {
	status, now := h.statusFor(r), time.Now()
	at := slices.IndexFunc(status.Stores, func(s api.Store) bool { return s.Name == r.URL.Query().Get("name") })
	if at < 0 {
		http.Error(w, "there is no such store, or the cluster has no leader", http.StatusNotFound)
		return
	}
	s := &status.Stores[at]
	p := &storePage{
		pageLayout: newPageLayout(&status, now), Store: newStoreView(s, h.report.History(), now),
		Tables: tableShares(s.Tables), Costs: costRows(s.Cost), TakesOrders: h.cfg.Token != "",
	}
	p.Title, p.CanExplain = "Store "+s.Name+" · kafkasync", p.TakesOrders && !s.Removed && s.Kind != "redstream"
	h.writeHTML(w, "store", p)
}

func tableShares(tables []api.StoreTable) (shares []tableShare) {
	var total uint64
	for i := range tables {
		total += tables[i].Updates
	}
	for _, t := range tables {
		shares = append(shares, tableShare{t, 100 * float64(t.Updates) / float64(max(total, 1))})
	}
	return shares
}

func costRows(c *api.StoreCost) []costRow {
	if c == nil {
		return nil
	}
	row := func(work string, recent, total float64) costRow {
		return costRow{work, fmt.Sprintf("%.1f%%", 100*recent/max(c.RecentSeconds, 1)), fmt.Sprintf("%.1f s", total)}
	}
	return []costRow{
		row("Database: changes", c.Recent.Changes, c.Total.Changes), row("Database: lookups", c.Recent.Lookups, c.Total.Lookups),
		row("Database: loads", c.Recent.Loads, c.Total.Loads), row("Database: passes", c.Recent.Passes, c.Total.Passes),
		row("Target", c.Recent.Target, c.Total.Target),
	}
}
