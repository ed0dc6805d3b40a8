package gtid

import (
	"slices"
	"sort"
	"strconv"
)

// interval is an inclusive range of transaction numbers.
type interval struct{ first, last int64 }

func (i interval) String() string {
	if i.first == i.last {
		return strconv.FormatInt(i.first, 10)
	}
	return strconv.FormatInt(i.first, 10) + "-" + strconv.FormatInt(i.last, 10)
}

// intervals are sorted, disjoint and never adjacent, so that equal sets have equal intervals.
type intervals []interval

// add adds one interval. The common case, extending the last interval, does not allocate.
func (ivs intervals) add(i interval) intervals {
	// Merge i with the intervals that overlap it or adjoin it.
	from := sort.Search(len(ivs), func(n int) bool { return ivs[n].last >= i.first-1 })
	to := from + sort.Search(len(ivs)-from, func(n int) bool { return ivs[from+n].first > i.last+1 })
	if from < to {
		i.first, i.last = min(i.first, ivs[from].first), max(i.last, ivs[to-1].last)
	}
	return slices.Replace(ivs, from, to, i)
}

// minus returns the numbers of ivs that are not in other.
func (ivs intervals) minus(other intervals) intervals {
	var remaining intervals
	for _, i := range ivs {
		at := sort.Search(len(other), func(n int) bool { return other[n].last >= i.first })
		for _, taken := range other[at:] {
			if taken.first > i.last {
				break
			}
			if taken.first > i.first {
				remaining = append(remaining, interval{i.first, taken.first - 1})
			}
			i.first = taken.last + 1
		}

		if i.first <= i.last {
			remaining = append(remaining, i)
		}
	}
	return remaining
}
