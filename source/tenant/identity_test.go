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

		if got := all.Tables[0].Used; !slices.Equal(got, c.want) || all.UsedIdentity != "" {
			t.Errorf("got %q and the identity %q, want %q and none", got, all.UsedIdentity, c.want)
		}
	}
}
