package delayer

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
)

// expectation is a message with a delay, and its delay messages.
type expectation struct {
	kafkasync.Message

	r             grouptest.Record
	topic         string
	partition     int32
	delayMessages []grouptest.Record // in the order of their writing
}

// audit is the result of checking the topics for the delay messages that a delayer must have sent.
type audit struct {
	promises      []*expectation
	early         []string // delay messages that came too soon
	late          []string // delay messages that came more than a second after they were due
	broken        []string // messages without a delay message, although it is due
	odd           []string // delay messages with wrong content or in the wrong order
	repeats       []grouptest.Record
	delayMessages int // all of them
}

// audit compares the delay messages in the topics with those that must be there now.
func (s *simulation) audit() *audit {
	s.t.Helper()
	a := &audit{}
	s.InspectTopics(func(topics map[string]*grouptest.Topic) {
		for _, name := range slices.Sorted(maps.Keys(topics)) {
			for number, p := range topics[name].Partitions {
				a.partition(name, int32(number), p.Records)
			}
		}
	})
	return a
}

func (a *audit) partition(topic string, number int32, records []grouptest.Record) {
	where := fmt.Sprintf("%s/%d", topic, number)
	promised := map[string]*expectation{}
	var ours []*expectation

	// The offset of the last delay message, by delay and process: after a takeover, the new process
	// repeats some delay messages, and may also send ones that had been collapsed.
	type sender struct {
		delay time.Duration
		by    any // a *process
	}
	last := map[sender]int64{}

	for _, r := range records {
		m, delayMessage := parse(&r)
		switch {
		case m == nil || m.Delay == 0 && m.Delayed == 0:
			continue
		case m.Delayed == 0:
			one := &expectation{r: r, Message: *m, topic: topic, partition: number}
			promised[identity(m, m.Delay)] = one
			ours = append(ours, one)
			continue
		}

		a.delayMessages++
		one := promised[identity(m, m.Delayed)]
		if one == nil || delayMessage != a.expected(one) {
			a.odd = append(a.odd, fmt.Sprintf("%s: got the delay message %s at offset %d, want a message before it",
				where, delayMessage, r.Offset))
			continue
		}

		if early := one.due().Sub(r.Real); early > 0 {
			a.early = append(a.early, fmt.Sprintf("%s: the delay message of offset %d came %s early",
				where, one.r.Offset, early))
		} else if early := one.r.Written.Add(one.Delay).Sub(r.Written); early > 0 && one.r.Appended {
			a.early = append(a.early,
				fmt.Sprintf("%s: the delay message of offset %d came %s early by its timestamp",
					where, one.r.Offset, early))
		}

		if len(one.delayMessages) > 0 {
			a.repeats = append(a.repeats, r)
		} else if at := one.r.Offset; at < last[sender{m.Delayed, r.By}] {
			a.odd = append(a.odd,
				fmt.Sprintf("%s: the delay message of offset %d came after that of offset %d",
					where, at, last[sender{m.Delayed, r.By}]))
		} else {
			last[sender{m.Delayed, r.By}] = at
		}
		one.delayMessages = append(one.delayMessages, r)
	}

	a.checkAllResent(where, ours)
	a.promises = append(a.promises, ours...)
}

// checkAllResent checks that each message that is due has a delay message, or that a newer message
// of the same row has one.
func (a *audit) checkAllResent(where string, ours []*expectation) {
	now := time.Now()
	rows := map[string][]*expectation{}
	for _, one := range ours {
		rows[one.row()] = append(rows[one.row()], one)
	}

	for _, one := range ours {
		if one.due().After(now) {
			continue
		}

		var first time.Time
		for _, other := range rows[one.row()] {
			for _, r := range other.delayMessages {
				if other.Seq >= one.Seq && !r.Real.Before(one.due()) && (first.IsZero() || r.Real.Before(first)) {
					first = r.Real
				}
			}
		}
		if first.IsZero() && len(one.delayMessages) > 0 {
			first = one.delayMessages[0].Real // too early, which was reported above
		}

		switch late := first.Sub(one.due()); {
		case first.IsZero():
			a.broken = append(a.broken, fmt.Sprintf("%s: offset %d was due %s ago and has no delay message",
				where, one.r.Offset, now.Sub(one.due())))
		case late > time.Second:
			a.late = append(a.late, fmt.Sprintf("%s: the delay message of offset %d came %s late",
				where, one.r.Offset, late))
		}
	}
}

func (e *expectation) row() string {
	return fmt.Sprint(e.Pipeline, " ", e.Table, " ", e.Delay, " ", len(e.Key), " ", string(e.Key), string(e.Value))
}

