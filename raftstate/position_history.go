package raftstate

import (
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// historyInterval is the interval between the positions that a positionHistory keeps.
const historyInterval = 5 * time.Minute

// positionHistory remembers the pipeline's position from a few minutes ago. That position
// distinguishes two kinds of database server that are behind the checkpoint. A server that has lost
// only its newest WAL or binlog still has the position in its history. A stale copy of the server
// does not.
type positionHistory struct {
	earlier source.Position // between one and two historyIntervals old
	next    source.Position // replaces earlier after another historyInterval
	since   time.Time       // when next was the pipeline's position
}

// recordPosition records the pipeline's new position, and returns its position of 5 to 10 minutes
// ago, or the oldest one known if the history is shorter.
func (h *positionHistory) recordPosition(p source.Position, now time.Time) (minutesAgo source.Position) {
	if h.next == "" || now.Sub(h.since) >= historyInterval {
		h.earlier = h.next
		h.next = p
		h.since = now
	}
	if h.earlier == "" {
		h.earlier = p
	}
	return h.earlier
}
