package deadletter

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
)

// Update reads what has been written to the topic since the last call. After an error, the set
// holds what has been read, and the next call continues there.
func (s *Set) Update(ctx context.Context, reader scan.Reader) error {
	s.reading.Lock()
	defer s.reading.Unlock()

	partitions, err := reader.Partitions(ctx, s.topic)
	if err != nil {
		return err
	}
	if at := slices.IndexFunc(partitions, func(p group.Partition) bool { return p.Leaderless }); at >= 0 {
		return fmt.Errorf("partition %d of topic %s has no leader", partitions[at].Number, s.topic)
	}

	if len(partitions) == 0 || slices.ContainsFunc(partitions, s.hasLostRecords) {
		s.reset()
	}

	ranges := s.unreadRanges(partitions)
	var decoder group.Decoder
	err = reader.Read(ctx, ranges, func(i int, r *group.Record) bool {
		s.apply(&decoder, ranges[i].Number, r)
		return true
	})

	for _, r := range ranges {
		s.read[r.Number] = span{begin: s.read[r.Number].begin, next: r.From}
	}
	if err == nil {
		s.forgetResolutions()
	}
	return err
}

// hasLostRecords reports whether a partition no longer continues what has been read.
func (s *Set) hasLostRecords(p group.Partition) bool {
	return group.TopicRecreated(s.topicID, p.ID) || p.End < s.read[p.Number].next
}

func (s *Set) unreadRanges(partitions []group.Partition) (ranges []scan.Range) {
	for _, p := range partitions {
		if p.Begin > s.read[p.Number].begin {
			s.forgetDeletedLetters(p.Number, p.Begin)
			s.segments[p.Number] = slices.DeleteFunc(s.segments[p.Number], func(one segment) bool { return one.end <= p.Begin })
		}

		next := max(p.Begin, s.read[p.Number].next)
		if next < p.End {
			ranges = append(ranges, scan.Range{PartitionKey: p.Key(), From: next, To: p.End})
		}

		s.read[p.Number] = span{begin: p.Begin, next: next}
		s.topicID = p.ID
	}
	return ranges
}

// forgetDeletedLetters keeps the set equal to that of a new reader. A letter that the retention has
// deleted could be neither listed nor discarded.
func (s *Set) forgetDeletedLetters(partition int32, begin int64) {
	s.mu.Lock()
	defer s.mu.Unlock()

	isDeleted := func(p place) bool { return p.partition == partition && p.offset < begin }
	s.removeFunc(func(l letter) bool { return isDeleted(l.place) })
	maps.DeleteFunc(s.dropped, func(_ string, p place) bool { return isDeleted(p) })
}

func (s *Set) forgetResolutions() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.closed = map[uint64]letter{}
	clear(s.closedAll)
}
