package kafka

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// GroupQuery selects consumer groups.
type GroupQuery struct {
	Topics map[string]bool         // a group must have offsets for one of them
	Skip   func(group string) bool // may be nil
	// Expected names the groups that are inspected first, even if no broker lists them. Those that
	// the previous call found are expected too.
	Expected []string

	// GroupListing.Assigned is wanted for the groups in Describe, and for those that lag in one of the
	// topics in MayBeLeft.
	Describe  []string
	MayBeLeft map[string]bool
}

// GroupListing is the result of a GroupQuery. Each expected group is in one of its first four
// fields.
type GroupListing struct {
	Groups []Group // sorted by name
	// Missing holds the groups whose coordinator has no offsets for the topics. The value says
	// whether the group still has members, or offsets for other topics.
	Missing    map[string]bool
	Denied     []string // the groups that this client may not describe
	Unanswered []string // the groups about which nothing has been learned

	// Assigned holds, for the groups that the query asks about, the topics of their members. It lacks
	// a group that cannot be described, such as a streams group.
	Assigned map[string]map[string]bool

	// ShareTopics holds the topics that share groups read. It must not be modified.
	ShareTopics map[string]bool

	// Uninspected counts the other groups of the cluster whose topics are not known yet.
	Uninspected int
	// Err is the first failure that has left the listing incomplete.
	Err error
}

// IsComplete reports whether no group can be absent from the listing, except for a denied one, and
// for one that has begun to read the topics since it was last inspected.
func (l *GroupListing) IsComplete() bool {
	return l.Err == nil && len(l.Unanswered) == 0 && l.Uninspected == 0
}

// Group is a consumer group that has committed offsets for some of the requested topics.
type Group struct {
	Name    string
	Running bool         // whether it has members
	Topics  []GroupTopic // sorted by name
}

// GroupTopic is a group's progress in one topic. Its maps are by partition, and must not be
// modified.
type GroupTopic struct {
	Topic  string
	Done   int64 // sum of the committed offsets
	Behind int64 // lag in messages

	Reports map[int32]group.Report // of the partitions in which package consumer has committed last

	Committed map[int32]int64 // lacks the partitions without a commit
	Next      map[int32]int64 // the first offset that the group has yet to read, and that exists
	// Starts and Ends were read after Committed, unless Outdated is set: a partition has no leader,
	// or a broker does not know the topic.
	Starts, Ends map[int32]int64
	Outdated     bool
}

// AnyReport reports whether the report of some partition matches.
func (t *GroupTopic) AnyReport(matches func(group.Report) bool) bool {
	for _, report := range t.Reports {
		if matches(report) {
			return true
		}
	}
	return false
}

// Find returns the consumer groups that read at least one of the topics.
//
// Kafka cannot list the groups of a topic, and a shared cluster may have more groups than can be
// inspected before ctx ends. Each call therefore continues where the previous one stopped, and
// returns what it has learned. It returns an error only if that is nothing.
func (g *Groups) Find(ctx context.Context, q GroupQuery) (GroupListing, error) {
	if err := g.open(); err != nil {
		return GroupListing{}, err
	}

	found, err := g.find(ctx, q)
	g.closeUnlessAnswered(cmp.Or(err, found.Err))
	return found, err
}

func (g *Groups) find(ctx context.Context, q GroupQuery) (GroupListing, error) {
	found := GroupListing{Missing: map[string]bool{}}

	var listing sync.WaitGroup
	listing.Go(func() { _ = g.newer.refresh(ctx) }) // an outage also shows in librdkafka's listing
	listed, err := g.groups.List(ctx)
	listing.Wait()

	if err != nil {
		found.Err = fmt.Errorf("listing consumer groups: %w", err)
	}
	if err != nil && len(listed) == 0 {
		return GroupListing{}, found.Err
	}

	found.ShareTopics = g.newer.shareTopics
	inspections := g.scan.plan(g.newer.withStreams(listed), q)
	inspectGroups(ctx, g.groups, inspections, q.Topics)
	found.Uninspected = g.scan.record(inspections)

	var readers []inspection
	for _, one := range inspections {
		switch {
		case len(one.committed) > 0:
			readers = append(readers, one)
		case one.expected:
			found.addExpected(one)
		case !rdkafka.IsConclusive(one.err):
			found.Err = cmp.Or(found.Err, one.err)
		}
	}

	if found.Groups, err = g.computeLags(ctx, readers); err != nil {
		return GroupListing{}, err
	}

	found.Assigned = g.assignedTopics(ctx, q.GroupsToDescribe(&found))
	return found, nil
}

