package demo

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
)

// changed returns a change of the rows with these ids, with its commit record between
// from and to.
func changed(from, to uint64, ids ...int) *change {
	c := &change{from: from, to: to, rows: map[string]bool{}}
	for _, id := range ids {
		c.rows[fmt.Sprintf(`{"id":%d}`, id)] = true
	}
	return c
}

// arrives adds messages about rows of the transaction with its commit record at pos.
func arrives(t *testing.T, l *messageLog, pos string, ids ...int) {
	t.Helper()
	for _, id := range ids {
		m := kafkasync.Message{Topic: topic, Pos: pos, Value: fmt.Appendf(nil, `{"id":%d}`, id), Committed: time.Now()}
		if err := l.add(m); err != nil {
			t.Fatal(err)
		}
	}
}

func TestMessageLog_CountsLostRepeatedAndUnexpectedMessages(t *testing.T) {
	first := changed(0x10, 0x20, 1, 2)
	second := changed(0x20, 0x40, 1, 2, 3)
	tests := []struct {
		name    string
		arrive  func(*testing.T, *messageLog)
		want    deliveryTally
		verdict string // the text of the error; "": none
	}{
		{"each once", func(t *testing.T, l *messageLog) {
			arrives(t, l, "0/18", 1, 2)
			arrives(t, l, "0/30", 3, 2, 1)
		}, deliveryTally{rows: 5, messages: 5}, ""},
		{"a part of a transaction twice", func(t *testing.T, l *messageLog) {
			arrives(t, l, "0/18", 1, 2)
			arrives(t, l, "0/30", 1, 2, 1, 2, 3)
		}, deliveryTally{rows: 5, messages: 7, repeated: 2}, ""},
		{"a row missing, which an earlier transaction had", func(t *testing.T, l *messageLog) {
			arrives(t, l, "0/18", 1, 2, 2)
			arrives(t, l, "0/30", 1, 3)
		}, deliveryTally{rows: 5, messages: 5, repeated: 1, lost: 1}, "1 of 5 changed rows did not arrive"},
		{
			"nothing",
			func(*testing.T, *messageLog) {},
			deliveryTally{rows: 5, lost: 5},
			"5 of 5 changed rows did not arrive",
		},
		{"a row that was not changed", func(t *testing.T, l *messageLog) {
			arrives(t, l, "0/18", 1, 2, 9)
			arrives(t, l, "0/20", 1, 2, 3)
		}, deliveryTally{rows: 5, messages: 6, unexpected: 1}, "1 messages arrived for rows that were not changed"},
		{"a transaction that nobody made", func(t *testing.T, l *messageLog) {
			arrives(t, l, "0/18", 1, 2)
			arrives(t, l, "0/30", 1, 2, 3)
			arrives(t, l, "0/40", 1)
		}, deliveryTally{rows: 5, messages: 6, unexpected: 1}, "1 messages arrived for rows that were not changed"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := newMessageLog(parseLSN)
			tt.arrive(t, l)

			got := l.tallyDeliveries(first, second)
			if got != tt.want {
				t.Errorf("got %+v, want %+v", got, tt.want)
			}

			verdict := ""
			if err := got.checkMessagesMatchChanges(); err != nil {
				verdict = err.Error()
			}
			if verdict != tt.verdict {
				t.Errorf("got the verdict %q, want %q", verdict, tt.verdict)
			}
		})
	}
}

