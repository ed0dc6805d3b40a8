package roster

import (
	"cmp"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/control/api"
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
	wasRunning  bool // at the poll before

	progress  Progress
	positions map[string]positions     // by topic
	losses    map[string]api.LossCause // by topic, since the poll before

	// sweepAtRisk holds the compacted topics in which the group stands still before a sweep.
	sweepAtRisk map[string]bool
}

// next returns the sighting after another poll. s is nil for a group that the last poll lacked.
func (s *sighting) next(g *kafka.Group, with rebuilder, now time.Time) *sighting {
	before := cmp.Or(s, &sighting{group: g})
	sameOffsets := func(a, b kafka.GroupTopic) bool { return a.Done == b.Done }

	after := &sighting{
		group:       g,
		at:          now,
		active:      g.Running || !slices.EqualFunc(before.group.Topics, g.Topics, sameOffsets),
		firstActive: before.firstActive,
		wasRunning:  s != nil && s.group.Running,
		progress:    before.progress.Update([]kafka.Group{*g}, now),
		positions:   make(map[string]positions, len(g.Topics)),
		losses:      map[string]api.LossCause{},
		sweepAtRisk: map[string]bool{},
	}
	if after.active {
		after.firstActive = cmp.Or(after.firstActive, now)
	}

	for i := range g.Topics {
		t := &g.Topics[i]
		at := before.positions[t.Topic]
		if !t.Outdated {
			at, after.losses[t.Topic] = at.follow(t, g.Running)
		}
		after.positions[t.Topic] = at

		if last := s.topic(t.Topic); last != nil && t.Behind > 0 && t.Done == last.Done {
			after.sweepAtRisk[t.Topic] = after.isSweepAtRisk(t.Topic, with)
		}
	}
	return after
}

// topic returns the group's progress in a topic, or nil if it has no offsets there. s may be nil.
func (s *sighting) topic(name string) *kafka.GroupTopic {
	if s == nil {
		return nil
	}

	at, found := slices.BinarySearchFunc(s.group.Topics, name, func(t kafka.GroupTopic, name string) int { return cmp.Compare(t.Topic, name) })
	if !found {
		return nil
	}
	return &s.group.Topics[at]
}

// wasJustActive reports whether the group's offsets cannot have expired since the sighting. If they
// are gone, the consumer has cleaned up after itself. s may be nil.
func (s *sighting) wasJustActive(now time.Time) bool {
	return s != nil && s.active && now.Sub(s.at) <= pollSlack
}

const (
	// LastingAfter is how long a group must be in use to be more than an experiment.
	LastingAfter = time.Hour
	maxGroupName = 255
)

// isLasting reports whether the group is worth remembering.
func (s *sighting) isLasting(after time.Duration) bool {
	if name := s.group.Name; len(name) > maxGroupName || !utf8.ValidString(name) || group.IsGeneratedName(name) {
		return false
	}

	usedForLong := s.active && s.at.Sub(s.firstActive) >= after
	return usedForLong || slices.ContainsFunc(s.group.Topics, wantsEveryMessage)
}

// wantsEveryMessage reports whether package consumer reads the topic, and has either started at
// Earliest or reported a loss.
func wantsEveryMessage(t kafka.GroupTopic) bool {
	return t.AnyReport(func(r group.Report) bool { return r.StartTime == 0 || r.LostTo > 0 || r.SkippedTo > 0 })
}

// maxSweepWait is how long a running group may stand still before a sweep in a compacted topic.
const maxSweepWait = 10 * time.Minute

// isSweepAtRisk reports whether compaction may remove a sweep before a group that stands still has
// read it. A sweep has the key of a row, so that row's next message replaces it.
func (s *sighting) isSweepAtRisk(topic string, with rebuilder) bool {
	isStopped := !s.group.Running && !s.wasRunning

	return slices.ContainsFunc(with.compactedSweeps(topic), func(b *backfill.Backfill) bool {
		isUnread := (b.For == "" || b.For == s.group.Name) && !b.Ended.Before(s.progress[topic].Read)
		return isUnread && (isStopped || s.at.Sub(b.Ended) > maxSweepWait)
	})
}
