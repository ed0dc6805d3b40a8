package tenant

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestUsedIdentity_IgnoresOnlyUnusedColumns(t *testing.T) {
	d := new(fakeTenants).directory()
	products := source.Dependency{Table: source.FullName(d.tenants.Match, "products"), Used: []string{"id"}}

	identity := func(frame, versions string, columns ...source.ColumnState) string {
		m := &member{tables: []source.TableState{{Name: "products", Frame: frame, Versions: versions}}}
		return d.usedIdentity(m, &verdict{
			trace:        &source.Trace{Tables: []source.Dependency{products}},
			sampleTables: []source.TableState{{Columns: columns}},
		})
	}

	id := source.ColumnState{Name: "id", Definition: "int"}
	before := identity("file", "7", id)

	if got := identity("file", "8 7", source.ColumnState{Name: "note"}, id); got != before {
		t.Errorf("got %s with an unused column, want %s", got, before)
	}

	for change, got := range map[string]string{
		"a rewrite":     identity("other file", "7", id),
		"a new version": identity("file", "8", id),
		"a new type":    identity("file", "7", source.ColumnState{Name: "id", Definition: "text"}),
	} {
		if got == before {
			t.Errorf("got the same identity after %s, want another", change)
		}
	}
}

func TestMergeTrace_UsesTheColumnsOfAllGroups(t *testing.T) {
	for _, c := range []struct{ first, other, want []string }{
		{[]string{"a"}, []string{"b"}, []string{"a", "b"}},
		{[]string{"a"}, nil, nil},
		{nil, []string{"b"}, nil},
	} {
		all := source.Trace{UsedIdentity: "x", Tables: []source.Dependency{{Used: c.first}}}

		mergeTrace(&all, &source.Trace{UsedIdentity: "y", Tables: []source.Dependency{{Used: c.other}}})

		if got := all.Tables[0].Used; !slices.Equal(got, c.want) {
			t.Errorf("%q and %q: got the columns %q, want %q", c.first, c.other, got, c.want)
		}
		if got := all.UsedIdentity; got != "" {
			t.Errorf("%q and %q: got the identity %q, want none", c.first, c.other, got)
		}
	}
}

func TestCensus_ReportsOnlyLabelRevisionThatReplacesAKnownOne(t *testing.T) {
	for name, c := range map[string]struct {
		identity, used string // what the store knows
		labels         string
		wantStored     string
		wantRelabeled  bool
	}{
		"no change":                      {"s/t 1", "u", "1", "", false},
		"an undone rename":               {"s/t 1", "u", "2", "s/t 2", true},
		"an upgrade":                     {"s/t", "u", "1", "s/t 1", false},
		"a store without used identity":  {"s/t", "", "1", "", false},
		"a verdict that knows no labels": {"s/t 1", "u", "", "", false},
	} {
		census := Census{Changed: map[string]string{}, Used: map[string]string{}}
		known := Known{Identities: map[string]string{"a": c.identity}, Used: map[string]string{"a": c.used}}

		changed := census.compare("a", identities{tables: "s/t", used: "u", labels: c.labels}, &known)

		if changed {
			t.Errorf("%s: got DDL, want none", name)
		}
		if got := census.Changed["a"]; got != c.wantStored {
			t.Errorf("%s: got the identity %q, want %q", name, got, c.wantStored)
		}
		if got := census.Relabeled != nil; got != c.wantRelabeled {
			t.Errorf("%s: got relabeled %t, want %t", name, got, c.wantRelabeled)
		}

		// Without the used identity, the leader would start a pass.
		if got := census.Used["a"]; c.wantStored != "" && got != "u" {
			t.Errorf("%s: got the used identity %q, want u", name, got)
		}
	}
}