func TestMessageLog_DoesNotCountBackfillMessagesAsChanges(t *testing.T) {
	l := newMessageLog(parseLSN)
	c := changed(0x10, 0x20, 1)
	add := func(m kafkasync.Message) {
		t.Helper()
		m.Topic, m.Op = topic, kafkasync.Refreshed
		if err := l.add(m); err != nil {
			t.Fatal(err)
		}
	}

	one, two := []byte(`{"id":1}`), []byte(`{"id":2}`)
	add(kafkasync.Message{Value: one, Seq: 1, Delay: delay})
	add(kafkasync.Message{Value: two, Seq: 2, Delay: delay})
	add(kafkasync.Message{Value: two, Seq: 3, Delay: delay}) // repeated after a kill
	// sent when the delay had passed since the backfill began: no delay message follows
	add(kafkasync.Message{Value: []byte(`{"id":3}`), Seq: 4})
	arrives(t, l, "0/18", 1)
	if rows, first, over := l.backfillProgress(); rows != 3 || len(first) != 4 || over {
		t.Errorf("got %d rows, %d messages to show, over: %t, want 3 rows, 4 messages, and not over",
			rows, len(first), over)
	}
	if got, want := l.tallyDeliveries(c), (deliveryTally{rows: 1, messages: 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}

	add(kafkasync.Message{Value: one, Seq: 5, Sweep: 1}) // the sweep, which has no delay message
	if _, _, over := l.backfillProgress(); !over {
		t.Error("got a running backfill after its last message, want it over")
	}

	add(kafkasync.Message{Value: one, Seq: 1, Delayed: delay})
	if delayMessages, behind := l.delayCounts(); delayMessages != 0 || behind != 1 {
		t.Errorf("got %d delay messages of changes and %d rows that wait, want 0 and 1", delayMessages, behind)
	}

	add(kafkasync.Message{Value: two, Seq: 3, Delayed: delay})
	if _, behind := l.delayCounts(); behind != 0 {
		t.Errorf("got %d rows that wait, want none", behind)
	}
}

func TestMessageLog_LatencyIgnoresDuplicates(t *testing.T) {
	l := newMessageLog(parseLSN)
	c := changed(0x10, 0x20, 1, 2)
	committed := time.Now().Add(-time.Hour)

	for _, value := range []string{"1", "2", "1"} {
		m := kafkasync.Message{Pos: "0/18", Value: []byte(value), Committed: committed}
		if value == "1" {
			m.Committed = committed.Add(-time.Hour) // so that a repeat would count two hours
		}
		if err := l.add(m); err != nil {
			t.Fatal(err)
		}
	}

	if got := l.timeToReceiveAllRows(c); got < time.Hour || got > 90*time.Minute {
		t.Errorf("got %s, want the hour of the last row that was new", got)
	}
	instant, _ := l.samplesOf(c)
	if got := len(instant); got != 2 {
		t.Errorf("got %d messages to show, want 2", got)
	}
}

func TestMessageLog_RejectsMessageWithoutWALPosition(t *testing.T) {
	err := newMessageLog(parseLSN).add(kafkasync.Message{Topic: topic, Value: []byte(`{"id":1}`)})
	if err == nil || !strings.Contains(err.Error(), "reading the LSN") {
		t.Errorf("got %v, want an error about the log position", err)
	}
}

func TestFormatDuration_UsesMillisecondsOrSeconds(t *testing.T) {
	for d, want := range map[time.Duration]string{
		-time.Second: "1 ms", 0: "1 ms", 12 * time.Millisecond: "12 ms", 999 * time.Millisecond: "999 ms",
		3840 * time.Millisecond: "3.8 s",
	} {
		if got := formatDuration(d); got != want {
			t.Errorf("formatDuration(%d): got %q, want %q", d, got, want)
		}
	}
}

func TestMessageLog_CountsRowsAwaitingDelayMessage(t *testing.T) {
	l := newMessageLog(parseLSN)

	arrive := func(id int, seq int64, delayed time.Duration) {
		t.Helper()
		m := kafkasync.Message{
			Topic:     topic,
			Pos:       "0/18",
			Value:     fmt.Appendf(nil, `{"id":%d}`, id),
			Seq:       seq,
			Committed: time.Now(),
			Delayed:   delayed,
		}
		if delayed == 0 {
			m.Delay = time.Second
		}
		if err := l.add(m); err != nil {
			t.Fatal(err)
		}
	}

	check := func(delayMessages, behind int) {
		t.Helper()
		if gotMessages, gotBehind := l.delayCounts(); gotMessages != delayMessages || gotBehind != behind {
			t.Errorf("got %d delay messages and %d rows that wait, want %d and %d",
				gotMessages, gotBehind, delayMessages, behind)
		}
	}

	arrive(1, 1, 0)
	arrive(2, 2, 0)
	check(0, 2)

	arrive(1, 3, 0) // again
	arrive(1, 1, time.Second)
	check(1, 2) // the delay message of an older message does not count

	arrive(1, 3, time.Second)
	arrive(2, 2, time.Second)
	check(3, 0)

	if got := l.messageCount(); got != 3 {
		t.Errorf("got %d messages, want 3: a delay message is none", got)
	}
}

func TestMessageLog_DetectsFirstMessageAfterFailover(t *testing.T) {
	for name, first := range map[string]func(*testing.T, *messageLog){
		"a message again": func(t *testing.T, l *messageLog) { arrives(t, l, "0/18", 1) },
		"a later change":  func(t *testing.T, l *messageLog) { arrives(t, l, "0/20", 9) },
	} {
		t.Run(name, func(t *testing.T) {
			l := newMessageLog(parseLSN)
			arrives(t, l, "0/18", 1, 2, 2) // a repeat before the kill does not count
			l.recordPositionBeforeKill(0x20)
			arrives(t, l, "0/18", 3, 4) // published before the kill
			if got := l.failoverTime(); !got.IsZero() {
				t.Fatalf("got %s, want none yet", got)
			}

			before := time.Now()
			first(t, l)
			got := l.failoverTime()
			if got.Before(before) || got.After(time.Now()) {
				t.Errorf("got %s, want the time of the message, %s", got, before)
			}

			arrives(t, l, "0/18", 1)
			if again := l.failoverTime(); again != got {
				t.Errorf("got %s after one more, want %s still", again, got)
			}
		})
	}
}
