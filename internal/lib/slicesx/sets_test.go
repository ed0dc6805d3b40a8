package slicesx

import (
	"slices"
	"testing"
)

func TestFilter_LeavesItsArgumentAlone(t *testing.T) {
	all := []int{1, 2, 3, 4}

	even := Filter(all, func(n int) bool { return n%2 == 0 })

	if !slices.Equal(even, []int{2, 4}) || !slices.Equal(all, []int{1, 2, 3, 4}) {
		t.Errorf("got %v of %v, want [2 4] of [1 2 3 4]", even, all)
	}
}

func TestSets_IgnoreOrder(t *testing.T) {
	for _, c := range []struct {
		a, b           []string
		contains, same bool
	}{
		{nil, nil, true, true},
		{[]string{"id", "shop"}, []string{"shop", "id"}, true, true},
		{[]string{"id", "shop"}, []string{"shop"}, true, false},
		{[]string{"id"}, []string{"id", "shop"}, false, false},
	} {
		if got := ContainsAll(c.a, c.b); got != c.contains {
			t.Errorf("ContainsAll(%q, %q): got %v, want %v", c.a, c.b, got, c.contains)
		}
		if got := SameElements(c.a, c.b); got != c.same {
			t.Errorf("SameElements(%q, %q): got %v, want %v", c.a, c.b, got, c.same)
		}
	}
}
