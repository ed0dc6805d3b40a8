package status

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// What one poll may read to find the oldest changes. Further partitions take turns.
const (
	maxSearches        = 64
	maxSearchedRecords = 64_000 // of all searches together
	maxSearchReads     = 3      // groups that lag in the same partition need a read each
)

// retryDeniedAfter is the pause after Kafka has refused a read.
const retryDeniedAfter = time.Minute

// lagMeter finds the oldest change that each group has not handled, by reading on from the group's
// offsets. Only messages that have waited since the previous poll count, so a group that keeps up
// causes no read. What a search has found holds until the group passes it.
type lagMeter struct {
	reader   scan.Reader
	ends     map[string]map[int32]int64 // by topic, at the previous poll
	searches map[string]searches        // by group; lacks the partitions in which nothing waits
}

type searches map[rdkafka.PartitionKey]*search

// search looks for a group's oldest change in one partition.
type search struct {
	group  string
	unread scan.Range // begins after the change, once that is found
	offset int64      // the group's

	published time.Time // of the change; zero until it is found
	first     *firstMessage

	age    *time.Duration // the last result, which stands while a new search waits for its turn
	tried  time.Time
	denied bool
}

// firstMessage is the message at a group's offset.
type firstMessage struct{ table, key string }

// measure continues the searches after a poll.
func (m *lagMeter) measure(ctx context.Context, groups []kafka.Group) (err error) {
	m.plan(groups)

	due := m.dueSearches()
	budget := maxSearchedRecords / max(1, len(due))
	for reads := 0; reads < maxSearchReads && len(due) > 0; reads++ {
		var next []*search
		next, due = takeDistinctPartitions(due)
		err = cmp.Or(err, m.read(ctx, next, budget))
	}

	for _, ofGroup := range m.searches {
		for _, s := range ofGroup {
			s.updateAge()
		}
	}
	return err
}

// plan keeps a search for each partition in which a group has not reached the previous poll's end.
func (m *lagMeter) plan(groups []kafka.Group) {
	ends := map[string]map[int32]int64{}
	planned := map[string]searches{}

	for _, g := range groups {
		planned[g.Name] = searches{}
		for i := range g.Topics {
			t := &g.Topics[i]
			ends[t.Topic] = t.Ends

			for number, offset := range t.Next {
				key := rdkafka.KeyOf(t.Topic, number)
				waitingTo := min(m.ends[t.Topic][number], t.Ends[number])
				if offset < waitingTo {
					s := cmp.Or(m.searches[g.Name][key], &search{group: g.Name, unread: scan.Range{PartitionKey: key}})
					s.follow(offset, waitingTo)
					planned[g.Name][key] = s
				}
			}
		}
	}

	if m.ends == nil { // what waits now is of unknown age
		planned = nil
	}
	m.ends = ends
	m.searches = planned
}

// follow moves the search to the group's present offset.
func (s *search) follow(offset, waitingTo int64) {
	hasMoved := offset != s.offset
	if hasMoved {
		s.first = nil
	}

	isOutdated := offset < s.offset || offset >= s.unread.From
	isStalled := !hasMoved && s.first == nil // the status will name its message
	if isOutdated || isStalled {
		s.unread.From = offset
		s.published = time.Time{}
	}

	s.offset = offset
	s.unread.To = waitingTo
}

func (s *search) isFinished() bool { return !s.published.IsZero() || s.unread.From >= s.unread.To }

func (s *search) updateAge() {
	switch {
	case !s.published.IsZero():
		s.age = new(max(0, time.Since(s.published)))
	case s.isFinished():
		s.age = new(time.Duration(0))
	}
}

// dueSearches returns the unfinished searches that have waited longest.
func (m *lagMeter) dueSearches() (due []*search) {
	for _, ofGroup := range m.searches {
		due = slices.AppendSeq(due, maps.Values(ofGroup))
	}

	due = slices.DeleteFunc(due, func(s *search) bool { return s.isFinished() || s.denied && time.Since(s.tried) < retryDeniedAfter })
	slices.SortFunc(due, func(a, b *search) int { return a.tried.Compare(b.tried) })
	return due[:min(len(due), maxSearches)]
}

func takeDistinctPartitions(all []*search) (taken, rest []*search) {
	seen := map[rdkafka.PartitionKey]bool{}
	for _, s := range all {
		if seen[s.unread.PartitionKey] {
			rest = append(rest, s)
		} else {
			taken = append(taken, s)
		}
		seen[s.unread.PartitionKey] = true
	}
	return taken, rest
}

// read gives each search at most budget records.
func (m *lagMeter) read(ctx context.Context, all []*search, budget int) error {
	ranges := make([]scan.Range, len(all))
	for i, s := range all {
		ranges[i] = s.unread
	}

	visited := make([]int, len(all))
	err := m.reader.Read(ctx, ranges, func(i int, r *group.Record) bool {
		visited[i]++
		return !all[i].examine(r) && visited[i] < budget
	})

	for i, s := range all {
		if s.first == nil && s.unread.From == s.offset && ranges[i].From > s.offset { // the offsets hold no records
			s.first = &firstMessage{}
		}

		s.unread = ranges[i]
		s.age = nil
		s.tried = time.Now()
		s.denied = visited[i] == 0 && rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed)
	}
	return err
}

// maxShownKey is the length of the longest key in the status, in characters.
const maxShownKey = 100

// examine reports whether a record is the change that the search looks for.
func (s *search) examine(r *group.Record) (isChange bool) {
	isChange = true
	var table []byte

	for _, h := range r.Headers {
		switch string(h.Name) {
		case "delayed":
			isChange = false
		case "for":
			isChange = isChange && string(h.Value) == s.group
		case "table":
			table = h.Value
		}
	}

	if s.first == nil && s.unread.From == s.offset {
		shown := func(text []byte) string { return human.Abbreviate(strings.ToValidUTF8(string(text), "?"), maxShownKey) }
		s.first = &firstMessage{table: shown(table), key: shown(r.Key)}
	}

	if isChange {
		s.published = cmp.Or(r.Written, time.Now())
	}
	return isChange
}

// seconds returns the age of a group's oldest unhandled change, or nil if that is unknown.
func (m *lagMeter) seconds(name string) *float64 {
	all, isMeasured := m.searches[name]

	var oldest time.Duration
	for _, s := range all {
		if s.age == nil {
			isMeasured = false
		} else {
			oldest = max(oldest, *s.age)
		}
	}

	if !isMeasured && oldest == 0 {
		return nil
	}
	return new(oldest.Truncate(time.Millisecond).Seconds())
}

// isDenied reports whether an ACL hides a topic in which a group lags.
func (m *lagMeter) isDenied(name string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.searches[name])), func(s *search) bool { return s.denied })
}

// firstMessageOf returns the message at a group's offset, or the zero value if it was not read.
func (m *lagMeter) firstMessageOf(name string, partition rdkafka.PartitionKey) firstMessage {
	if s := m.searches[name][partition]; s != nil && s.first != nil {
		return *s.first
	}
	return firstMessage{}
}
