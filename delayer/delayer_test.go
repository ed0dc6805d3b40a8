package delayer

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
)

func TestRun_ResendsEveryMessageAfterDelay(t *testing.T) {
	for _, delay := range []time.Duration{time.Second, 1001 * time.Millisecond, 5 * time.Minute} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 3, delay)
				r := w.node(nil).run(delay)

				for row := range 200 {
					w.send("products", row, row, delay)
					w.sleep(37 * time.Millisecond)
				}
				w.sleep(delay + time.Second)
				r.stop()

				a := w.audit()
				a.assertFlawless(t)
				if c := r.counts("products"); c.Resent != 200 || a.delayMessages != 200 || c.Late.Count != 200 ||
					c.Late.Sum > 200 {
					t.Errorf("got %d re-sent, %d delay messages, %v s late in all, want 200 on time",
						c.Resent, a.delayMessages, c.Late.Sum)
				}
			})
		})
	}
}

func TestRun_TwoDelaysOnOneTopicAreOnTime(t *testing.T) {
	simulate(t, func(t *testing.T, w *simulation) {
		const short, long = 5 * time.Minute, time.Hour
		w.topic("products", 1, short, long)
		w.topic("orders", 1, short)
		n := w.node(nil)
		a, b := n.run(short), n.run(long)

		for row := range 60 {
			w.send("products", row, row, short)
			w.send("orders", row, row, short)
			w.send("products", 1000+row, 1000+row, long)
			w.sleep(10 * time.Second)
		}
		w.sleep(long + time.Second - 10*time.Second)
		a.stop()
		b.stop()

		w.audit().assertFlawless(t)
		if ofShort, ofLong := a.counts("products"), b.counts("products"); ofShort.Resent != 60 || ofLong.Resent != 60 {
			t.Errorf("got %d and %d re-sent, want 60 of each delay", ofShort.Resent, ofLong.Resent)
		}
	})
}

// The node's clock and the brokers' clock are skewed. Before the first acknowledgement the node has
// only its own clock, so one message may be sent too early. That message's acknowledgement reveals
// the skew.
func TestDelayer_LearnsClockSkewFromFirstAck(t *testing.T) {
	const off, delay = 10 * time.Minute, 5 * time.Minute
	tests := []struct {
		name         string
		node, broker time.Duration
		early        int
	}{
		{"all clocks are right", 0, 0, 0},
		{"the node's is ahead", off, 0, 1},
		{"the node's is behind", -off, 0, 0},
		{"the brokers' is ahead", 0, off, 0},
		{"the brokers' is behind", 0, -off, 1},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.SetClockSkew(tt.broker)
				w.topic("products", 2, delay)
				w.send("products", 1, 50, delay)

				r := w.node(ahead(tt.node)).run(delay)
				w.sleep(time.Minute)
				w.send("products", 51, 100, delay)
				w.sleep(delay + time.Second)
				r.stop()

				a := w.audit()
				if len(a.early) != tt.early {
					t.Errorf("got %d early, want %d: %q", len(a.early), tt.early, a.early)
				}
				a.early = nil
				a.assertFlawless(t)

				if c := r.counts("products"); c.Late.Count != 100 || c.Late.Sum > 100 {
					t.Errorf("got %d, %v s late in all, want 100 on time", c.Late.Count, c.Late.Sum)
				}
			})
		})
	}
}

func TestStatus_ReportsNextDueTimeOnBrokerClock(t *testing.T) {
	const off, delay = 10 * time.Minute, 5 * time.Minute
	for _, by := range []time.Duration{0, off, -off} {
		simulate(t, func(t *testing.T, w *simulation) {
			w.topic("products", 1, delay)
			r := w.node(ahead(by)).run(delay)
			w.send("products", 1, 1, delay)
			w.sleep(delay + time.Minute) // the clock is known

			want := time.Now().Add(delay)
			w.send("products", 2, 2, delay)
			w.sleep(3 * time.Second)

			if c := r.counts("products"); c.NextDue.Sub(want).Abs() > time.Second || c.Waiting != 1 || c.Overdue != 0 {
				t.Errorf("a clock %s ahead: got %d waiting, due %s, %s ago, want 1 at %s",
					by, c.Waiting, c.NextDue, c.Overdue, want)
			}
			r.stop()
		})
	}
}

