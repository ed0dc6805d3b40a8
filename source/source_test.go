package source_test

import (
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestAlteration_ListsAddedColumnsOnlyIfAllMergedDDLAddsColumns(t *testing.T) {
	for _, c := range []struct{ first, next, want []string }{
		{[]string{"a"}, []string{"b"}, []string{"a", "b"}},
		{[]string{"a"}, nil, nil},
		{nil, []string{"b"}, nil},
	} {
		a := source.Alteration{Added: c.first}
		a.Merge(&source.Alteration{Added: c.next})

		if !slices.Equal(a.Added, c.want) {
			t.Errorf("%q and %q: got %q, want %q", c.first, c.next, a.Added, c.want)
		}
	}
}
