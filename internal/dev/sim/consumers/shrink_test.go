package consumers

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// eventsVariable is the environment variable that keeps only some of a seed's events, such as
// "3,11". Such a plan is not shrunk further.
const eventsVariable = "TEST_EVENTS"

func playSeed(t *testing.T, seed uint64) outcome {
	t.Helper()
	return playDrawn(t, seed, drawPlan(seed), "TestConsumers_PassJudgesWithFreshSeeds")
}

// playDrawn fails the test with the smallest plan that it finds for the same objection. repeatedBy
// names the test that draws the plan from a seed.
func playDrawn(t *testing.T, seed uint64, drawn plan, repeatedBy string) outcome {
	t.Helper()
	kept, isChosen := chosenEvents(t, len(drawn.events))

	result := play(t, drawn.with(kept))
	if result.verdict == nil {
		return result
	}

	if !isChosen {
		kept = shrink(kept, func(fewer []int) bool {
			other := play(t, drawn.with(fewer))
			failsAlike := other.verdict != nil && other.verdict.judge == result.verdict.judge
			if failsAlike {
				result = other
			}
			return failsAlike
		})
	}

	numbers := strings.Join(slicesx.Map(kept, strconv.Itoa), ",")
	t.Log(result.log)
	t.Errorf("seed %d: %s\n%s\nto repeat this, with goroutines in other orders:\n"+
		"%s=%d %s=%s go test -run '^%s$' ./internal/dev/sim/consumers",
		seed, result.verdict, drawn.with(kept), tier.SeedVariable, seed, eventsVariable, numbers, repeatedBy)
	return result
}

func chosenEvents(t *testing.T, count int) (numbers []int, isChosen bool) {
	t.Helper()
	text, isChosen := os.LookupEnv(eventsVariable)

	for i := range count {
		if !isChosen || slices.Contains(strings.Split(text, ","), fmt.Sprint(i)) {
			numbers = append(numbers, i)
		}
	}
	return numbers, isChosen
}

// with returns the plan with only some of its events.
func (p plan) with(numbers []int) plan {
	p.events = slicesx.Map(numbers, func(i int) event { return p.events[i] })
	return p
}

// shrink removes ever shorter runs of events, as long as the rest still fails.
func shrink(events []int, fails func([]int) bool) []int {
	for size := (len(events) + 1) / 2; size > 0; size /= 2 {
		for end := len(events); end > 0; end -= size {
			if fewer := slices.Concat(events[:max(0, end-size)], events[end:]); fails(fewer) {
				events = fewer
			}
		}
	}
	return events
}

func TestShrink_KeepsOnlyEventsThatMatter(t *testing.T) {
	all := []int{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
	for _, want := range [][]int{{}, {0}, {10}, {2, 3, 9}, all} {
		got := shrink(all, func(events []int) bool { return slicesx.ContainsAll(events, want) })
		if !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
