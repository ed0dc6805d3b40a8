package e2e_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

// delayChecker checks that each instant message is followed by a delay message for its row.
type delayChecker struct {
	pending    map[row][]pendingDelay
	violations []string
	count      int             // delay messages
	superseded int             // instant messages covered by the delay message of a later one
	late       []time.Duration // lateness of the first delay message of each instant message
}

// row identifies a row in Kafka.
type row struct {
	topic, key string
	partition  int32
}

// pendingDelay is an instant message whose delay message has not arrived.
type pendingDelay struct {
	seq      int64
	lsn      uint64
	op       kafkasync.Op
	appended time.Time
	delay    time.Duration
}

func newDelayChecker() *delayChecker { return &delayChecker{pending: map[row][]pendingDelay{}} }

func rowOf(m *message) row { return row{m.Topic, string(m.Key), m.Partition} }

// instant records an instant message.
func (c *delayChecker) instant(m *message, lsn uint64) {
	if m.Delay > 0 {
		r := rowOf(m)
		c.pending[r] = append(c.pending[r], pendingDelay{m.Seq, lsn, m.Op, m.appended, m.Delay})
	}
}

// delayed records a delay message, which covers all pending messages of its row up to its seq.
func (c *delayChecker) delayed(m *message, lsn uint64) {
	c.count++
	r := rowOf(m)

	left := c.pending[r][:0]
	for _, d := range c.pending[r] {
		switch {
		case d.seq > m.Seq:
			left = append(left, d)
		case d.seq < m.Seq:
			c.superseded++
		default:
			c.compare(m, lsn, d)
		}
	}

	if len(left) == 0 {
		delete(c.pending, r)
		return
	}
	c.pending[r] = left
}

func (c *delayChecker) compare(m *message, lsn uint64, d pendingDelay) {
	late := m.appended.Sub(d.appended) - d.delay
	switch {
	case m.Op != d.op || lsn != d.lsn || m.Delayed != d.delay:
		c.violations = append(c.violations,
			fmt.Sprintf("%s: got the delay message of %s at %s after %s, want one of %s at %s after %s",
				locationOf(m), m.Op, m.Pos, m.Delayed, d.op, formatLSN(d.lsn), d.delay))
	case late < 0:
		c.violations = append(c.violations, fmt.Sprintf("%s: the delay message came %s before its time",
			locationOf(m), -late))
	}
	c.late = append(c.late, late)
}

// problems returns the violations since the last call.
func (c *delayChecker) problems() []string {
	wrong := c.violations
	c.violations = nil
	return wrong
}

// missing reports the delay messages that were due before by and have not arrived.
func (c *delayChecker) missing(by time.Time) (problems []string) {
	for r, all := range c.pending {
		for _, d := range all {
			if d.appended.Add(d.delay).Before(by) {
				problems = append(problems,
					fmt.Sprintf("%s of %s %q with seq %d at %s: "+
						"neither its delay message nor that of a later message is in Kafka: NOT HEALED",
						d.op, r.topic, r.key, d.seq, formatLSN(d.lsn)))
			}
		}
	}
	return problems
}

// pendingTopics returns, by delay, the topics that still lack delay messages.
func (c *delayChecker) pendingTopics() map[time.Duration]map[string]bool {
	found := map[time.Duration]map[string]bool{}
	for r, all := range c.pending {
		for _, d := range all {
			if found[d.delay] == nil {
				found[d.delay] = map[string]bool{}
			}
			found[d.delay][r.topic] = true
		}
	}
	return found
}

// lateness returns the 50th, 99th and 99.9th percentiles of lateness.
func (c *delayChecker) lateness() [3]time.Duration {
	if len(c.late) == 0 {
		return [3]time.Duration{}
	}
	slices.SortFunc(c.late, cmp.Compare[time.Duration])
	at := func(part float64) time.Duration {
		return c.late[int(part*float64(len(c.late)-1))].Round(time.Millisecond)
	}
	return [3]time.Duration{at(0.5), at(0.99), at(0.999)}
}

// A checker that never finds anything would let every run pass.
func TestDelayChecker_DetectsMissingAndEarlyMessages(t *testing.T) {
	begin := time.UnixMilli(1_700_000_000_000)
	msg := func(key string, seq int64, ms int) message {
		return message{
			appended: begin.Add(time.Duration(ms) * time.Millisecond),
			Message:  kafkasync.Message{Topic: "items", Key: []byte(key), Op: 'u', Seq: seq, Delay: 2 * time.Second},
		}
	}
	delayed := func(key string, seq int64, ms int) message {
		m := msg(key, seq, ms)
		m.Delay, m.Delayed = 0, m.Delay
		return m
	}

	tests := []struct {
		name     string
		messages []message
		want     int // problems
	}{
		{
			"each has its delay message",
			[]message{msg("1", 1, 0), msg("2", 2, 0), delayed("1", 1, 2000), delayed("2", 2, 2001)},
			0,
		},
		{"a later one stands in", []message{msg("1", 1, 0), msg("1", 2, 0), delayed("1", 2, 2000)}, 0},
		{"it comes again", []message{msg("1", 1, 0), delayed("1", 1, 2000), delayed("1", 1, 2300)}, 0},
		{"none came", []message{msg("1", 1, 0), msg("2", 2, 0), delayed("1", 1, 2000)}, 1},
		{"only that of an earlier one came", []message{msg("1", 1, 0), msg("1", 2, 0), delayed("1", 1, 2000)}, 1},
		{"it came early", []message{msg("1", 1, 0), delayed("1", 1, 1999)}, 1},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := newDelayChecker()
			for i := range tt.messages {
				if m := &tt.messages[i]; m.Delayed != 0 {
					w.delayed(m, 7)
				} else {
					w.instant(m, 7)
				}
			}

			if got := append(w.problems(), w.missing(begin.Add(time.Hour))...); len(got) != tt.want {
				t.Errorf("got %q, want %d problems", got, tt.want)
			}
		})
	}
}
