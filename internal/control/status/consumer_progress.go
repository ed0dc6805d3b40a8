package status

import (
	"time"

	"github.com/kafkasync/kafkasync/sink/kafka"
)

// consumerProgress tracks, by topic, how far all consumers have read. It records the topic's end
// offsets, waits until every consumer has passed them, and then records new ones.
type consumerProgress map[string]topicProgress

type topicProgress struct {
	ends  map[int32]int64 // by partition
	asked time.Time       // every message published before this time is below ends
	// every consumer has read all messages published before this time; zero if unknown
	read time.Time
}

// update returns the consumers' progress after a poll of their offsets. pollStart is when that poll
// began. The receiver is not modified.
func (p consumerProgress) update(groups []kafka.Group, pollStart time.Time) consumerProgress {
	next := consumerProgress{}
	for _, g := range groups {
		for _, t := range g.Topics {
			if _, seen := next[t.Topic]; !seen {
				next[t.Topic] = topicProgress{ends: t.Ends, asked: pollStart, read: p[t.Topic].asked}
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
