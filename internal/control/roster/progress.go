package roster

import (
	"time"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// Progress tracks, by topic, how far all consumers have read. It records the topic's end
// offsets, waits until every consumer has passed them, and then records new ones.
type Progress map[string]TopicProgress

// TopicProgress is the progress in one topic.
type TopicProgress struct {
	ends  map[int32]int64 // by partition
	asked time.Time       // every message published before this time is below ends
	// Read is the time before which every consumer has read all messages; zero if unknown.
	Read time.Time
}

// Update returns the consumers' progress after a poll of their offsets. pollStart is when that poll
// began. The receiver is not modified.
func (p Progress) Update(groups []kafka.Group, pollStart time.Time) Progress {
	next := Progress{}
	for _, g := range groups {
		for _, t := range g.Topics {
			if _, seen := next[t.Topic]; !seen {
				next[t.Topic] = TopicProgress{ends: t.Ends, asked: pollStart, Read: p[t.Topic].asked}
			}
			for partition, end := range p[t.Topic].ends {
				if t.Next[partition] < end {
					next[t.Topic] = p[t.Topic]
				}
			}
		}
	}
	return next
}
