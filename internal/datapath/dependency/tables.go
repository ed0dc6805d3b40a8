package dependency

import (
	"cmp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// Table describes how the changes of a table reach the documents of a query.
type Table struct {
	Name string
	// Reason says why some changes of the table cannot be mapped to documents, so that only a full
	// comparison of the generation with the query picks them up. It is "" if every change is
	// mapped.
	Reason string
	// Unseen is set if the pipeline does not see the table's changes. The whole generation must
	// then be compared with the query regularly.
	Unseen bool
	// CascadesFollowed is set if the pipeline publishes what foreign keys do to the table's rows.
	CascadesFollowed bool
	// Ignored are the columns that the query reads and that the table's rule ignores.
	Ignored []string
	Advice  []source.Advice
}

// ClassifyQueryTables returns, for each table that a query reads, whether its changes can
// be mapped to documents under the configured table rules, and if not, why. rootTable has one
// document per row. whyNotCaptured returns why the pipeline does not capture a table, or "".
func ClassifyQueryTables(rules *route.Router, rootTable string, trace *source.Trace, whyNotCaptured func(table string) string) []Table {
	rootRule, _ := rules.Rule(rootTable)
	all := make([]Table, len(trace.Tables))

	for i := range trace.Tables {
		d := &trace.Tables[i]
		t := Table{Name: d.Table, Unseen: true, Advice: d.Advice}

		isUnread := func(column string) bool { return !d.Reads.All && !slices.Contains(d.Reads.Columns, column) }
		ignored := rules.IgnoredColumns(d.Table, keyColumnsIfRoot(d.Table, rootTable, trace))
		t.Ignored = slices.DeleteFunc(ignored, isUnread)

		switch rule, _ := rules.Rule(d.Table); {
		case d.Unlogged:
			t.Reason = d.Untraced
		case rule.Skip:
			t.Reason = "the table's rule has skip: true"
		case whyNotCaptured(d.Table) != "":
			t.Reason = whyNotCaptured(d.Table)
		case len(t.Ignored) > 0:
			t.Reason = "the table's rule ignores " + strings.Join(t.Ignored, ", ") + ", which the query reads"
		default:
			t.Unseen = false
			t.Reason = whyGroupsNeedPass(trace.Groups, d, rootRule.Tombstones)
		}
		all[i] = t
	}
	return all
}

// keyColumnsIfRoot returns the key columns of the root table, which has one document per row. It
// returns nil for any other table, whose key the query analysis does not know.
func keyColumnsIfRoot(table, rootTable string, analysis *source.Trace) []string {
	if table == rootTable {
		return analysis.Key
	}
	return nil
}

// whyNeedsPass returns why some changes of a captured table cannot be mapped to the affected
// documents, so that the whole generation must be compared with the query. It returns "" if all can
// be mapped.
func whyNeedsPass(d *source.Dependency, tombstones bool) string {
	switch {
	case d.Untraced != "":
		return d.Untraced
	case tombstones && len(d.Lookups) > 0:
		return "the rule for the store's root table sets tombstones: true, " +
			"and republishing the affected rows could bring a deleted key back in the compacted topic"
	case slices.ContainsFunc(d.Lookups, func(l source.Lookup) bool { return l.LacksOld }):
		return "the WAL or binlog does not contain the old values of updated and deleted rows"
	}
	return ""
}

// whyGroupsNeedPass is like whyNeedsPass, but asks the groups about a table of the tenants, and
// names the tenants unless it concerns all.
func whyGroupsNeedPass(groups []source.TenantGroup, d *source.Dependency, tombstones bool) (why string) {
	var concerned []string
	anyTraced := false

	for _, g := range groups {
		own := slicesx.Find(g.Tables, func(t source.Dependency) bool { return t.Table == d.Table })
		if own == nil {
			continue
		}

		if reason := whyNeedsPass(own, tombstones); reason == "" {
			anyTraced = true
		} else {
			why = cmp.Or(why, reason)
			concerned = append(concerned, g.Tenants...)
		}
	}

	switch {
	case why == "" && !anyTraced:
		return whyNeedsPass(d, tombstones)
	case why != "" && anyTraced:
		return "only in " + human.DescribeTenants(slicesx.SortedSet(concerned)) + ": " + why
	}
	return why
}

// TenantsChangingUnnoticed returns the tenants to which WhyResultMayChangeUnnoticed applies; nil if
// that is all or none.
func TenantsChangingUnnoticed(trace *source.Trace, tables []Table) []string {
	if slices.ContainsFunc(tables, func(t Table) bool { return t.Unseen }) {
		return nil
	}
	return trace.VolatileIn
}

// WhyResultMayChangeUnnoticed returns why a query's result can change unnoticed, for example
// because the query calls now(). Its generation must then be compared with the query over and over.
// It returns "" if the WAL or binlog shows every change to the result.
func WhyResultMayChangeUnnoticed(trace *source.Trace, tables []Table) string {
	volatile := trace.Volatile
	if slicesx.All(tables, func(t Table) bool { return t.CascadesFollowed }) {
		volatile = trace.VolatileDespiteCascades()
	}

	if len(volatile) > 0 {
		return volatile[0]
	}
	if at := slices.IndexFunc(tables, func(t Table) bool { return t.Unseen }); at >= 0 {
		return tables[at].Name + ": " + tables[at].Reason
	}
	return ""
}
