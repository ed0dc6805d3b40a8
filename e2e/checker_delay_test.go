package e2e_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

// delayChecker follows every row from its instant messages to the delay message that heals what went wrong with them.
type delayChecker struct {
	pending    map[row][]pendingDelay
	violations []string
	count      int             // delay messages
	superseded int             // instant messages for which that of a later one stood in
	late       []time.Duration // of those that came for a message of their own, for the first time
}

// row is one row as Kafka shows it.
type row struct {
	topic, key string
	partition  int32
}

// pendingDelay is an instant message that was not sent again yet.
type pendingDelay struct {
	seq      int64
	lsn      uint64
	op       kafkasync.Op
	appended time.Time
	delay    time.Duration
}

func newDelayChecker() *delayChecker { return &delayChecker{pending: map[row][]pendingDelay{}} }

func rowOf(m *message) row { return row{m.Topic, string(m.Key), m.Partition} }

// instant takes an instant message.
func (w *delayChecker) instant(m *message, lsn uint64) {
	if m.Delay > 0 {
		r := rowOf(m)
		w.pending[r] = append(w.pending[r], pendingDelay{m.Seq, lsn, m.Op, m.appended, m.Delay})
	}
}

// delayed takes a delay message, which pays all that is owed of its row up to its seq.
func (w *delayChecker) delayed(m *message, lsn uint64) {
	w.count++
	r := rowOf(m)
	left := w.pending[r][:0]
	for _, d := range w.pending[r] {
		switch {
		case d.seq > m.Seq:
			left = append(left, d)
		case d.seq < m.Seq:
			w.superseded++
		default:
			w.compare(m, lsn, d)
		}
	}
	if len(left) == 0 {
		delete(w.pending, r)
		return
	}
	w.pending[r] = left
}

func (w *delayChecker) compare(m *message, lsn uint64, d pendingDelay) {
	late := m.appended.Sub(d.appended) - d.delay
	switch {
	case m.Op != d.op || lsn != d.lsn || m.Delayed != d.delay:
		w.violations = append(w.violations, fmt.Sprintf("%s: got the delay message of %s at %s after %s, want one of %s at %s after %s",
			where(m), m.Op, m.Pos, m.Delayed, d.op, formatLSN(d.lsn), d.delay))
	case late < 0:
		w.violations = append(w.violations, fmt.Sprintf("%s: the delay message came %s before its time", where(m), -late))
	}
	w.late = append(w.late, late)
}

// problems is what was wrong since the last call.
func (w *delayChecker) problems() []string {
	wrong := w.violations
	w.violations = nil
	return wrong
}

// missing says of what there is no delay message that had to be there by then.
func (w *delayChecker) missing(by time.Time) (problems []string) {
	for r, all := range w.pending {
		for _, d := range all {
			if d.appended.Add(d.delay).Before(by) {
				problems = append(problems, fmt.Sprintf("%s of %s %q with seq %d at %s: neither its delay message nor that of a later message is in Kafka: NOT HEALED", d.op, r.topic, r.key, d.seq, formatLSN(d.lsn)))
			}
		}
	}
	return problems
}

// pendingTopics is on which topics messages with which delay have no delay message yet.
func (w *delayChecker) pendingTopics() map[time.Duration]map[string]bool {
	found := map[time.Duration]map[string]bool{}
	for r, all := range w.pending {
		for _, d := range all {
			if found[d.delay] == nil {
				found[d.delay] = map[string]bool{}
			}
			found[d.delay][r.topic] = true
		}
	}
	return found
}

// lateness is how late they were: the median, and the 99th and 99.9th of a hundred.
func (w *delayChecker) lateness() [3]time.Duration {
	if len(w.late) == 0 {
		return [3]time.Duration{}
	}
	slices.SortFunc(w.late, cmp.Compare[time.Duration])
	at := func(part float64) time.Duration {
		return w.late[int(part*float64(len(w.late)-1))].Round(time.Millisecond)
	}
	return [3]time.Duration{at(0.5), at(0.99), at(0.999)}
}

// A judge that never finds anything would let every run pass.
func TestDelayChecker_DetectsMissingAndEarlyMessages(t *testing.T) {
	begin := time.UnixMilli(1_700_000_000_000)
	msg := func(key string, seq int64, ms int) message {
		return message{appended: begin.Add(time.Duration(ms) * time.Millisecond), Message: kafkasync.Message{Topic: "items", Key: []byte(key), Op: 'u', Seq: seq, Delay: 2 * time.Second}}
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
		{"each has its delay message", []message{msg("1", 1, 0), msg("2", 2, 0), delayed("1", 1, 2000), delayed("2", 2, 2001)}, 0},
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
