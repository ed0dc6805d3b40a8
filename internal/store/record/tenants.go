package record

import (
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// MaxTenantFaults is for how many failing tenants a generation keeps the error.
const MaxTenantFaults = 5

// Tenants is what a generation knows about its tenants.
type Tenants struct {
	// Known holds each tenant that may have documents. Its value changes with DDL on the tenant's
	// tables, and is "" if only a message has revealed the tenant.
	Known map[string]string `json:"known,omitempty"`
	// Failing are the tenants whose query has failed, sorted. They keep their documents, and get a
	// pass once the query works.
	Failing []string                    `json:"failing,omitempty"`
	Faults  map[string]*kafkasync.Fault `json:"faults,omitempty"` // of some of them
	// Awaited is the ID of the pass after which no tenant lacks documents, or has dropped ones.
	Awaited int `json:"awaited,omitempty"`
}

// IsFailing reports whether a tenant is among Failing.
func (t *Tenants) IsFailing(name string) bool {
	_, found := slices.BinarySearch(t.Failing, name)
	return found
}

// Sample returns the first listed tenant for which the query works, or "".
func (t *Tenants) Sample() (first string) {
	for name, identity := range t.Known {
		if (first == "" || name < first) && identity != "" && !t.IsFailing(name) {
			first = name
		}
	}
	return first
}

// HasUnlisted reports whether a message has revealed a tenant that no census has seen.
func (t *Tenants) HasUnlisted() bool {
	for _, identity := range t.Known {
		if identity == "" {
			return true
		}
	}
	return false
}

// TenantEvent is the part of an Event that concerns tenants.
type TenantEvent struct {
	Seen   []string          `json:"seen,omitempty"`   // they have messages
	Listed map[string]string `json:"listed,omitempty"` // the new values for Tenants.Known
	Gone   []string          `json:"gone,omitempty"`

	Failed    []string                    `json:"failed,omitempty"`
	Faults    map[string]*kafkasync.Fault `json:"faults,omitempty"`
	Recovered []string                    `json:"recovered,omitempty"`

	// Compare are further tenants that need a pass, and Emptied those that have lost all rows.
	// Request has the reason, and the transaction that has caused it.
	Compare []string `json:"compare,omitempty"`
	Emptied []string `json:"emptied,omitempty"`
	Request Request  `json:"request,omitzero"`
}

// applyTenantEvent updates the tenants, and requests a pass for those whose documents may differ.
func (gen *Generation) applyTenantEvent(e *TenantEvent) {
	t := &gen.Tenants
	if t.Known == nil {
		t.Known = map[string]string{}
	}

	for _, name := range slices.Concat(e.Seen, e.Failed) {
		if _, known := t.Known[name]; !known {
			t.Known[name] = ""
		}
	}
	maps.Copy(t.Known, e.Listed)
	for _, name := range e.Gone {
		delete(t.Known, name)
	}
	t.updateFailing(e)

	changed := slicesx.SortedSet(slices.Collect(maps.Keys(e.Listed)), e.Gone, e.Recovered, e.Compare, e.Emptied)
	if len(changed) == 0 || !gen.HasStartedLoading() && !gen.Resending {
		return
	}

	why := e.Request.Why
	if why == "" {
		why = "tenants have come, gone or changed: " + Truncate(strings.Join(changed, ", "), MaxReasonBytes)
	}
	commit := source.Commit{Pos: e.Request.Pos, Xid: e.Request.Xid, At: e.Request.Committed}
	gen.RequestPass(why, commit, source.TenantScope{Only: changed, Emptied: slicesx.SortedSet(e.Emptied)})
	if len(e.Recovered)+len(e.Emptied) > 0 {
		gen.awaitRequestedPass()
	}
}

// RequestPassForSkipped requests a pass for the tenants whose rows a backfill has not sent.
func (gen *Generation) RequestPassForSkipped(scope source.TenantScope) {
	gen.RequestPass("the backfill has skipped tenants", source.Commit{}, scope)
	gen.awaitRequestedPass()
}

func (gen *Generation) awaitRequestedPass() {
	gen.Tenants.Awaited = gen.Passes.CurrentOrNextRunID()
	if gen.Passes.Current != nil {
		gen.Tenants.Awaited++
	}
}

// ReindexAwaitsPass reports whether the new generation needs a pass before it replaces the live one.
func (r *Record) ReindexAwaitsPass() bool {
	if r.Served == nil || r.Next == nil || r.Next.Adopt {
		return false
	}

	passes := &r.Next.Passes
	isPending := passes.Requested != nil || passes.Current != nil // an abort frees its ID
	return isPending && passes.CurrentOrNextRunID() <= r.Next.Tenants.Awaited
}

// inheritTenants lets a new generation know the tenants that its census cannot see, such as those
// whose privileges are revoked.
func (gen *Generation) inheritTenants(former *Generation) {
	if gen.Definition.Tenants != nil {
		gen.Tenants.Known = maps.Clone(former.Tenants.Known)
	}
}

func (t *Tenants) updateFailing(e *TenantEvent) {
	ended := slicesx.SortedSet(e.Recovered, e.Gone)
	t.Failing = slices.DeleteFunc(slicesx.SortedSet(t.Failing, e.Failed), func(name string) bool {
		_, found := slices.BinarySearch(ended, name)
		return found
	})

	maps.DeleteFunc(t.Faults, func(name string, _ *kafkasync.Fault) bool { return !t.IsFailing(name) })
	for _, name := range slices.Sorted(maps.Keys(e.Faults)) {
		if t.Faults == nil {
			t.Faults = map[string]*kafkasync.Fault{}
		}
		if t.IsFailing(name) && (t.Faults[name] != nil || len(t.Faults) < MaxTenantFaults) {
			t.Faults[name] = e.Faults[name]
		}
	}
}

// AddFailure adds a tenant whose query fails to the event.
func (e *TenantEvent) AddFailure(name string, err error) {
	e.Failed = append(e.Failed, name)
	if len(e.Faults) >= MaxTenantFaults {
		return
	}

	if e.Faults == nil {
		e.Faults = map[string]*kafkasync.Fault{}
	}
	e.Faults[name] = FaultFor(err)
}

// UpdateTenants gives the generations of a definition its exceptions, which need no reindex.
func (r *Record) UpdateTenants(d *Definition) {
	for _, gen := range r.ActiveGenerations() {
		if gen.Definition.Hash == d.Hash {
			gen.Definition.Tenants = d.Tenants
		}
	}
}

// HasTenants reports whether any generation has tenants.
func (r *Record) HasTenants() bool {
	return slices.ContainsFunc(r.ActiveGenerations(), func(gen *Generation) bool { return gen.Definition.Tenants != nil })
}

// SourceQuery returns the query that defines the documents.
func (d *Definition) SourceQuery() source.Query {
	return source.Query{Table: d.Table, SQL: d.Query, Tenants: d.Tenants}
}

// IsRootTable reports whether the rows of a table are documents.
func (d *Definition) IsRootTable(table string) bool {
	name, _ := d.Tenants.Generalize(table)
	return name == d.Table
}
