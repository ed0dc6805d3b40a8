package route_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestPatternIndex_FindsWhatFullSearchFinds(t *testing.T) {
	random := tier.Random(t)
	parts := []string{"a", "b", "ab", `"a"`, `"a.b"`, "*", "a*", "?", `a\*`}
	draw := func() string { return parts[random.IntN(len(parts))] + "." + parts[random.IntN(len(parts))] }

	for range 500 {
		var index route.PatternIndex
		var patterns []string
		for range 8 {
			next := draw()
			got := index.FirstIncluding(next, func(at int) bool { return route.PatternIncludes(patterns[at], next) })
			if want := slices.IndexFunc(patterns, func(p string) bool { return route.PatternIncludes(p, next) }); got != want {
				t.Fatalf("%s in %q: got the position %d, want %d", next, patterns, got, want)
			}

			index.Add(next)
			patterns = append(patterns, next)
		}
	}
}

func TestPatternIndex_ComparesNoUnrelatedPatterns(t *testing.T) {
	for _, format := range []string{"public.t%d", "tenant_%d.*", "*.t%d", "public.t%d_*"} {
		var index route.PatternIndex
		comparisons := 0

		for i := range 10_000 {
			pattern := fmt.Sprintf(format, i)
			index.FirstIncluding(pattern, func(int) bool { comparisons++; return false })
			index.Add(pattern)
		}

		if comparisons > 0 {
			t.Errorf("%s: got %d comparisons, want none", format, comparisons)
		}
	}
}
