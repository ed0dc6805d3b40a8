package kafka

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

const (
	groupConcurrency = 8
	// maxRechecks limits the load on a shared cluster. It is how many groups one call inspects
	// again, although they did not read the topics the last time.
	maxRechecks = 1000
)

// groupScan rotates through the groups of a cluster. The zero value is ready.
type groupScan struct {
	round  int
	groups map[string]scannedGroup
}

// scannedGroup is what the earlier rounds have learned of a group.
type scannedGroup struct {
	round    int // in which it was last asked about; 0 puts it first
	running  bool
	answered bool // in any round
	reads    bool // the topics, according to the last answer
}

// inspection is the request for one group's offsets, and its result.
type inspection struct {
	rdkafka.GroupListing

	expected bool

	asked       bool
	committed   map[string][]rdkafka.Position // by topic; only those of the query
	readsOthers bool
	err         error
}

// plan begins a round, and returns the groups to inspect, the most important first.
func (s *groupScan) plan(listed []rdkafka.GroupListing, q GroupQuery) []inspection {
	unlisted := slicesx.Set(q.Expected) // until they are found in the list
	for name, g := range s.groups {
		if g.reads {
			unlisted[name] = true
		}
	}

	groups := make(map[string]scannedGroup, len(listed))
	var expected, others []inspection
	for _, listing := range listed {
		if q.Skip != nil && q.Skip(listing.Name) {
			continue
		}

		g := s.groups[listing.Name]
		if g.running != listing.Running { // a consumer that starts may have new topics
			g.running = listing.Running
			g.round = 0
		}
		groups[listing.Name] = g

		if unlisted[listing.Name] {
			expected = append(expected, inspection{GroupListing: listing, expected: true})
		} else {
			others = append(others, inspection{GroupListing: listing})
		}
		delete(unlisted, listing.Name)
	}

	for name := range unlisted {
		groups[name] = s.groups[name]
		expected = append(expected, inspection{GroupListing: rdkafka.GroupListing{Name: name}, expected: true})
	}

	s.round++
	s.groups = groups
	return slices.Concat(s.longestWaitingFirst(expected), s.limitRechecks(s.longestWaitingFirst(others)))
}

func (s *groupScan) longestWaitingFirst(all []inspection) []inspection {
	slices.SortStableFunc(all, func(a, b inspection) int { return cmp.Compare(s.groups[a.Name].round, s.groups[b.Name].round) })
	return all
}

func (s *groupScan) limitRechecks(all []inspection) (kept []inspection) {
	rechecks := 0
	for _, one := range all {
		isRecheck := s.groups[one.Name].answered
		if isRecheck {
			rechecks++
		}
		if !isRecheck || rechecks <= maxRechecks {
			kept = append(kept, one)
		}
	}
	return kept
}

// record ends a round. It returns how many groups have never answered, except for expected ones.
func (s *groupScan) record(inspections []inspection) (uninspected int) {
	for _, one := range inspections {
		g := s.groups[one.Name]
		if one.asked {
			g.round = s.round
		}
		if one.asked && rdkafka.IsConclusive(one.err) {
			g.answered = true
			g.reads = len(one.committed) > 0
		}
		s.groups[one.Name] = g

		if !g.answered && !one.expected {
			uninspected++
		}
	}
	return uninspected
}

// inspectGroups fetches the groups' offsets in order, as far as the time allows. It begins requests
// for half of the time that ctx has left, and leaves the last quarter to its caller.
func inspectGroups(ctx context.Context, admin *rdkafka.GroupAdmin, inspections []inspection, topics map[string]bool) {
	left := time.Minute
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
	}

	asking, cancel := context.WithTimeout(ctx, left*3/4)
	defer cancel()
	beginning, endBeginning := context.WithTimeout(ctx, left/2)
	defer endBeginning()

	var requests sync.WaitGroup
	defer requests.Wait()

	slots := make(chan struct{}, groupConcurrency)
	for i := range inspections {
		slots <- struct{}{}
		if beginning.Err() != nil {
			return
		}

		requests.Go(func() {
			inspections[i].fetchOffsets(asking, admin, topics)
			<-slots
		})
	}
}

func (i *inspection) fetchOffsets(ctx context.Context, admin *rdkafka.GroupAdmin, topics map[string]bool) {
	i.asked = true
	all, err := admin.CommittedWithMetadata(ctx, i.Name)
	if err != nil && !rdkafka.IsCode(err, ck.ErrGroupIDNotFound) {
		i.err = fmt.Errorf("fetching the offsets of group %s: %w", i.Name, err)
		return
	}

	i.committed = map[string][]rdkafka.Position{}
	for _, at := range all {
		if topics[at.Topic] {
			i.committed[at.Topic] = append(i.committed[at.Topic], at)
		} else {
			i.readsOthers = true
		}
	}
}
