package tenant

import (
	"cmp"
	"context"
	"encoding/json"
	"math"
	"reflect"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxStoredGroups bounds a store's record. The tenants of further groups get passes.
	maxStoredGroups = 64
	// maxStoredFixes is for how many tenants a stored fix has the statement.
	maxStoredFixes = 3
)

// Analyze lists the tenants again, and returns the dependencies of the query for all of them. A
// table of the tenants has a name such as tenant_*.products.
func (d *Directory) Analyze(ctx context.Context) (*source.Trace, error) {
	return d.traceAll(ctx, math.MaxInt)
}

// AnalyzeBriefly is like Analyze, but its advice is short enough to be stored.
func (d *Directory) AnalyzeBriefly(ctx context.Context) (*source.Trace, error) {
	return d.traceAll(ctx, maxStoredFixes)
}

func (d *Directory) traceAll(ctx context.Context, maxFixes int) (*source.Trace, error) {
	usual, err := d.usualVerdict(ctx, 0)
	if err != nil {
		return nil, withGrantsFor(d.groups(), err, maxFixes)
	}

	all := *usual.trace
	all.Tables = slices.Clone(all.Tables)
	all.Fingerprint = digest(all.Fingerprint, all.Key, all.KeyForm) // another key changes all IDs
	if slices.ContainsFunc(d.template.places, place.isCall) {
		all.Fingerprint += " current_schema" // documents stored without this mark have public instead
	}

	groups := d.acceptedGroups()
	for _, g := range groups {
		mergeTrace(&all, g.trace)
	}
	advise(&all, groups, maxFixes)

	all.Groups = storedGroups(groups, d.tenants)
	if volatile := slicesx.Filter(groups, func(g group) bool { return len(g.trace.Volatile) > 0 }); len(volatile) < len(groups) {
		all.VolatileIn = tenantsOf(volatile)
	}
	return &all, nil
}

func tenantsOf(groups []group) []string {
	return slicesx.SortedSet(slicesx.Map(groups, func(g group) []string { return g.tenants })...)
}

// storedGroups returns the dependencies of each group on its own tables. It joins the groups whose
// differences do not matter to the pipeline.
func storedGroups(groups []group, tenants *source.Tenants) (stored []source.TenantGroup) {
	indexOf := map[string]int{}
	for _, g := range groups {
		own := slicesx.Filter(g.trace.Tables, func(t source.Dependency) bool { return tenants.Owns(t.Table) })
		for i := range own {
			own[i].Scanned = 0
			own[i].Advice = nil
		}

		text, _ := json.Marshal(own) // it holds only strings, numbers and lists
		if at, known := indexOf[string(text)]; known {
			stored[at].Tenants = slicesx.SortedSet(stored[at].Tenants, g.tenants)
		} else if len(stored) < maxStoredGroups {
			indexOf[string(text)] = len(stored)
			stored = append(stored, source.TenantGroup{Tenants: g.tenants, Tables: own})
		}
	}
	return stored
}

// mergeTrace extends a trace, so that it also finds the changed documents of another group.
func mergeTrace(all, other *source.Trace) {
	all.Volatile = slicesx.Distinct(slices.Concat(all.Volatile, other.Volatile))
	all.Clocks = slicesx.Distinct(slices.Concat(all.Clocks, other.Clocks))
	all.TimeZoneUse = cmp.Or(all.TimeZoneUse, other.TimeZoneUse)
	if all.UsedIdentity != other.UsedIdentity { // the groups use different columns of a shared table
		all.UsedIdentity = ""
	}

	for _, t := range other.Tables {
		at, found := slices.BinarySearchFunc(all.Tables, t.Table, func(d source.Dependency, name string) int { return cmp.Compare(d.Table, name) })
		if found {
			mergeDependency(&all.Tables[at], &t)
		} else {
			all.Tables = slices.Insert(all.Tables, at, t)
		}
	}
}

func mergeDependency(into, other *source.Dependency) {
	into.Reads = mergeReads(into.Reads, other.Reads)
	into.Mentioned = slicesx.SortedSet(into.Mentioned, other.Mentioned)
	into.Used = mergeUsed(into.Used, other.Used)
	into.Untraced = cmp.Or(into.Untraced, other.Untraced)
	into.Cascades = slicesx.SortedSet(into.Cascades, other.Cascades)
	into.IgnoresCascades = into.IgnoresCascades && other.IgnoresCascades
	into.Scanned = max(into.Scanned, other.Scanned)
	if !reflect.DeepEqual(into.Filters, other.Filters) {
		into.Filters = nil
	}

	if !slices.EqualFunc(into.Lookups, other.Lookups, isSameLookup) {
		into.Lookups = nil
		into.Untraced = cmp.Or(into.Untraced, "the table's join columns differ among the tenants")
		return
	}

	into.Lookups = slices.Clone(into.Lookups)
	for i := range into.Lookups {
		l, same := &into.Lookups[i], &other.Lookups[i]
		l.Reads = mergeReads(l.Reads, same.Reads)
		l.LacksOld = l.LacksOld || same.LacksOld
		l.Scans = l.Scans || same.Scans
		if l.ShortSQL != same.ShortSQL {
			l.ShortSQL = ""
		}
	}
}

func isSameLookup(a, b source.Lookup) bool {
	return a.SQL == b.SQL && a.Step == b.Step && a.Direct == b.Direct && slices.Equal(a.Inputs, b.Inputs) && slices.Equal(a.Types, b.Types)
}

func mergeReads(a, b source.Reads) source.Reads {
	return source.Reads{Columns: slicesx.SortedSet(a.Columns, b.Columns), All: a.All || b.All}
}

// mergeUsed merges two values of source.Dependency.Used, where none stands for all.
func mergeUsed(a, b []string) []string {
	if len(a) == 0 || len(b) == 0 {
		return nil
	}
	return slicesx.SortedSet(a, b)
}