// The broker sets the timestamps of only one topic. Messages of the other one do not show the
// brokers' clock.
func TestClockSkew_IsNotMeasuredFromProducerTimestamps(t *testing.T) {
	const off, delay = 10 * time.Minute, 5 * time.Minute
	simulate(t, func(t *testing.T, w *simulation) {
		w.CreateTopic("created", 1, true)
		w.use("created", delay)
		w.topic("products", 1, delay)
		w.send("created", 1, 10, delay)
		w.sleep(time.Second)
		w.send("products", 1, 10, delay)

		r := w.node(ahead(off)).run(delay)
		w.sleep(delay + 2*time.Second)
		r.stop()

		a := w.audit()
		early := 0
		for _, text := range a.early {
			if strings.Contains(text, "products") {
				early++
			}
		}
		if early != 1 {
			t.Errorf("got %d early of the topic that the broker stamps, want 1", early)
		}
	})
}

func TestClockSkew_NoMoreThanOneMessagePerNodeIsResentBeforeItIsDue(t *testing.T) {
	const delay = 5 * time.Minute
	for _, by := range []time.Duration{10 * time.Minute, -10 * time.Minute} {
		simulate(t, func(t *testing.T, w *simulation) {
			w.topic("products", 2, delay)
			one := w.node(ahead(-by)).run(delay)

			for row := range 100 {
				w.send("products", row, row, delay)
				w.sleep(time.Second)
			}
			w.sleep(delay - time.Minute)
			one.stop()

			before := len(w.audit().early)
			two := w.node(ahead(by)).run(delay)
			w.sleep(delay + 2*time.Minute)
			two.stop()

			a := w.audit()
			if got := len(a.early) - before; before > 1 || got > 1 || by > 0 && got != 1 {
				t.Errorf("clocks %s ahead: got %d early by the first and %d by the second member, "+
					"want the one that shows the clock",
					by, before, got)
			}

			a.early = nil
			if by < 0 { // the second node cannot know the clock before a record of its own is acknowledged
				a.late = nil
			}
			a.assertFlawless(t)
		})
	}
}

// A step of the wall clock must not affect elapsed time.
func TestClockSkew_WallClockJumpHasNoEffect(t *testing.T) {
	const delay = 5 * time.Minute
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		var jump atomic.Int64
		r := w.node(func() time.Time { return jumped(time.Now(), time.Duration(jump.Load())) }).run(delay)

		for row := range 120 {
			jump.Store(int64([]time.Duration{0, 10 * time.Minute, -10 * time.Minute}[row%3]))
			w.send("products", row, row, delay)
			w.sleep(5 * time.Second)
		}
		w.sleep(delay)
		r.stop()

		w.audit().assertFlawless(t)
	})
}

// The brokers' clock is set back while no records are written. After one message, the old
// observations must not count any more.
func TestDelayer_AdaptsWhenBrokerClockJumpsBack(t *testing.T) {
	const delay = 5 * time.Minute
	simulate(t, func(t *testing.T, w *simulation) {
		w.SetClockSkew(10 * time.Minute)
		w.topic("products", 1, delay)
		r := w.node(nil).run(delay)
		w.send("products", 1, 1, delay)
		w.sleep(2 * delay)

		w.SetClockSkew(0)
		w.send("products", 2, 20, delay)
		w.sleep(time.Minute)
		w.send("products", 21, 40, delay)
		w.sleep(delay + time.Second)
		r.stop()

		for _, p := range w.audit().promises {
			if early := p.due().Sub(p.delayMessages[0].Real); p.Seq > 20 && early > 0 {
				t.Errorf("got the delay message of seq %d %s early, want none early after the first", p.Seq, early)
			}
		}
	})
}

