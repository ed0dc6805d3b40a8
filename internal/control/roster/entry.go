package roster

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// entry is stored as JSON. It holds no offsets of a running group, which thus causes no writes.
//
// The three times sum up the topics. A stored entry without topics stands for whichever topics its
// group is found to have.
type entry struct {
	Expired  time.Time `json:"expired,omitzero"`  // when the report began
	Returned time.Time `json:"returned,omitzero"` // since when it can read all lost topics again
	Retired  time.Time `json:"retired,omitzero"`  // when 'consumer forget' ran; cleared by later activity

	Topics map[string]topicEntry `json:"topics,omitempty"`
}

// topicEntry is a topic that a group reads.
type topicEntry struct {
	Loss     api.LossCause `json:"loss,omitempty"` // "" unless the group awaits a resend
	Lost     time.Time     `json:"lost,omitzero"`  // when the last loss was found
	Returned time.Time     `json:"returned,omitzero"`

	// Deleted is the last result of countDeleted. A client may leave such an offset in place until
	// the partition gets its next message, so only an increase is a new loss.
	Deleted int64 `json:"deleted,omitempty"`
	// StoppedAt holds the positions of a stopped group that lags, by partition. Without them, a new
	// leader would miss that the group has just returned, and has skipped deleted messages.
	StoppedAt map[int32]int64 `json:"stopped_at,omitempty"`
	// NewAt, LostTo and SkippedTo are the last sums of those fields of the partitions' reports.
	NewAt     int64 `json:"new_at,omitempty"`
	LostTo    int64 `json:"lost_to,omitempty"`
	SkippedTo int64 `json:"skipped_to,omitempty"`

	Rebuild      rebuildState `json:"rebuild,omitempty"`
	RebuildSince time.Time    `json:"rebuild_since,omitzero"` // when it became due, unread or failed

	// OwedTruncates takes the place of Loss while the topic is vacant: see truncates.go.
	OwedTruncates bool `json:"owed_truncates,omitempty"`
}

func (t *topicEntry) clearLoss() {
	t.Loss = ""
	t.Lost = time.Time{}
	t.Returned = time.Time{}
}

// lose records a loss, unless it continues the one that the group has not returned from, and
// has no rebuild for.
func (t *topicEntry) lose(cause api.LossCause, now time.Time) {
	if t.Loss == cause && t.Returned.IsZero() && t.Rebuild != rebuildSending {
		return
	}

	t.Loss = cause
	t.Lost = now
	t.Returned = time.Time{}
	if t.Rebuild != "" {
		t.setRebuild(rebuildFailed, now)
	}
}

// observeReports records the loss that the group itself has reported since the last poll, if any.
// The polls miss one that happens before they know the group, or while the leader changes.
func (t *topicEntry) observeReports(polled *kafka.GroupTopic, now time.Time) {
	var newAt, lostTo int64
	for _, r := range polled.Reports {
		newAt += r.NewAt
		lostTo += r.LostTo
	}

	// Each process reports its own partitions, so the reports of one loss can take several polls.
	switch isKnown := t.Loss != "" || t.Deleted > 0; {
	case isKnown:
	case lostTo > t.LostTo:
		t.lose(api.MessagesDeleted, now)
	case newAt > t.NewAt && t.Rebuild == "":
		t.lose(api.BeginningDeleted, now)
	}

	t.NewAt = newAt
	t.LostTo = lostTo
}

// observe compares the topic with a poll in which the group has offsets for it.
func (t *topicEntry) observe(s *sighting, polled *kafka.GroupTopic, now time.Time) {
	deleted := countDeleted(polled)
	if cause := s.losses[polled.Topic]; cause != "" {
		t.lose(cause, now)
	} else if deleted > t.Deleted || isAnyDeleted(t.StoppedAt, polled) {
		t.lose(api.MessagesDeleted, now)
	} else if s.sweepAtRisk[polled.Topic] && t.Loss == "" {
		t.lose(api.SweepCompacted, now)
	}
	t.observeReports(polled, now)
	t.observeSkip(polled, now)

	// Such a consumer has resumed at the offsets in its database. It would not run if those were lost.
	if t.Loss == api.OffsetsGone && polled.AnyReport(func(r group.Report) bool { return r.OwnOffsets }) {
		t.clearLoss()
	}

	// Such a consumer has no use for rows, and tells its handler of a loss. It cannot see that a
	// partition has shrunk and grown again, so it gets the sweep of a rebuild for that.
	if s.group.Running && t.Loss != api.PartitionTruncated && polled.AnyReport(func(r group.Report) bool { return r.OnChange }) {
		t.clearLoss()
	}

	// A resend helps only once the consumer is sure to read it.
	hasRecovered := deleted < t.Deleted
	isInRange := deleted == 0 && (s.active || t.Loss == api.OffsetsGone || t.Loss == api.BeginningDeleted)
	if t.Loss != "" && (hasRecovered || isInRange) && !s.sweepAtRisk[polled.Topic] {
		t.Returned = cmp.Or(t.Returned, now)
	}
	t.Deleted = deleted
	t.StoppedAt = s.stoppedAt(polled, t.StoppedAt)
}