// GroupsToDescribe returns the groups of a listing that may have members, and whose assignment is
// wanted.
func (q GroupQuery) GroupsToDescribe(l *GroupListing) []string {
	names := slicesx.Filter(q.Describe, func(name string) bool { return l.Missing[name] })
	isInDoubt := func(t GroupTopic) bool { return q.MayBeLeft[t.Topic] && t.Behind > 0 }

	for _, g := range l.Groups {
		if g.Running && (slices.Contains(q.Describe, g.Name) || slices.ContainsFunc(g.Topics, isInDoubt)) {
			names = append(names, g.Name)
		}
	}
	return names
}

func (g *Groups) assignedTopics(ctx context.Context, groups []string) map[string]map[string]bool {
	if len(groups) == 0 {
		return nil
	}

	assigned := map[string]map[string]bool{}
	for _, name := range groups {
		described, err := g.groups.Describe(ctx, name)
		if err != nil {
			continue
		}

		assigned[name] = map[string]bool{}
		for partition := range described.Owners {
			assigned[name][partition.Topic] = true
		}
	}
	return assigned
}

// addExpected adds an expected group for which no offsets were returned.
func (l *GroupListing) addExpected(one inspection) {
	switch {
	case rdkafka.IsCode(one.err, ck.ErrGroupAuthorizationFailed):
		l.Denied = append(l.Denied, one.Name)
	case one.asked && one.err == nil:
		l.Missing[one.Name] = one.Running || one.readsOthers
	default:
		l.Unanswered = append(l.Unanswered, one.Name)
		l.Err = cmp.Or(l.Err, one.err)
	}
}

// computeLags returns the groups with their lag, sorted by name.
func (g *Groups) computeLags(ctx context.Context, readers []inspection) ([]Group, error) {
	names := map[string]bool{}
	for _, one := range readers {
		for topic := range one.committed {
			names[topic] = true
		}
	}

	ranges, err := g.fetchRanges(ctx, slices.Sorted(maps.Keys(names)))
	if err != nil {
		return nil, err
	}

	var found []Group
	for _, one := range readers {
		group := Group{Name: one.Name, Running: one.Running}
		for _, topic := range slices.Sorted(maps.Keys(one.committed)) {
			group.Topics = append(group.Topics, ranges[topic].progressOf(topic, one.committed[topic]))
		}
		found = append(found, group)
	}

	slices.SortFunc(found, func(a, b Group) int { return cmp.Compare(a.Name, b.Name) })
	return found, nil
}

// topicRange holds the offsets that exist in a topic, by partition.
type topicRange struct {
	starts, ends map[int32]int64
	leaderless   bool
}

func (g *Groups) fetchRanges(ctx context.Context, topics []string) (map[string]topicRange, error) {
	offsets := &rdkafka.Offsets{Admin: g.admin, KeepLeaderless: true}
	partitions, err := offsets.FetchEndOffsets(ctx, topics)
	if err != nil {
		return nil, err
	}

	ranges := map[string]topicRange{}
	for _, p := range partitions {
		if !p.Leaderless {
			g.known[p.Key()] = p
		}

		r, ok := ranges[p.Topic]
		if !ok {
			r = topicRange{starts: map[int32]int64{}, ends: map[int32]int64{}}
		}
		r.starts[p.Number] = g.known[p.Key()].Begin
		r.ends[p.Number] = g.known[p.Key()].End
		r.leaderless = r.leaderless || p.Leaderless
		ranges[p.Topic] = r
	}
	return ranges, nil
}

// progressOf returns a group's progress. All partitions count for the lag, as in `kafkasync
// consumer lag`. A partition without a commit counts from its oldest available record.
func (r topicRange) progressOf(topic string, committed []rdkafka.Position) GroupTopic {
	t := GroupTopic{
		Topic:     topic,
		Reports:   map[int32]group.Report{},
		Committed: map[int32]int64{},
		Next:      map[int32]int64{},
		Starts:    r.starts,
		Ends:      r.ends,
		Outdated:  r.leaderless || r.ends == nil,
	}

	for _, at := range committed {
		t.Committed[at.Partition] = at.Offset
		t.Done += at.Offset
		if report, ok := group.ParseReport(at.Metadata); ok {
			t.Reports[at.Partition] = report
		}
	}

	for p, end := range r.ends {
		t.Next[p] = max(t.Committed[p], r.starts[p])
		t.Behind += max(0, end-t.Next[p])
	}
	return t
}