// Neither a future timestamp nor an undecodable record delays the messages after it.
func TestRun_InvalidRecordsDoNotBlockLaterMessages(t *testing.T) {
	const delay = 5 * time.Minute
	simulate(t, func(t *testing.T, w *simulation) {
		w.CreateTopic("products", 1, true)
		w.use("products", delay)
		r := w.node(nil).run(delay)
		w.sleep(time.Second)

		w.send("products", 1, 5, delay)
		future := w.message("products", 6, delay)
		headers, _ := future.AppendHeaders(nil, nil)
		for _, at := range []time.Time{time.Now().AddDate(100, 0, 0), time.UnixMilli(1<<63 - 1)} {
			w.Append("products", 0, grouptest.Record{
				Key:     future.Key,
				Value:   future.Value,
				Headers: headers,
				Written: at,
			})
			future = w.message("products", 7, delay)
			headers, _ = future.AppendHeaders(nil, nil)
		}

		invalid := []kafkasync.Header{{Key: "delay", Value: []byte("300000")}, {Key: "op", Value: []byte("?")}}
		w.Append("products", 0, grouptest.Record{Value: []byte("?"), Headers: invalid})
		w.send("products", 8, 12, delay)
		w.sleep(delay + time.Second)
		r.stop()

		a := w.audit()
		a.assertFlawless(t)
		if a.delayMessages != 12 {
			t.Errorf("got %d delay messages, want 12", a.delayMessages)
		}
		got := w.logs.find("is not a kafkasync message")
		if len(got) != 1 || !strings.Contains(got[0], "topic=products partition=0") {
			t.Errorf("got the lines %q, want one that names the partition", got)
		}
	})
}

func TestRun_ResendsMessagesOnTimeWith600Partitions(t *testing.T) {
	const delay = 10 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 600, delay)
		n := w.node(nil)
		r := n.run(delay)

		for row := range 30 {
			w.send("products", 100*row, 100*row+99, delay)
			w.sleep(20 * time.Millisecond)
		}
		w.sleep(delay + time.Second)
		r.stop()

		w.audit().assertFlawless(t)
	})
}

func TestRun_LargeBacklogInOnePartitionDoesNotDelayOthers(t *testing.T) {
	const delay = 10 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("full", 1, delay)
		w.topic("products", 1, delay)
		r := w.node(nil).run(delay)

		for row := range 40 {
			w.send("products", row, row, delay)
			if row == 20 {
				w.send("full", 1, 8000, delay)
			}
			w.sleep(500 * time.Millisecond)
		}
		w.sleep(delay)
		r.stop()

		a := w.audit()
		a.assertCorrect(t)
		for _, text := range a.late {
			if strings.Contains(text, "products") {
				t.Errorf("got %s, want it on time", text)
			}
		}
	})
}

func TestRun_LimitsMemoryOfBufferedMessages(t *testing.T) {
	tier.Set(t, tier.Integration)
	const delay = 10 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 40, delay)
		m := w.message("products", 0, delay)
		m.Value = append(append([]byte(`{"id":"`), bytes.Repeat([]byte("x"), 5000)...), `"}`...)
		for row := range 6600 { // 33 MB
			m.Key, m.Seq = fmt.Appendf(nil, "%d", row), int64(row+1)
			w.publish(m)
		}

		n := w.node(nil)
		r := n.run(delay)
		w.sleep(2 * delay)
		r.stop()

		w.audit().assertCorrect(t)
		if maxHeld := n.seats[0].PeakBufferedBytes(); maxHeld > totalBufferBytes || maxHeld < totalBufferBytes/2 {
			t.Errorf("got %d bytes held at once, want up to %d", maxHeld, totalBufferBytes)
		}
	})
}

func TestRun_SkipsRecordsThatNeedNoDelayMessage(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 2, delay)
		r := w.node(nil).run(delay)

		for row := range 20 {
			w.send("products", row, row, delay)
			// Those of kafkasync never have a delay.
			truncate := w.message("products", 0, []time.Duration{0, delay}[row%2])
			truncate.Op, truncate.Key, truncate.Value = kafkasync.Truncated, nil, []byte(`{"id":null}`)
			w.publish(truncate, w.message("products", row, 0), w.message("products", row, time.Hour))
			w.Append("products", row%2, grouptest.Record{Key: []byte("k"), Value: []byte("v")})
			foreign := []kafkasync.Header{{Key: "op", Value: []byte("insert")}, {Key: "ts", Value: []byte("today")}}
			w.Append("products", row%2, grouptest.Record{Headers: foreign})
			w.sleep(100 * time.Millisecond)
		}
		w.sleep(delay + 3*time.Second)
		c := r.counts("products")
		r.stop()

		a := w.audit()
		if a.delayMessages != 20 || c.Resent != 20 || c.Waiting != 0 {
			t.Errorf("got %d delay messages, %d counted, %d waiting, want 20 and nothing that waits",
				a.delayMessages, c.Resent, c.Waiting)
		}

		for p := range int32(2) {
			at := w.Group("kafkasync-delayer-5000").Committed("products", p)
			if at != w.pair("products", delay).Ends[p] {
				t.Errorf("partition %d: got %d committed, want its end %d", p, at, w.pair("products", delay).Ends[p])
			}
		}
	})
}

