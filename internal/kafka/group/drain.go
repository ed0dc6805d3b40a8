package group

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// slowAfter is how long a drain waits before it counts the busy partitions as slow.
const slowAfter = time.Second

// Drain brings partitions to a stop within AssignmentConfig.Grace. They can only be released
// together, so while some are slow, the others resume their work. They stop again when the slow
// ones are done, and at the latest for the last sixth of the time.
type Drain[P any] struct {
	Deadline time.Time

	a          *Assignment[P]
	partitions []P
	began      time.Time
	slow       []P // nil until the others have resumed
}

// NewDrain returns a drain that begins now.
func (a *Assignment[P]) NewDrain(partitions []P) *Drain[P] {
	return &Drain[P]{a: a, partitions: partitions, began: time.Now(), Deadline: time.Now().Add(a.work.Grace)}
}

// Continue reports whether to keep waiting. Call it until it returns false; all partitions have
// then been told to stop.
func (d *Drain[P]) Continue() bool {
	work := &d.a.work
	hasTime := time.Until(d.Deadline) > work.Grace/6
	if slow, _ := d.stop(d.slow); len(slow) > 0 && hasTime {
		return true
	}
	busy, idle := d.stop(d.partitions)
	if len(busy) > 0 && d.slow == nil && hasTime && work.Resume != nil && time.Since(d.began) >= slowAfter {
		d.slow = busy
		for _, p := range idle {
			work.Resume(p)
		}
	}
	return len(busy) > 0 && time.Now().Before(d.Deadline)
}

func (d *Drain[P]) stop(partitions []P) (busy, idle []P) {
	for _, p := range partitions {
		if d.a.work.Stop(p) {
			busy = append(busy, p)
		} else {
			idle = append(idle, p)
		}
	}
	return busy, idle
}

// fetchResumer is a Client that pauses all fetching during a revocation.
type fetchResumer interface {
	ResumeFetching(positions []rdkafka.Position)
}

var _ fetchResumer = (*Kafka)(nil)

// resumeFetching lets records flow during a revocation that has turned out to be slow.
func (a *Assignment[P]) resumeFetching(g *pendingRevoke[P]) {
	client, ok := a.member.(fetchResumer)
	if !ok || g.fetching || a.work.Resume == nil || time.Since(g.drain.began) < slowAfter {
		return
	}
	g.fetching = true
	client.ResumeFetching(a.positions())
}

func (a *Assignment[P]) positions() (all []rdkafka.Position) {
	for at := range a.Partitions {
		all = append(all, rdkafka.Position{Topic: at.Topic, Partition: at.Number})
	}
	return all
}

// IsRebalancing reports whether partitions are waiting to be started or released.
func (a *Assignment[P]) IsRebalancing() bool { return a.pendingAssign != nil || a.pendingRevoke != nil }
