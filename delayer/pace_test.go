package delayer

import (
	"bytes"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

func (n *node) mode() group.FetchMode { return group.FetchMode(n.fetchMode.Load()) }

// trickle sends a message every 10 ms, and calls each after every one.
func (s *simulation) trickle(topic string, delay, lasts time.Duration, each func()) {
	for range lasts / (10 * time.Millisecond) {
		row := int(s.seq)
		s.send(topic, row, row, delay)
		s.sleep(10 * time.Millisecond)
		each()
	}
}

func TestRun_SendsSteadyMessagesOnTicks(t *testing.T) {
	for _, delay := range []time.Duration{time.Second, 10 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				const lasts = 20 * time.Second
				w.topic("products", 12, delay)
				r := w.node(nil).run(delay)
				w.trickle("products", delay, lasts, func() {})
				w.sleep(delay + time.Second)
				r.stop()

				a := w.audit()
				a.assertFlawless(t)

				// What does not fit into a partition's buffers follows right after the tick.
				moments := map[time.Time]bool{}
				for _, p := range a.promises {
					moments[p.delayMessages[0].Real.Truncate(50*time.Millisecond)] = true
				}
				if ticks := int(lasts/sendTick) + 1; len(moments) > ticks {
					t.Errorf("got delay messages at %d moments, want at most the %d ticks", len(moments), ticks)
				}
			})
		})
	}
}

func TestRun_SendsOnlyBulkChangeBetweenTicks(t *testing.T) {
	const delay = 25 * sendTick
	const bulk = 1 + bulkMessages // the first is sent alone, to probe the broker's clock

	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		w.topic("orders", 1, delay)
		n := w.node(nil)
		r := n.run(delay)
		w.sleep(time.Second)

		// All messages just miss a tick.
		w.sleep(n.clock.readNodeAndBrokerTime().untilNextTick() + pollEvery)
		w.send("products", 1, bulk, delay)
		w.send("orders", 1, bulkMessages-1, delay)

		w.sleep(delay + 2*pollEvery)
		if got := w.audit().delayMessages; got != bulk {
			t.Errorf("got %d delay messages before the next tick, want the %d of products", got, bulk)
		}

		w.sleep(sendTick)
		r.stop()
		w.audit().assertFlawless(t)
	})
}

func TestFetchMode_CollectsSteadyMessagesOnlyOfLongDelays(t *testing.T) {
	modes := map[time.Duration]group.FetchMode{
		minCollectedDelay - time.Millisecond: group.FetchAdaptive,
		minCollectedDelay:                    group.FetchCollected,
		20 * time.Second:                     group.FetchCollected,
	}
	for delay, want := range modes {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 12, delay)
				n := w.node(nil)
				r := n.run(delay)
				w.sleep(time.Second)

				w.trickle("products", delay, 2*delay, func() {
					if got := n.mode(); got != want {
						t.Fatalf("got the fetch mode %d after %d messages, want %d", got, w.seq, want)
					}
				})
				r.stop()
			})
		})
	}
}

func TestFetchMode_IsUrgentBeforeBulkChangeFallsDue(t *testing.T) {
	const delay = 5 * time.Minute
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		n := w.node(nil)
		r := n.run(delay)
		w.sleep(time.Second)

		const valueBytes = 1000
		for row := range 3 * batchBytes / valueBytes { // more than the partition can borrow
			m := w.message("products", row, delay)
			m.Value = bytes.Repeat([]byte("x"), valueBytes)
			w.publish(m)
		}

		steps := []struct {
			name  string
			sleep time.Duration
			want  group.FetchMode
		}{
			{"long before the messages are due", delay - 10*time.Second, group.FetchCollected},
			{"half a second before", 9500 * time.Millisecond, group.FetchUrgent},
			{"long after", 10 * time.Second, group.FetchCollected},
		}
		for _, step := range steps {
			w.sleep(step.sleep)
			if got := n.mode(); got != step.want {
				t.Errorf("%s: got the fetch mode %d, want %d", step.name, got, step.want)
			}
		}

		r.stop()
		w.audit().assertFlawless(t)
	})
}

func TestFetchMode_IsUrgentOnlyForBacklog(t *testing.T) {
	const delay = 5 * time.Minute
	now := clockReading{node: 1e12, broker: 1e12}

	for _, c := range []struct {
		name    string
		waiting int
		dueIn   time.Duration // the last message that was read
		want    group.FetchMode
	}{
		{"a busy partition with enough messages", 2 * burstMessages, 2 * urgentLead, group.FetchCollected},
		{"a busy partition that runs low", 2 * burstMessages, urgentLead / 2, group.FetchPrompt},
		{"a busy partition that has run out", 2 * burstMessages, 0, group.FetchUrgent},
		{"a bulk change", bulkMessages, urgentLead / 2, group.FetchUrgent},
	} {
		p := &partition{
			end:    1,
			newest: now.broker + (c.dueIn - delay).Milliseconds(),
			chunks: []*messageChunk{{messages: make([]waitingMessage, c.waiting)}, {}},
		}
		m := &groupMember{cfg: Config{Delay: delay}, delay: delay.Milliseconds(), order: []*partition{p}}
		m.resizeMessageBuffers()

		if got := m.chooseFetchMode(now); got != c.want {
			t.Errorf("%s: got the fetch mode %d, want %d", c.name, got, c.want)
		}
	}
}
