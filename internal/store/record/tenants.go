package record

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// MaxTenantFaults is for how many failing tenants a generation keeps the error.
const MaxTenantFaults = 5

// maxDroppedTenants is how many drops a generation remembers after their census, for late messages.
const maxDroppedTenants = 1000

// Tenants is what a generation knows about its tenants. They can be most of a record, but stay in
// it, so that one write stores a tenant together with its pass.
type Tenants struct {
	// Known holds each tenant that may have documents. Its value changes with DDL on the tenant's
	// tables, and is "" if only a message has revealed the tenant.
	Known map[string]string `json:"known,omitempty"`
	// Used is like Known, but ignores the columns that the query cannot use. It may lack tenants.
	Used map[string]string `json:"used,omitempty"`
	// Failing are the tenants whose query has failed, sorted. They keep their documents, and get a
	// pass once the query works.
	Failing []string                    `json:"failing,omitempty"`
	Faults  map[string]*kafkasync.Fault `json:"faults,omitempty"` // of some of them
	// Dropped has the tenants whose drop the binlog has shown, with the time at which it has. The
	// catalog cannot confirm a drop once the grant is revoked.
	Dropped map[string]time.Time `json:"dropped,omitempty"`
	// Postponed has the last transaction whose pass waits for a failing tenant to recover.
	Postponed *Request `json:"postponed,omitempty"`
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

// HasUnlisted reports whether the log has revealed a tenant, or a drop, that no census has seen.
func (t *Tenants) HasUnlisted() bool {
	for name, identity := range t.Known {
		if _, dropped := t.Dropped[name]; identity == "" || dropped {
			return true
		}
	}
	return false
}

// AwaitsCensus reports whether the tenants must be listed more often than usual.
func (t *Tenants) AwaitsCensus() bool { return len(t.Failing) > 0 || t.HasUnlisted() }

// IsRevealedBy reports whether a change that was committed at a time shows that a tenant exists,
// although the generation does not know that.
func (t *Tenants) IsRevealedBy(name string, committed time.Time) bool {
	if at, dropped := t.Dropped[name]; dropped {
		return committed.After(at)
	}

	_, known := t.Known[name]
	return !known
}

// isGone reports whether a census has confirmed a drop from the binlog.
func (t *Tenants) isGone(name string) bool {
	_, known := t.Known[name]
	_, dropped := t.Dropped[name]
	return dropped && !known
}

func (t *Tenants) addDrop(name string, now time.Time) {
	if t.Dropped == nil {
		t.Dropped = map[string]time.Time{}
	}

	if gone := slicesx.Filter(slices.Collect(maps.Keys(t.Dropped)), t.isGone); len(gone) >= maxDroppedTenants {
		delete(t.Dropped, slices.MinFunc(gone, func(a, b string) int { return t.Dropped[a].Compare(t.Dropped[b]) }))
	}
	t.Dropped[name] = now
}

// RequestPassForLog is RequestPass for a change that the pipeline has read. The scope's Emptied are
// dropped tenants.
func (gen *Generation) RequestPassForLog(why string, cause source.PassCause, commit source.Commit, scope source.TenantScope, now time.Time) {
	for _, name := range scope.Emptied {
		gen.Tenants.addDrop(name, now)
	}

	// A failing tenant gets its pass when it recovers. Until then, each would list the target in
	// vain.
	onlyFailing := scope.Only != nil && scope.Emptied == nil && slicesx.All(scope.Only, gen.Tenants.IsFailing)
	if onlyFailing && gen.Passes.Requested == nil {
		request := Request{Pos: commit.Pos, Xid: commit.Xid, Committed: commit.At}
		gen.Tenants.Postponed = mergeRequests(gen.Tenants.Postponed, request)
		return
	}
	gen.request(Request{Why: why, Cause: cause, Pos: commit.Pos, Xid: commit.Xid, Committed: commit.At, TenantScope: scope})
}

// TenantEvent is the part of an Event that concerns tenants.
type TenantEvent struct {
	Seen   []string          `json:"seen,omitempty"`   // they have messages
	Listed map[string]string `json:"listed,omitempty"` // the new values for Tenants.Known
	Used   map[string]string `json:"used,omitempty"`   // and for Tenants.Used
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

	altered := t.alteredBy(e)
	t.updateUsed(e)

	for _, name := range slices.AppendSeq(slices.Clone(e.Seen), maps.Keys(e.Listed)) {
		delete(t.Dropped, name)
	}
	for _, name := range slices.Concat(e.Seen, e.Failed) {
		if _, known := t.Known[name]; !known && !t.isGone(name) {
			t.Known[name] = ""
		}
	}
	maps.Copy(t.Known, e.Listed)
	for _, name := range e.Gone {
		delete(t.Known, name)
	}
	t.updateFailing(e)

	changed := slicesx.SortedSet(altered, e.Gone, e.Recovered, e.Compare, e.Emptied)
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
	if len(e.Recovered) > 0 {
		gen.awaitPostponedCommit()
	}
}

// awaitPostponedCommit makes the requested pass wait for the last change of a failing tenant, which
// a synchronous standby may still hide. A transaction that the request has already is a later one.
func (gen *Generation) awaitPostponedCommit() {
	postponed, requested := gen.Tenants.Postponed, gen.Passes.Requested
	if postponed != nil && len(requested.CommitsToAwait()) == 0 {
		requested.Pos = postponed.Pos
		requested.Xid = postponed.Xid
		requested.Committed = postponed.Committed
	}
	gen.Tenants.Postponed = nil
}

// alteredBy returns the tenants of an event that are new, or whose DDL may have changed documents.
func (t *Tenants) alteredBy(e *TenantEvent) (names []string) {
	for name := range e.Listed {
		_, dropped := t.Dropped[name]
		if dropped || t.Used[name] == "" || e.Used[name] == "" {
			names = append(names, name)
		}
	}

	// A tenant need not be listed for this: Known misses a column that was added and dropped again.
	for name, now := range e.Used {
		if before := t.Used[name]; before != "" && before != now {
			names = append(names, name)
		}
	}
	return names
}

// updateUsed keeps no value that is older than the tenant's value in Known.
func (t *Tenants) updateUsed(e *TenantEvent) {
	if t.Used == nil {
		t.Used = map[string]string{}
	}

	for _, name := range slices.AppendSeq(slices.Clone(e.Gone), maps.Keys(e.Listed)) {
		delete(t.Used, name)
	}
	maps.Copy(t.Used, e.Used)
}

// RequestPassForSkipped requests a pass for the tenants whose rows a backfill has not sent.
func (gen *Generation) RequestPassForSkipped(scope source.TenantScope) {
	gen.RequestPass("the backfill has skipped tenants", source.Commit{}, scope)
	gen.awaitRequestedPass()
}

func (gen *Generation) awaitRequestedPass() {
	gen.Tenants.Awaited = gen.Passes.requestedID()
}

// ReindexAwaitsPass reports whether the new generation needs a pass before it replaces the live
// one.
func (r *Record) ReindexAwaitsPass() bool {
	if r.Live == nil || r.Next == nil || r.Next.Adopt {
		return false
	}

	passes := &r.Next.Passes
	isPending := passes.Requested != nil || passes.Current != nil // an abort frees its ID
	return isPending && passes.CurrentOrNextID() <= r.Next.Tenants.Awaited
}

// inheritTenants lets a new generation know the tenants that its census cannot see, such as those
// whose privileges are revoked.
func (gen *Generation) inheritTenants(former *Generation) {
	if gen.Definition.Tenants != nil {
		gen.Tenants.Known = maps.Clone(former.Tenants.Known)
		gen.Tenants.Dropped = maps.Clone(former.Tenants.Dropped)
	}
}

func (t *Tenants) updateFailing(e *TenantEvent) {
	ended := slicesx.SortedSet(e.Recovered, e.Gone)
	t.Failing = slices.DeleteFunc(slicesx.SortedSet(t.Failing, e.Failed), func(name string) bool {
		_, found := slices.BinarySearch(ended, name)
		return found || t.isGone(name)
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

// SourceQuery returns the query that defines the documents.
func (d *Definition) SourceQuery() source.Query {
	return source.Query{Table: d.Table, SQL: d.Query, Tenants: d.Tenants}
}

// IsRootTable reports whether the rows of a table are documents.
func (d *Definition) IsRootTable(table string) bool {
	name, _ := d.Tenants.Generalize(table)
	return name == d.Table
}

// NeedsRepairOf reports whether a gap in the store's table leaves the store stale until its repair.
// The store's own load replaces the initial snapshot, and a pass replaces a routine repair.
func (d *Definition) NeedsRepairOf(g source.Gap) bool {
	return g.Kind != source.GapInitial && !g.AwaitsTracking() && (d.Queue || !g.Routine())
}