func (e *expectation) due() time.Time { return e.r.Real.Add(e.Delay) }

// expected returns the text of a correct delay message.
func (a *audit) expected(p *expectation) string {
	r := p.r
	r.Headers = slices.Clone(r.Headers)
	for i := range r.Headers {
		if r.Headers[i].Key == "delay" {
			r.Headers[i].Key = "delayed"
		}
	}
	_, text := parse(&r)
	return text
}

// parse returns a record as a message and as text. The message is nil if the record is not one.
func parse(r *grouptest.Record) (*kafkasync.Message, string) {
	m := &kafkasync.Message{Key: r.Key, Value: r.Value}
	var text strings.Builder
	fmt.Fprintf(&text, "%s=%s", r.Key, r.Value)
	for _, h := range r.Headers {
		if err := m.SetHeader(h.Key, h.Value); err != nil {
			return nil, ""
		}
		fmt.Fprintf(&text, " %s:%s", h.Key, h.Value)
	}

	if m.Pipeline == "" || m.Table == "" {
		return nil, ""
	}
	return m, text.String()
}

func identity(m *kafkasync.Message, delay time.Duration) string {
	return m.Pipeline + " " + strconv.FormatInt(m.Seq, 10) + " " + delay.String()
}

// assertFlawless fails the test unless all delay messages are correct, on time and not duplicated.
func (a *audit) assertFlawless(t *testing.T) {
	t.Helper()
	a.assertCorrect(t)
	complain(t, "late", a.late)
	if len(a.repeats) > 0 {
		t.Errorf("got %d repeated delay messages, want none", len(a.repeats))
	}
}

// assertCorrect fails the test unless all delay messages are correct. They may be late or
// duplicated.
func (a *audit) assertCorrect(t *testing.T) {
	t.Helper()
	complain(t, "early", a.early)
	complain(t, "lost", a.broken)
	complain(t, "wrong", a.odd)
}

func complain(t *testing.T, what string, found []string) {
	t.Helper()
	if len(found) > 0 {
		t.Errorf("got %d delay messages %s, want none; the first: %s", len(found), what, found[0])
	}
}

func TestSimulationAudit_DetectsViolatedDeliveryGuarantees(t *testing.T) {
	const delay = time.Minute
	tests := []struct {
		name          string
		delayMessages func(w *simulation, msgs []kafkasync.Message)
		flaws         func(a *audit) []string
		repeat        int
	}{
		{name: "a delay message that is missing", delayMessages: func(*simulation, []kafkasync.Message) {
			// Nothing is published.
		}, flaws: func(a *audit) []string { return a.broken }},
		{name: "a delay message that comes early", delayMessages: func(w *simulation, msgs []kafkasync.Message) {
			w.sleep(delay - time.Millisecond)
			w.publish(msgs...)
		}, flaws: func(a *audit) []string { return a.early }},
		{name: "a delay message that comes late", delayMessages: func(w *simulation, msgs []kafkasync.Message) {
			w.sleep(delay + 2*time.Second)
			w.publish(msgs...)
		}, flaws: func(a *audit) []string { return a.late }},
		{name: "delay messages in another order", delayMessages: func(w *simulation, msgs []kafkasync.Message) {
			w.sleep(delay)
			w.publish(msgs[1], msgs[0])
		}, flaws: func(a *audit) []string { return a.odd }},
		{name: "a delay message with another header", delayMessages: func(w *simulation, msgs []kafkasync.Message) {
			w.sleep(delay)
			msgs[1].Pos = "0/1"
			w.publish(msgs...)
		}, flaws: func(a *audit) []string { return a.odd }},
		{name: "a delay message that comes again", delayMessages: func(w *simulation, msgs []kafkasync.Message) {
			w.sleep(delay)
			w.publish(msgs[0], msgs[1], msgs[0])
		}, flaws: func(*audit) []string { return nil }, repeat: 1},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 1, delay)
				msgs := []kafkasync.Message{w.message("products", 1, delay), w.message("products", 2, delay)}
				w.publish(msgs...)

				for i := range msgs {
					msgs[i].Delay, msgs[i].Delayed = 0, delay
				}
				tt.delayMessages(w, msgs)
				w.sleep(2 * delay)

				a := w.audit()
				if got := len(tt.flaws(a)); tt.repeat == 0 && got == 0 {
					t.Errorf("got no flaw, want the audit to find one")
				}
				if len(a.repeats) != tt.repeat {
					t.Errorf("got %d repeats, want %d", len(a.repeats), tt.repeat)
				}
			})
		})
	}
}
