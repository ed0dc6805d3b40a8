package diagnosis

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// fixTenantSchema replaces the advice to correct a query that works for other tenants.
const fixTenantSchema = "migrate the tables of these tenants, or grant the missing privileges: the query works for the other tenants\n" +
	"their documents are then updated automatically"

func failingTenants(f *Facts) (all condition.Set) {
	for _, gen := range f.Record.ActiveGenerations() {
		failing := gen.Tenants.Failing
		if len(failing) == 0 {
			continue
		}

		// A fault's own advice may be to correct a query that the config file no longer has.
		next := f.Record.Next
		isPrevious := next != nil && next.Definition.Query != gen.Definition.Query

		causes := map[string]condition.Text{}
		for name, fault := range gen.Tenants.Faults {
			cause := condition.TextOf(fault)
			if cause.Reason == faultkind.InvalidQuery && len(failing) < len(gen.Tenants.Known) {
				cause.SetFix(fixTenantSchema)
			}
			causes[name] = cause
		}

		what := api.DescribeFailingTenants(len(failing), len(gen.Tenants.Known))
		if isPrevious {
			what += " with the previous query"
		}

		c := f.ofTenants(condition.FailingTenants, gen, failing, what, causes)
		if isPrevious {
			c.Reason = faultkind.AwaitsReindex
			c.SetFix(record.FixReindexing)
		}
		all = append(all, c)
	}
	return all
}

func uncapturedTenants(f *Facts) (all condition.Set) {
	for _, gen := range f.Record.ActiveGenerations() {
		reasons := f.Uncaptured[gen.Name]
		names := slices.Sorted(maps.Keys(reasons))
		if len(names) == 0 {
			continue
		}

		causes := map[string]condition.Text{}
		for _, name := range names[:min(len(names), record.MaxTenantFaults)] {
			causes[name] = condition.Describe(reasons[name])
		}

		what := "the pipeline cannot capture the tables of " + api.ShareOfTenants(len(names), len(gen.Tenants.Known))
		all = append(all, f.ofTenants(condition.UncapturedTenants, gen, names, what, causes))
	}
	return all
}

// ofTenants returns a condition that leaves some tenants of a generation stale. It says nothing
// about the others, which another condition may concern. causes has those of the first few.
//
// The headline and the risk need no token, so they must hold only names and counts.
func (f *Facts) ofTenants(
	kind condition.Kind, gen *record.Generation, tenants []string, what string, causes map[string]condition.Text,
) condition.Condition {
	text := describeCauses(causes, len(tenants))
	text.What = what + " (" + human.ListUpTo(tenants, record.MaxTenantFaults) + ")"
	text.Risk = "their documents are not updated, so applications read stale data"

	if f.isReindex(gen) {
		text.What = "in the reindex, " + text.What
		text.Risk = "the new index lacks their documents"
	}

	return condition.Condition{Kind: kind, Effect: condition.Stale, Generation: gen.Name, Tenants: tenants, Text: text}
}

// describeCauses returns a text without a headline, which has each tenant's cause and fix.
func describeCauses(causes map[string]condition.Text, tenants int) (text condition.Text) {
	if len(causes) == 0 {
		return condition.Text{Detail: "the cause is not known yet"}
	}

	var lines []string
	var sorted []condition.Text
	for _, name := range slices.Sorted(maps.Keys(causes)) {
		cause := causes[name]
		line := cause.Fault().What
		if tenants > 1 {
			line = name + ": " + line
		}

		lines = append(lines, line)
		sorted = append(sorted, cause)
		text.Reason = cmp.Or(text.Reason, cause.Reason)
	}
	if more := tenants - len(causes); more > 0 {
		lines = append(lines, "the causes of "+human.Pluralize(more, "more tenant")+" are shown once these are fixed")
	}

	text.RowData = strings.Join(lines, "; ")
	return text.WithFix(joinFixes(fixesOf(sorted)))
}
