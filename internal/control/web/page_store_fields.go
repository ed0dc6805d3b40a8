package web

import (
	"fmt"
	"strconv"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/lib/human"
)

// fieldGroup is a list of labelled values under a heading.
type fieldGroup struct {
	Title  string
	Fields []field
}

// field is a labelled value, with an optional note in small print.
type field struct{ Label, Value, Note string }

// add appends a field, unless it has no value.
func (g *fieldGroup) add(label, value, note string) {
	if value != "" {
		g.Fields = append(g.Fields, field{label, value, note})
	}
}

// storeFields returns the details of a store.
func (l *pageLayout) storeFields(r *storeRow) []fieldGroup {
	groups := []fieldGroup{l.progressFields(r), l.checkFields(r.Store), setupFields(r.Store)}

	if e := r.Embeddings; e != nil {
		g := fieldGroup{Title: "Embeddings"}
		g.add("Pending vectors", human.WithCommas(e.Pending), "")
		g.add("Embedded texts", human.WithCommas(int64(e.Embedded)), human.WithCommas(int64(e.Cut))+" were cut")
		g.add("Tokens", human.WithCommas(int64(e.Tokens)), "")
		g.add("Reused vectors", human.WithCommas(int64(e.Reused)), "")
		groups = append(groups, g)
	}

	return groups
}

func (l *pageLayout) progressFields(r *storeRow) fieldGroup {
	g := fieldGroup{Title: "Progress"}

	if r.Freshness() == api.FreshnessUnknown {
		g.add("Staleness", r.Staleness, "")
	} else {
		g.add("Staleness", human.Seconds(r.StaleSeconds), "healthy up to "+human.Seconds(r.StaleBoundSeconds))
	}
	g.add("Oldest change waits for", r.WaitsFor(), "")
	g.add("Bottleneck", health.DescribeBottleneck(r.Store), "")
	g.add("Documents", r.DocumentsText(), "")

	if load := r.Loading; load != nil {
		label, why := "Initial load", ""
		if load.Why != "" {
			label, why = "Reindex or repair", "because "+load.Why
		}
		g.add(label, describeLoadProgress(load), why)
	}
	if r.Throttle != nil {
		g.add("Throttled since", l.formatMoment(r.Throttle.Since), "because "+r.Throttle.Why)
	}
	if r.PausedSince != nil {
		g.add("Paused since", l.formatMoment(*r.PausedSince), "")
	}

	return g
}

func describeLoadProgress(load *api.StoreLoadProgress) string {
	switch {
	case load.Documents < 0:
		return "running"
	case load.Total > load.Documents:
		return human.WithCommas(load.Documents) + " of about " + human.Pluralize(int(load.Total), "document")
	}
	return human.Pluralize(int(load.Documents), "document") + " so far"
}

func (l *pageLayout) checkFields(s *api.Store) fieldGroup {
	g := fieldGroup{Title: "Checks"}
	if s.WriteOnly {
		g.add("Comparisons", "none", "the target cannot be read back")
	}

	if spot := s.SpotChecks; spot != nil && spot.AgeSeconds >= 0 {
		g.add("Last spot check", human.Seconds(spot.AgeSeconds)+" ago", "of "+human.Pluralize(spot.Sampled, "document"))
	}
	if d := s.Damage; d != nil {
		g.add("Damage", fmt.Sprintf("%d of %d sampled documents were missing", d.Missing, d.Sampled), l.describeDamageState(d))
	}

	addPassFields(&g, s.Reconciliation)
	if d := s.Drift; d != nil {
		g.add("Drift", human.Pluralize(int(d.Documents), "document"), "last found "+human.Seconds(d.AgeSeconds)+" ago")
	}

	switch v := s.Verification; {
	case v.IsRunning() && health.IsHeldUp(s):
		g.add("Verification", "waiting", "it continues once the store does")
	case v.IsRunning():
		g.add("Verification", "running", human.Pluralize(int(v.Checked), "document")+" so far")
	case v != nil && v.Superseded:
		g.add("Last verification", l.formatMoment(v.Ended), "a later pass has left nothing to repair")
	case v != nil:
		g.add("Last verification", l.formatMoment(v.Ended), health.FormatVerificationResult(v))
	}

	if len(g.Fields) == 0 {
		g.add("Comparisons", "none yet", "")
	}
	return g
}

func (l *pageLayout) describeDamageState(d *api.Damage) string {
	found := "found at " + l.formatTime(d.Since)

	switch {
	case d.State == api.DamageRepairing:
		return found + "; a pass is repairing it"
	case d.State == api.DamageUnrepairable:
		return found + "; a repair has not helped"
	case d.RepairAt != nil:
		return found + "; the repair starts at " + l.formatTime(*d.RepairAt)
	}
	return found
}

func addPassFields(g *fieldGroup, passes *api.Reconciliation) {
	if passes == nil {
		return
	}

	if passes.AgeSeconds >= 0 {
		result := fmt.Sprintf("took %s: %s compared, %s written, %s deleted", human.Seconds(passes.DurationSeconds),
			human.WithCommas(passes.Checked), human.WithCommas(passes.Written), human.WithCommas(passes.Deleted))
		g.add("Last pass", "began "+human.Seconds(passes.AgeSeconds)+" ago", result)
	}
	if passes.Pending != "" {
		g.add("Next pass", "running or due", passes.Pending)
	}
	if passes.Regular != "" {
		g.add("Passes", "repeat all the time", passes.Regular)
	}
}

func setupFields(s *api.Store) fieldGroup {
	g := fieldGroup{Title: "Setup"}

	g.add("Target", s.TargetText(), "")
	g.add("Table", s.Table, "")
	if s.Tenants != nil {
		g.add("Tenants", human.WithCommas(s.Tenants.Count), "")
	}
	g.add("Pipeline", s.Pipeline, "")
	g.add("Processes", strconv.Itoa(s.Processes), "")
	g.add("Fill", s.Generation, "the load that built the live documents")

	return g
}
