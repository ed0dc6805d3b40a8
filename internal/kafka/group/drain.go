package group

import "time"

// slowAfter is how long a rebalance or shutdown may take before the idle partitions resume.
const slowAfter = time.Second

// Drain brings partitions to a stop within AssignmentConfig.Grace. They can only be released
// together, so while some are slow, the others resume their work. They stop again when the slow
// ones are done, and at the latest for the last sixth of the time.
type Drain[P any] struct {
	Deadline time.Time

	work       *AssignmentConfig[P]
	partitions []P
	began      time.Time
	slow       []P // nil until the others have resumed
}

// NewDrain returns a drain that begins now.
func (a *Assignment[P]) NewDrain(partitions []P) *Drain[P] {
	return &Drain[P]{work: &a.work, partitions: partitions, began: time.Now(), Deadline: time.Now().Add(a.work.Grace)}
}

// Continue reports whether to keep waiting. Call it until it returns false; all partitions have
// then been told to stop.
func (d *Drain[P]) Continue() bool {
	hasTime := time.Until(d.Deadline) > d.work.Grace/6
	if slow, _ := d.stop(d.slow); len(slow) > 0 && hasTime {
		return true
	}

	busy, idle := d.stop(d.partitions)
	if len(busy) > 0 && d.slow == nil && hasTime && d.work.Resume != nil && time.Since(d.began) >= slowAfter {
		d.slow = busy
		for _, p := range idle {
			d.work.Resume(p)
		}
	}

	return len(busy) > 0 && time.Now().Before(d.Deadline)
}

func (d *Drain[P]) stop(partitions []P) (busy, idle []P) {
	for _, p := range partitions {
		if d.work.Stop(p) {
			busy = append(busy, p)
		} else {
			idle = append(idle, p)
		}
	}
	return busy, idle
}
