package delayer

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/group"
	"github.com/kafkasync/kafkasync/internal/rdkafka"
	"github.com/kafkasync/kafkasync/internal/wait"
)

const pollInterval = 2 * time.Second

// poller asks Kafka every pollInterval for the offsets of the whole group, so that every node can show which messages wait, also in
// partitions of other nodes.
type poller struct {
	cfg     Config
	offsets membership
	files   rdkafka.Files // as the clients have read them
	status  *Status
	found   chan<- offsetPoll
	wake    func()
	ends    map[rdkafka.PartitionKey]int64 // the partitions' ends, as of the last offset poll

	standing map[rdkafka.PartitionKey]standing
	contact  group.Contact
}

// backlog describes the messages that wait in a topic. Its fields are those of Counts.
type backlog struct {
	waiting int64
	next    time.Time
	overdue time.Duration // negative if the next message is not due yet
	settled bool
}

// run polls the offsets until ctx ends. An error is only shown in the status, because it is no reason to end the membership.
func (s *poller) run(ctx context.Context) {
	for more := true; more; more = wait.For(ctx, wait.Aligned(pollInterval)) {
		s.offsetPoll(ctx)
	}
}

// offsetPoll asks once, and passes the result to the status and to the member.
func (s *poller) offsetPoll(ctx context.Context) {
	known, _ := s.cfg.Pairs()
	pairs := byTopic(known, s.cfg.Delay)
	topics := make([]string, 0, len(pairs))
	for topic := range pairs {
		topics = append(topics, topic)
	}
	slices.Sort(topics)
	partitions, err := s.offsets.Survey(ctx, topics)
	if err != nil {
		if ctx.Err() == nil {
			s.status.pollFailed(s.cfg.explain(err))
			s.checkClient(ctx, err)
		}
		return
	}
	s.contact = group.Contact{}
	backlogs := make(map[string]backlog, len(topics))
	for _, topic := range topics {
		backlogs[topic] = backlog{settled: true}
	}
	ends := make(map[rdkafka.PartitionKey]int64, len(partitions))
	for _, p := range partitions {
		b, key := backlogs[p.Topic], p.Key()
		before, inspected := s.ends[key]
		b.settled = b.settled && inspected && p.Committed >= before && !waits(p) && !p.Leaderless
		if !p.Leaderless {
			ends[key] = p.End
		}
		if p.Committed < p.End { // End was asked for first, so the group may have passed it by now
			b.waiting += max(0, p.End-begin(p, pairs[p.Topic], false).offset)
		}
		if n, ok := parseNote(p.Note); ok && p.Committed >= 0 && n.id == p.ID && n.next != 0 {
			if at := time.UnixMilli(n.next); b.next.IsZero() || at.Before(b.next) {
				b.next = at
			}
		}
		backlogs[p.Topic] = b
	}
	now := time.UnixMilli(s.cfg.Clock.read().broker)
	for topic, b := range backlogs {
		if !b.next.IsZero() {
			b.overdue = now.Sub(b.next)
			backlogs[topic] = b
		}
	}
	unclaimed := s.unclaimed(ctx, partitions)
	s.ends = ends
	s.status.polled(backlogs, s.cfg.leaderless(partitions))
	select {
	case s.found <- offsetPoll{partitions: partitions, unclaimed: unclaimed}:
		s.wake()
	default: // the member has not taken the last result yet, and gets the next one
	}
}

// waits reports whether the partition's owner holds a message of it, by the committed note.
func waits(p group.Partition) bool {
	n, ok := parseNote(p.Note)
	return ok && n.id == p.ID && n.next != 0
}

// checkClient tells the member if its clients are of no further use: they were made before the present certificates, or the member's has lost
// its brokers for good, although Kafka answers the client for offset polls.
func (s *poller) checkClient(ctx context.Context, err error) {
	if renewed := s.files.Renewed(s.cfg.explain(err)); renewed != nil {
		s.endMember(renewed)
		return
	}
	if lost := s.contact.Check(ctx, s.offsets, err); lost != nil {
		s.endMember(lost)
	}
}

func (s *poller) endMember(why error) {
	select {
	case s.found <- offsetPoll{ended: why}:
		s.wake()
	default: // the member has not taken the last result yet; the next offset poll fails as well
	}
}

// standing describes a partition as the last offset poll has found it.
type standing struct {
	committed int64
	note      string
	polls     int // how many in a row have found records after the committed offset, and the same offset and note
}

// unclaimed returns the partitions that have stood still for standstillPolls, and that are assigned to no other
// member.
func (s *poller) unclaimed(ctx context.Context, partitions []group.Partition) []rdkafka.Place {
	now := s.cfg.Clock.read().broker
	found := make(map[rdkafka.PartitionKey]standing, len(partitions))
	var still []rdkafka.Place
	for i := range partitions {
		p := &partitions[i]
		key := p.Key()
		last, one := s.standing[key], standing{committed: p.Committed, note: p.Note}
		n, _ := parseNote(p.Note)
		if !p.Leaderless && p.Committed < s.ends[key] && n.next <= now && last.committed == one.committed && last.note == one.note {
			one.polls = last.polls + 1
		}
		if found[key] = one; one.polls >= standstillPolls {
			still = append(still, rdkafka.Place{Topic: p.Topic, Partition: p.Number, Offset: p.Committed})
		}
	}
	s.standing = found
	if len(still) == 0 {
		return nil
	}
	left, err := s.offsets.Unclaimed(ctx, still)
	if err != nil {
		s.cfg.Logger.DebugContext(ctx, "cannot determine which group members own the stalled partitions", "err", err)
	}
	return left
}