func TestRun_DeduplicatesDueMessagesOfSameRow(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 2, delay)
		for range 5 {
			w.send("products", 1, 10, delay)
		}
		w.sleep(2 * delay) // no delayer was running

		r := w.node(nil).run(delay)
		w.sleep(3 * time.Second)
		r.stop()

		a := w.audit()
		a.assertCorrect(t)
		// The first message is sent alone, to measure the brokers' clock.
		if c := r.counts("products"); a.delayMessages != 11 || c.Resent != 11 || c.Collapsed != 39 {
			t.Errorf("got %d delay messages, %d re-sent, %d collapsed, want 11 and 39",
				a.delayMessages, c.Resent, c.Collapsed)
		}

		for _, p := range a.promises {
			if len(p.delayMessages) > 0 && p.Seq > 1 && p.Seq <= 40 {
				t.Errorf("got a delay message of seq %d, want those of the newest", p.Seq)
			}
		}
	})
}

// A chunk ends after a truncate. The next chunk's messages must still not collapse with earlier
// ones.
func TestDelayer_DoesNotDeduplicateMessagesAcrossTableTruncate(t *testing.T) {
	const delay = 5 * time.Second
	for _, atOnce := range []int{1, 2, 3, 4, 5} {
		simulate(t, func(t *testing.T, w *simulation) {
			w.AtOnce = atOnce
			w.topic("products", 1, delay)
			w.send("products", 0, 1, delay) // the first one shows the brokers' clock
			truncate := w.message("products", 0, 0)
			truncate.Op, truncate.Key, truncate.Value = kafkasync.Truncated, nil, []byte(`{"id":null}`)
			w.publish(truncate, w.message("products", 1, 0), w.message("products", 1, delay))
			w.sleep(2 * delay)

			r := w.node(nil).run(delay)
			w.sleep(time.Second)
			r.stop()

			if a := w.audit(); a.delayMessages != 3 {
				t.Errorf("%d taken at once: got %d delay messages, want those of both sides of the truncate",
					atOnce, a.delayMessages)
			}
		})
	}
}

func TestRun_LargeMessagesDoNotStarveOthers(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("large", 1, delay)
		w.topic("products", 1, delay)
		for row := range 6 {
			m := w.message("large", row, delay)
			m.Value = append(append([]byte(`{"id":"`), bytes.Repeat([]byte("x"), batchBytes*2/3)...), `"}`...)
			w.publish(m)
		}
		w.send("products", 1, 5, delay)
		w.sleep(2 * delay)

		r := w.node(nil).run(delay)
		w.sleep(5 * time.Second)
		r.stop()

		a := w.audit()
		a.assertCorrect(t)

		var large, small []time.Time
		for _, p := range a.promises {
			if p.Value[len(p.Value)-2] == '"' {
				large = append(large, p.delayMessages[0].Real)
			} else {
				small = append(small, p.delayMessages[0].Real)
			}
		}

		if !small[len(small)-1].Before(large[3]) {
			t.Errorf("got the small ones %s after the fourth large one, want them between",
				small[len(small)-1].Sub(large[3]))
		}
	})
}

func TestRun_DrainsBacklogWithoutPausingBetweenBatches(t *testing.T) {
	const delay = 5 * time.Second
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		w.send("products", 1, 10_000, delay)
		w.sleep(2 * delay)

		began := time.Now()
		r := w.node(nil).run(delay)
		w.sleep(time.Second)
		r.stop()

		var last time.Time
		for _, p := range w.audit().promises {
			if len(p.delayMessages) == 0 {
				t.Fatal("got a message without a delay message after a second, want none")
			}
			last = p.delayMessages[0].Real
		}
		// Of some 7 batches, each of which arrives after a millisecond.
		if took := last.Sub(began); took > 100*time.Millisecond {
			t.Errorf("got %s for all, want much less than a poll for each batch", took)
		}
	})
}
