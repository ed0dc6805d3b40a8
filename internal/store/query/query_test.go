package query_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/source"
)

func TestFindings_ListSyncModeAndProblemsPerTable(t *testing.T) {
	const root, child = "public.products", "public.variants"
	direct := source.Lookup{Inputs: []string{"product_id"}, Direct: true}
	index := source.Advice{
		Kind: source.AdviceIndex,
		What: "a load scans it",
		Fix:  "CREATE INDEX ON variants (product_id);",
	}
	for _, tt := range []struct {
		name      string
		rule      route.Rule
		edit      func(d *source.Dependency, trace *source.Trace)
		want, not string
	}{
		{
			name: "traced",
			want: "S05 ok: a change to public.variants updates only the affected documents",
			not:  "warning",
		},
		{
			name: "skipped",
			rule: route.Rule{Match: child, Skip: true},
			want: "are picked up by periodic reconciliation of all documents; the table's rule has skip: true",
		},
		{
			name: "an ignored column",
			rule: route.Rule{Match: child, Ignore: []string{"sku", "seen"}},
			want: "S06 warning: the query reads columns of public.variants (sku)",
			not:  "seen",
		},
		{
			name: "an ignored column that is not read",
			rule: route.Rule{Match: child, Ignore: []string{"seen"}},
			want: "a change to public.variants updates only the affected documents",
		},
		{
			name: "tombstones",
			rule: route.Rule{Match: root, Tombstones: true},
			want: "a change to public.variants triggers a reconciliation of all documents",
		},
		{
			name: "no old rows",
			want: "S07 warning", not: "a change to public.variants updates only the affected documents",
			edit: func(d *source.Dependency, _ *source.Trace) {
				d.Lookups[0].LacksOld, d.Advice = true, []source.Advice{{Kind: source.AdviceIdentity}}
			},
		},
		{name: "a small scan", want: "S08 warning", not: "error", edit: func(d *source.Dependency, _ *source.Trace) {
			d.Scanned, d.Advice = 10_000, []source.Advice{index}
		}},
		{
			name: "a large scan", want: "repeat that scan; CREATE INDEX", not: "S09 ok",
			edit: func(d *source.Dependency, _ *source.Trace) { d.Scanned, d.Advice = 10_001, []source.Advice{index} },
		},
		{name: "one index", want: "S09 error", not: "S08", edit: func(d *source.Dependency, _ *source.Trace) {
			d.Scanned, d.Advice = 10_001, []source.Advice{index}
		}},
		{name: "two indexes", want: "(sku);", edit: func(d *source.Dependency, _ *source.Trace) {
			d.Scanned = 10_001
			d.Advice = []source.Advice{index, {Kind: source.AdviceIndex, Fix: "CREATE INDEX ON variants (sku);"}}
		}},
		{
			name: "a scan despite an index", want: "WHERE product_id IN (42 /*ids*/)",
			edit: func(d *source.Dependency, _ *source.Trace) { d.Scanned = 10_001 },
		},
		{
			name: "a scan under a window", want: "S09 error", not: "/*ids*/",
			edit: func(d *source.Dependency, _ *source.Trace) {
				d.Scanned, d.Untraced = 10_001, "a window reads all of its rows"
			},
		},
		{
			name: "a hint", want: "all documents; it has LIMIT; remove LIMIT", not: "warning",
			edit: func(d *source.Dependency, _ *source.Trace) {
				d.Untraced, d.UntracedFix = "it has LIMIT", "remove LIMIT"
			},
		},
		{
			name: "the clock",
			want: "S10 ok: the query's results can change even if no captured table changes, " +
				"so the store is reconciled periodically; the query calls now()",
			edit: func(_ *source.Dependency, trace *source.Trace) {
				trace.Volatile = []string{"the query calls now()"}
			},
		},
		{
			name: "rows of another table", want: "S17 warning", not: "S11",
			edit: func(_ *source.Dependency, trace *source.Trace) {
				trace.Warnings = []source.Advice{{Kind: source.AdviceRows}}
			},
		},
		{
			name: "another schema's table", want: "S18 warning", not: "S11",
			edit: func(_ *source.Dependency, trace *source.Trace) {
				trace.Warnings = []source.Advice{{Kind: source.AdviceNamesake}}
			},
		},
		{name: "misplaced ids", want: "S11 warning", edit: func(_ *source.Dependency, trace *source.Trace) {
			trace.Warnings = []source.Advice{{Kind: source.AdviceIDs}}
		}},
	} {
		rules, err := route.NewWithCatchAllRule("ks", "shop", []route.Rule{tt.rule}, route.Encoding{})
		if err != nil {
			t.Fatal(err)
		}

		trace := &source.Trace{Key: []string{"id"}, Tables: []source.Dependency{
			{Table: root},
			{
				Table:   child,
				Reads:   source.Reads{Columns: []string{"product_id", "sku"}},
				Lookups: []source.Lookup{direct},
			},
		}}
		if tt.edit != nil {
			tt.edit(&trace.Tables[1], trace)
		}

		var got strings.Builder
		for _, f := range query.DiagnoseTableSyncModes(rules, source.Query{Table: root}, trace) {
			fmt.Fprintf(&got, "%s %s: %s; %s; %s\n", f.ID, f.Severity, f.What, f.Why, f.Fix)
		}
		if !strings.Contains(got.String(), tt.want) || tt.not != "" && strings.Contains(got.String(), tt.not) {
			t.Errorf("%s: got\n%swant %q and no %q", tt.name, &got, tt.want, tt.not)
		}
	}
}
