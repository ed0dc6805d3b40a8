package status

import (
	"cmp"
	"regexp"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// sighting is what the polls of this node have shown of a consumer group.
type sighting struct {
	group *kafka.Group
	at    time.Time // of the last poll
	// active means that the group has members, or has committed since the poll before.
	active      bool
	firstActive time.Time
	// resent holds the topics that backfills have resent. Their records are soon pruned.
	resent map[string]time.Time
}

// next returns the sighting after another poll. s is nil for a group that the last poll lacked.
func (s *sighting) next(g *kafka.Group, now time.Time) *sighting {
	before := cmp.Or(s, &sighting{group: g, resent: map[string]time.Time{}})
	sameOffsets := func(a, b kafka.GroupTopic) bool { return a.Done == b.Done }

	after := &sighting{
		group:       g,
		at:          now,
		active:      g.Running || !slices.EqualFunc(before.group.Topics, g.Topics, sameOffsets),
		firstActive: before.firstActive,
		resent:      before.resent,
	}
	if after.active {
		after.firstActive = cmp.Or(after.firstActive, now)
	}
	return after
}

// wasJustActive reports whether the group's offsets cannot have expired since the sighting. If they
// are gone, the consumer has cleaned up after itself, or its topics were deleted. s may be nil.
func (s *sighting) wasJustActive(now time.Time) bool {
	return s != nil && s.active && now.Sub(s.at) <= pollSlack
}

const (
	// lastingAfter is how long a group must be in use to be more than an experiment.
	lastingAfter = time.Hour
	maxGroupName = 255
)

// generatedName matches the names that no consumer will use again, and kafkasync's own groups,
// which notice expired offsets themselves.
var generatedName = regexp.MustCompile(
	`^(console|perf)-consumer-\d+$` + // Kafka's tools
		`|(?i:[0-9a-f]{10})` + // a UUID, a hash or a Unix time
		`|-[b-df-hj-np-tv-z2-9]{8,10}-[b-df-hj-np-tv-z2-9]{5}$` + // a pod of a Kubernetes Deployment
		`|-store-.+-\d{8}-\d{6}$|-delayer-\d+$`)

// isLasting reports whether the group is worth remembering.
func (s *sighting) isLasting() bool {
	if name := s.group.Name; len(name) > maxGroupName || !utf8.ValidString(name) || generatedName.MatchString(name) {
		return false
	}

	usedForLong := s.active && s.at.Sub(s.firstActive) >= lastingAfter
	return usedForLong || slices.ContainsFunc(s.group.Topics, wantsEveryMessage)
}

// wantsEveryMessage reports whether package consumer reads the topic, and started at Earliest.
func wantsEveryMessage(t kafka.GroupTopic) bool {
	var partitions, startTime int64
	_, ok := group.ParseMetadata(t.Metadata, &partitions, &startTime)
	return ok && startTime == 0
}

// isRebuilt reports whether backfills that began after a time have resent each of the group's
// topics, and none for the group is unfinished.
func (s *sighting) isRebuilt(backfills [][]backfill.Backfill, after time.Time) bool {
	unfinished := false
	for _, b := range slices.Concat(backfills...) {
		switch isOwn := b.For == s.group.Name; {
		case b.Where != "" || b.Why == backfill.Touch || !isOwn && b.For != "":
		case b.State == backfill.Done && b.Began.After(after):
			s.resent[b.Topic] = b.Began
		case b.State == backfill.Running || b.State == backfill.Paused:
			unfinished = unfinished || isOwn
		}
	}

	isStale := func(t kafka.GroupTopic) bool { return !s.resent[t.Topic].After(after) }
	return !unfinished && !slices.ContainsFunc(s.group.Topics, isStale)
}
