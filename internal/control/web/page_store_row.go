package web

import (
	"cmp"
	"slices"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// storeRow sums a store up, for the overview's table and for the top of the store's page.
type storeRow struct {
	*api.Store
	Problems []health.Problem // also those that it shares with other components

	Label string  // the state
	Note  string  // what else is worth knowing about the state; "" if nothing
	Tone  string  // the CSS class of Label
	Share float64 // of the initial load or reindex, from 0 to 1; -1 if unknown, or if none is running

	Staleness, StaleNote, StaleTone string

	Rate  float64 // -1 if unknown
	Chart sparkline
}

// The tones are CSS classes.
const (
	toneGood = "good"
	toneBusy = "busy"
	toneWarn = "warn"
	toneBad  = "bad"
)

// storeRows returns the stores with the worst first, and otherwise in the order of their names. A
// store that is merely behind keeps its place, so that rows do not jump with every bulk change.
func (l *pageLayout) storeRows(stores []api.Store, history map[string][]api.Minute) []storeRow {
	rows := make([]storeRow, len(stores))
	for i := range stores {
		rows[i] = l.newStoreRow(&stores[i])
		rows[i].Chart = newSparkline(history[api.ChartKeyForStore(stores[i].Name)], l.now)
	}

	worstFirst := []string{toneBad, toneWarn, toneBusy, toneGood}
	slices.SortStableFunc(rows, func(a, b storeRow) int {
		return cmp.Compare(slices.Index(worstFirst, a.Tone), slices.Index(worstFirst, b.Tone))
	})
	return rows
}

func (l *pageLayout) newStoreRow(s *api.Store) storeRow {
	row := storeRow{Store: s, Share: -1, Rate: *cmp.Or(s.WritesPerSecond, new(-1.0))}

	for i := range l.Verdict.Problems {
		if p := &l.Verdict.Problems[i]; p.Affects(s.Name) {
			row.Problems = append(row.Problems, *p)
		}
	}
	if load := s.Loading; load != nil && load.Documents >= 0 && load.Total > load.Documents {
		row.Share = float64(load.Documents) / float64(load.Total)
	}

	row.describeState()
	row.describeStaleness()
	return row
}

func (r *storeRow) describeState() {
	r.Label = r.Shown()
	r.Tone = toneGood
	if r.State == api.StoreLoading {
		r.Label = describeFill(r.Loading)
	}

	switch {
	case r.PausedSince != nil:
		r.Tone = toneWarn
	case r.State == api.StoreWaiting && r.Updates.Continue():
		r.Tone = toneWarn
		r.Note = "still updated"
	case r.State == api.StoreWaiting && r.Updates == record.UpdatesStopped:
		r.Tone = toneBad
		r.Note = "not updated"
	case r.State == api.StoreWaiting:
		r.Tone = toneBad
	case r.Damage != nil:
		r.Label = "damaged"
		r.Tone = toneBad
	case r.Tenants != nil && len(r.Tenants.Failing) > 0:
		r.Tone = toneWarn
		r.Note = api.DescribeFailingTenants(len(r.Tenants.Failing), r.Tenants.Count)
	case len(r.Problems) > 0:
		r.Tone = toneWarn
		r.Note = human.Pluralize(len(r.Problems), "problem")
	case r.State != api.StoreFollowing:
		r.Tone = toneBusy
	}
}

func describeFill(load *api.StoreLoadProgress) string {
	switch {
	case load == nil || load.Why == "":
		return "loading"
	case load.Repair:
		return "repairing"
	}
	return "reindexing"
}

func (r *storeRow) describeStaleness() {
	r.Staleness = human.Seconds(r.StaleSeconds)
	if stage := r.WaitsFor(); stage != "" {
		r.StaleNote = "waits for " + stage
	}

	if r.WaitsForTenants(r.Conditions) { // no bound applies to them
		r.StaleTone = toneWarn
		return
	}

	switch r.Freshness() {
	case api.InSync:
		r.StaleNote = ""
		if r.Tone == toneGood && !r.MayBeDamaged() { // a store that keeps up can still lack documents
			r.Staleness = "in sync"
			r.StaleTone = toneGood
		}
	case api.WithinBound:
		r.StaleTone = toneBusy
		r.StaleNote = "of up to " + human.Seconds(r.StaleBoundSeconds) + afterComma(r.StaleNote)
	case api.BeyondBound:
		r.StaleTone = toneBad
		excess := "exceeds " + human.Seconds(r.StaleBoundSeconds)
		if r.Staleness == human.Seconds(r.StaleBoundSeconds) {
			excess = "just over its bound"
		}
		r.StaleNote = excess + afterComma(r.StaleNote)
	case api.FreshnessUnknown:
		r.Staleness = human.Seconds(-1)
	}
}

func afterComma(text string) string {
	if text == "" {
		return ""
	}
	return ", " + text
}
