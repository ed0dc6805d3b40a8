package e2e_test

import (
	"fmt"
	"time"
)

// orderChecker checks each partition as it is read: seq always grows, and the position moves
// backwards only when the pipeline restarts.
type orderChecker struct {
	last       map[partition]*partitionProgress
	violations []string
	woken      []*resumedLeader
}

type partition struct {
	topic  string
	number int32
}

// partitionProgress is the last message read from a partition.
type partitionProgress struct {
	seq, offset int64
	lsn         uint64
	back        int
}

// resumedLeader is a leader that was frozen and has resumed. Only its in-flight messages may arrive
// after those of its successor.
type resumedLeader struct {
	at       time.Time
	messages int
	bytes    int
}

// inFlight is the most bytes that a pipeline has in flight, and resumeWindow is how long after a
// resume they may arrive.
const (
	inFlight     = 16 << 20
	resumeWindow = 10 * time.Second
)

func newOrderChecker() *orderChecker { return &orderChecker{last: map[partition]*partitionProgress{}} }

// noteResume records that a frozen node resumes.
func (o *orderChecker) noteResume(at time.Time) { o.woken = append(o.woken, &resumedLeader{at: at}) }

// follow checks the next message of a partition, whose transaction is at lsn.
func (o *orderChecker) follow(m *message, lsn uint64) {
	p := partition{m.Topic, m.Partition}
	at := o.last[p]
	if at == nil {
		at = &partitionProgress{offset: -1}
		o.last[p] = at
	}

	if m.Offset <= at.offset {
		o.violations = append(o.violations, fmt.Sprintf("%s was read after offset %d", locationOf(m), at.offset))
	}
	at.offset = m.Offset

	if m.Seq <= at.seq {
		if !o.excuses(m) {
			o.violations = append(o.violations, fmt.Sprintf("%s: seq %d after %d, at %s",
				locationOf(m), m.Seq, at.seq, m.appended.Format(time.StampMilli)))
		}
		return
	}
	if lsn < at.lsn {
		at.back++
	}
	at.seq, at.lsn = m.Seq, lsn
}

// excuses reports whether an out-of-order message may have been in flight during a freeze, and
// counts it.
func (o *orderChecker) excuses(m *message) bool {
	for _, w := range o.woken {
		if since := m.appended.Sub(w.at); since >= 0 && since < resumeWindow {
			w.messages++
			w.bytes += len(m.Key) + len(m.Value)
			return true
		}
	}
	return false
}

// problems returns and resets the violations. runs is the number of times that the pipeline
// started.
func (o *orderChecker) problems(runs int) []string {
	problems := o.violations

	for p, at := range o.last {
		if at.back >= runs {
			problems = append(problems, fmt.Sprintf("%s/%d: the log goes back %d times, in %d runs",
				p.topic, p.number, at.back, runs))
		}
		at.back = 0
	}

	for _, w := range o.woken {
		if w.bytes > inFlight {
			problems = append(problems,
				fmt.Sprintf("a node that woke up at %s published %d messages with %d bytes "+
					"behind its successor's, want at most the %d that were in flight",
					w.at.Format(time.StampMilli), w.messages, w.bytes, inFlight))
		}
	}
	o.violations = nil
	return problems
}
