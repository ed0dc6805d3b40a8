package deadletter

import (
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
)

// Kafka's retention would delete open letters too, so the leader deletes the closed ones. Kafka
// deletes only the start of a partition. All partitions are cut at the same time, because a
// resolution may be in another one than its letters, and must not leave before them.

// Retention is how long a closed letter stays in its topic at least.
const Retention = 7 * 24 * time.Hour

// segment is a stretch of a partition. One begins with the first record of each later hour.
type segment struct {
	end     int64     // the offset after its last record
	before  time.Time // all of its records are older
	foreign bool      // one of them is neither a letter nor a resolution
}

func (s *Set) addToSegment(partition int32, offset int64, written time.Time, isForeign bool) {
	segments := s.segments[partition]
	if len(segments) == 0 || !written.Before(segments[len(segments)-1].before) {
		segments = append(segments, segment{before: written.Truncate(time.Hour).Add(time.Hour)})
		s.segments[partition] = segments
	}

	last := &segments[len(segments)-1]
	last.end = offset + 1
	last.foreign = last.foreign || isForeign
}

// Expired returns the offsets before which all records are older than Retention, and than each open
// row. It returns none if another program writes to the topic, or some open rows are not known.
// Call it only on a set of all consumers, after an Update that has succeeded.
func (s *Set) Expired() (before []rdkafka.Position) {
	cutoff := time.Now().Add(-Retention)
	for _, open := range s.Summaries() {
		if open.More {
			return nil
		}
		cutoff = timex.Earlier(cutoff, open.Since)
	}

	s.reading.Lock()
	defer s.reading.Unlock()

	for _, partition := range slices.Sorted(maps.Keys(s.segments)) {
		var end int64
		for _, one := range s.segments[partition] {
			if one.foreign {
				return nil
			}
			if !one.before.After(cutoff) {
				end = one.end
			}
		}

		if end > 0 {
			before = append(before, rdkafka.KeyOf(s.topic, partition).At(end))
		}
	}
	return before
}
