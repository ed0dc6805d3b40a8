package kafka

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// scanRound runs a round that has time for some inspections, and returns the inspected groups.
func scanRound(
	s *groupScan, listed []rdkafka.GroupListing, limit int, expected ...string,
) (asked []string, uninspected int) {
	inspections := s.plan(listed, GroupQuery{Expected: expected})
	for i := range min(limit, len(inspections)) {
		inspections[i].asked = true
		asked = append(asked, inspections[i].Name)
	}
	return asked, s.record(inspections)
}

func manyGroups(n int) (listed []rdkafka.GroupListing) {
	for i := range n {
		listed = append(listed, rdkafka.GroupListing{Name: fmt.Sprintf("g%05d", i)})
	}
	return listed
}

func TestGroupScan_ContinuesWhereTimeRanOut(t *testing.T) {
	var s groupScan
	listed := manyGroups(10_000)

	for _, want := range []int{6000, 2000, 0} {
		asked, uninspected := scanRound(&s, listed, 1+4000, "unlisted")
		if asked[0] != "unlisted" || uninspected != want {
			t.Errorf("got %s first, and %d groups left, want the expected group first, and %d left",
				asked[0], uninspected, want)
		}
	}
}

func TestGroupScan_RechecksAllGroupsInTurn(t *testing.T) {
	var s groupScan
	listed := manyGroups(3 * maxRechecks)
	scanRound(&s, listed, len(listed))

	var all []string
	for range 3 {
		asked, _ := scanRound(&s, listed, len(listed))
		all = append(all, asked...)
	}

	slices.Sort(all)
	if requests, distinct := len(all), len(slices.Compact(all)); requests != len(listed) || distinct != len(listed) {
		t.Errorf("got %d requests for %d groups, want one for each of %d", requests, distinct, len(listed))
	}
}

func TestGroupScan_RechecksStartingGroupFirst(t *testing.T) {
	var s groupScan
	listed := manyGroups(3)
	scanRound(&s, listed, len(listed))

	listed[2].Running = true
	if asked, _ := scanRound(&s, listed, 1); asked[0] != listed[2].Name {
		t.Errorf("got %s first, want %s", asked[0], listed[2].Name)
	}
}
