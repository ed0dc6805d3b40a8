package tenant

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// advise gives each table of a trace the advice of all groups, for the tenants that need it.
func advise(all *source.Trace, groups []group, maxFixes int) {
	for i := range all.Tables {
		t := &all.Tables[i]

		var distinct []source.Advice
		needing := map[source.Advice][]group{}
		var scanning []group
		for _, g := range groups {
			own := slicesx.Find(g.trace.Tables, func(d source.Dependency) bool { return d.Table == t.Table })
			if own == nil {
				continue
			}

			for _, a := range own.Advice {
				distinct = slicesx.AppendNew(distinct, a)
				needing[a] = append(needing[a], g)
			}
			if own.Scanned > source.MaxScannedRows {
				scanning = append(scanning, g)
			}
		}

		t.ScannedIn = tenantsOf(scanning)
		t.Advice = slicesx.Map(distinct, func(a source.Advice) source.Advice {
			tenants := tenantsOf(needing[a])
			a.What = "in " + human.DescribeTenants(tenants) + ", " + a.What
			a.Fix = forEach(tenants, a.Fix, maxFixes)
			a.SQL = forEach(tenants, a.SQL, maxFixes)
			return a
		})
	}
}

// forEach repeats the lines of a fix that have anyTenant for each of the first tenants.
func forEach(tenants []string, fix string, limit int) string {
	if !strings.Contains(fix, anyTenant) {
		return fix
	}

	var lines []string
	for _, line := range quote.Lines(fix) {
		if !strings.Contains(line, anyTenant) {
			lines = append(lines, line)
			continue
		}
		for _, name := range tenants[:min(len(tenants), limit)] {
			lines = append(lines, grantRenamer(anyTenant, name).Replace(line))
		}
	}

	if len(tenants) > limit {
		lines = append(lines, seeCheck)
	}
	return strings.Join(lines, "\n")
}

// grantRenamer is like renamer, but also replaces a schema that stands alone, as in a GRANT. It
// spares a table or a role with the tenant's name.
func grantRenamer(from, to string) *strings.Replacer {
	var pairs []string
	for _, s := range []sqltree.Syntax{{}, {MySQL: true}} {
		table := "." + s.Quote(from)
		role := " TO " + s.Quote(from)
		pairs = append(pairs, table, table, role, role, s.Quote(from), s.Quote(to))
	}
	return strings.NewReplacer(pairs...)
}

const seeCheck = "-- kafkasync check prints the fix for every tenant"

// scanFault returns why the query is too costly to run for a tenant of the verdict's group, or nil.
func (v *verdict) scanFault(tenant string) error {
	t := v.scannedTable()
	if t == nil {
		return nil
	}

	fix := step.Command("kafkasync check")
	if a := slicesx.Find(t.Advice, func(a source.Advice) bool { return a.Kind == source.AdviceIndex && a.Fix != "" }); a != nil {
		fix = step.SQL(renamer(anyTenant, tenant).Replace(a.Fix) + "\n" + seeCheck)
	}

	_, name := source.SplitName(t.Table)
	return new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What:  fmt.Sprintf("the query scans all rows (over %s) of %s to load one document", human.WithCommas(source.MaxScannedRows), name),
	}).WithFix(fix)
}

// Refusal says why the query cannot run for some tenants.
type Refusal struct {
	Tenants []string
	Err     error
}

// Refusals returns the groups for which the query cannot run, as of the last listing. It leaves out
// the scans of large tables, which Analyze reports.
func (d *Directory) Refusals() (all []Refusal) {
	for _, g := range d.groups() {
		if err := d.refusal(g.verdict); err != nil {
			all = append(all, Refusal{g.tenants, withGrantsFor([]group{g}, err, math.MaxInt)})
		}
	}
	return all
}

// withGrantsFor extends an error about the missing privileges of one tenant to all such groups. It
// returns any other error unchanged.
func withGrantsFor(groups []group, err error, maxFixes int) error {
	denied, ok := errors.AsType[*source.DeniedError](err)
	if !ok {
		return err
	}

	var fixes, statements []string
	var traced []group
	for _, g := range groups {
		own, ok := errors.AsType[*source.DeniedError](g.err)
		if !ok {
			continue
		}

		_, fault := kafkasync.FaultOf(g.err)
		general := grantRenamer(g.sample.Tenant(), anyTenant)
		fixes = slicesx.AppendNew(fixes, forEach(g.tenants, general.Replace(fault.Fix), maxFixes))
		statements = slicesx.AppendNew(statements, forEach(g.tenants, general.Replace(fault.SQL), maxFixes))

		if own.Trace != nil {
			traced = append(traced, group{&verdict{trace: own.Trace}, g.tenants})
		}
	}

	all := *denied
	if all.Trace != nil {
		all.Trace = new(*all.Trace)
		all.Trace.Tables = slices.Clone(all.Trace.Tables)
		advise(all.Trace, traced, maxFixes)
	}

	_, fault := kafkasync.FaultOf(err)
	fault.Fix = strings.Join(fixes, "\n")
	if !slices.Contains(statements, "") {
		fault.Steps = step.SQL(fault.Fix)
	}
	fault.SQL = strings.Join(statements, "\n")
	fault.Err = &all
	return &fault
}

// Lenders returns the tenants whose functions or types the query names, and so uses for all
// tenants.
func (d *Directory) Lenders() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slicesx.Filter(slicesx.SortedSet(d.template.named), func(schema string) bool { return d.members[schema] != nil })
}
