package roster

import (
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// A group can read all of its unread messages as long as it has a position in each partition, and
// that position lies between the partition's start and end. Whatever the client, that ends if:
//
//   - the position is gone. Offsets expire or are deleted: for the group, a topic or a partition.
//     They are also deleted with their topic.
//   - the start has passed the position, through retention or a deletion of records. The client may
//     already have moved on, and may never have committed an offset for the partition.
//   - the end has fallen below the position, because Kafka has truncated the partition.
//
// Compaction moves neither the start nor the end. It can remove a sweep, though: see isSweepAtRisk.

// position is the first offset of a partition that a group may not have read.
type position struct {
	offset    int64
	committed bool
}

// positions holds a group's positions in one topic, by partition.
type positions map[int32]position

// follow returns the positions after a poll, and the loss that has occurred since the previous one,
// if any. before is nil at the first poll.
func (ps positions) follow(t *kafka.GroupTopic, running bool) (after positions, loss api.LossCause) {
	after = make(positions, len(t.Starts))
	for p, start := range t.Starts {
		offset, isCommitted := t.Committed[p]
		last := ps[p] // a new partition must be read from offset 0

		switch {
		case ps == nil && !isCommitted:
			offset = t.Ends[p] // the group may have chosen to start there
		case !isCommitted:
			offset = last.offset
		}
		after[p] = position{offset: max(offset, start), committed: isCommitted}

		switch {
		// The consumer may have read those messages between the two polls, but only just in time.
		case ps != nil && last.offset < start:
			loss = api.MessagesDeleted
		case last.committed && !isCommitted && last.offset < t.Ends[p]:
			loss = api.OffsetsGone
		// A running client notices. A stopped one will skip what is written up to its offset.
		case isCommitted && offset > t.Ends[p] && !running:
			loss = api.PartitionTruncated
		}
	}
	return after, loss
}

// countDeleted returns how many messages lie between the group's offsets and the partitions' starts.
func countDeleted(t *kafka.GroupTopic) (deleted int64) {
	for p, offset := range t.Committed {
		deleted += max(0, t.Starts[p]-offset)
	}
	return deleted
}

// isAnyDeleted reports whether the start of a partition has passed its offset.
func isAnyDeleted(offsets map[int32]int64, t *kafka.GroupTopic) bool {
	for p, offset := range offsets {
		if offset < t.Starts[p] {
			return true
		}
	}
	return false
}

// stoppedAt returns the next value of topicEntry.StoppedAt.
func (s *sighting) stoppedAt(t *kafka.GroupTopic, stored map[int32]int64) map[int32]int64 {
	if s.active {
		return nil
	}

	offsets := map[int32]int64{}
	isBehind := false
	for p, at := range s.positions[t.Topic] {
		if earlier, isStored := stored[p]; isStored && !at.committed { // a new leader assumes the end
			at.offset = max(earlier, t.Starts[p])
		}
		offsets[p] = at.offset
		isBehind = isBehind || at.offset < t.Ends[p]
	}

	if !isBehind {
		return nil
	}
	return offsets
}
