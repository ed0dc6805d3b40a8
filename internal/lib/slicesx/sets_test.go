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

func TestAll_NeedsEveryElement(t *testing.T) {
	even := func(n int) bool { return n%2 == 0 }

	got := []bool{All(nil, even), All([]int{2, 4}, even), All([]int{2, 3}, even)}

	if want := []bool{true, true, false}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestWithout_LeavesItsArgumentAlone(t *testing.T) {
	all := []int{3, 1, 2, 1, 4}

	rest := Without(all, 1, 4)

	if !slices.Equal(rest, []int{3, 2}) || !slices.Equal(all, []int{3, 1, 2, 1, 4}) {
		t.Errorf("got %v of %v, want [3 2] of [3 1 2 1 4]", rest, all)
	}
}

func TestSortedSet_MergesLists(t *testing.T) {
	if got := SortedSet([]int{3, 1, 3}, []int{2, 1}); !slices.Equal(got, []int{1, 2, 3}) {
		t.Errorf("got %v, want [1 2 3]", got)
	}
	if got := SortedSet([]int{}); got != nil {
		t.Errorf("got %#v, want nil", got)
	}
}