// addTopics remembers the group's new topics, as long as there is room. It returns the room left,
// which is negative if a topic did not fit.
func (e *entry) addTopics(polled []kafka.GroupTopic, room int) int {
	var template topicEntry
	if len(e.Topics) == 0 && !e.Expired.IsZero() {
		template = topicEntry{Loss: api.OffsetsGone, Lost: e.Expired, Returned: e.Returned}
	}
	if e.Topics == nil {
		e.Topics = map[string]topicEntry{}
	}

	for i := range polled {
		if _, known := e.Topics[polled[i].Topic]; known {
			continue
		}

		room--
		if room >= 0 || template.Loss != "" {
			e.Topics[polled[i].Topic] = template
		}
	}
	return room
}

// observe compares the entry's topics with a poll. s is nil if the group has no offsets for any.
func (e *entry) observe(groupName string, s *sighting, poll *Poll, now time.Time) {
	for name, t := range e.Topics {
		switch polled := s.topic(name); {
		case polled != nil && polled.Outdated:
		case polled != nil:
			t.observe(s, polled, now)
		case !e.Retired.IsZero() || !poll.Published[name] && t.Loss == "":
			delete(e.Topics, name)
			continue
		case t.Loss == api.OffsetsGone && t.isRebuilding() && poll.Assigned[groupName][name]: // no commit yet
		default:
			t.lose(api.OffsetsGone, now)
		}

		if poll.Vacant[name] {
			t.oweOnlyTruncates()
		}
		e.Topics[name] = t
	}

	if !e.Retired.IsZero() {
		e.retire(e.Retired)
	}
	e.sumUp(now)
}

// advanceRebuilds follows observe, for a group that has offsets.
func (e *entry) advanceRebuilds(s *sighting, with rebuilder, now time.Time) {
	for name, t := range e.Topics {
		if polled := s.topic(name); polled != nil && !polled.Outdated {
			t.advanceRebuild(s, name, with, now)
			e.Topics[name] = t
		}
	}
	e.sumUp(now)
}

// retire ends the report, and prevents new ones until the group is in use again.
func (e *entry) retire(at time.Time) {
	*e = entry{Retired: at, Topics: e.Topics}
	for name, t := range e.Topics {
		e.Topics[name] = topicEntry{Deleted: t.Deleted, NewAt: t.NewAt, LostTo: t.LostTo, SkippedTo: t.SkippedTo}
	}
}

// sumUp derives Expired and Returned from the topics.
func (e *entry) sumUp(now time.Time) {
	lost := e.lostTopics()
	isAway := func(name string) bool { return e.Topics[name].Returned.IsZero() }

	switch {
	case len(lost) == 0:
		e.Expired = time.Time{}
		e.Returned = time.Time{}
	case slices.ContainsFunc(lost, isAway):
		e.Expired = cmp.Or(e.Expired, now)
		e.Returned = time.Time{}
	default:
		e.Expired = cmp.Or(e.Expired, now)
		e.Returned = cmp.Or(e.Returned, now)
	}
}

func (e *entry) lostTopics() []string {
	names := slices.Sorted(maps.Keys(e.Topics))
	return slices.DeleteFunc(names, func(name string) bool { return e.Topics[name].Loss == "" })
}

// report describes an entry whose Expired is set. Of several causes, it names one that still keeps
// the consumer from reading.
func (e *entry) report(groupName string) api.ExpiredConsumer {
	report := api.ExpiredConsumer{Group: groupName, Since: e.Expired, Returned: !e.Returned.IsZero(), Cause: api.OffsetsGone, Topics: e.lostTopics()}

	isRebuilding := func(name string) bool { return new(e.Topics[name]).isRebuilding() }
	report.Rebuilding = len(report.Topics) > 0 && slicesx.All(report.Topics, isRebuilding)
	report.RebuildFailed = slices.ContainsFunc(report.Topics, func(name string) bool { return e.Topics[name].Rebuild == rebuildFailed })

	for _, name := range report.Topics {
		if t := e.Topics[name]; report.Returned || t.Returned.IsZero() {
			report.Cause = t.Loss
			break
		}
	}
	return report
}
