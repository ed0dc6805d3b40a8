package delayer

import (
	"bytes"
	"slices"
	"testing"
	"time"
)

// With its own chunks alone, the partition would need 35 batches of 50 ms each.
func TestBuffers_BulkChangeAmongQuietPartitionsIsOnTime(t *testing.T) {
	for _, delay := range []time.Duration{time.Second, 10 * time.Second} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.latency = 50 * time.Millisecond
				w.topic("quiet", 359, delay)
				w.topic("products", 1, delay)
				r := w.node(nil).run(delay)
				w.sleep(time.Second)

				w.send("products", 1, 10_000, delay)
				w.sleep(delay + 3*time.Second)
				r.stop()

				w.audit().assertFlawless(t)
			})
		})
	}
}

func TestBuffers_FewPartitionsBorrowLittle(t *testing.T) {
	const delay, partitions = time.Second, 2
	const limit = partitions * (512 << 10)
	simulate(t, func(t *testing.T, w *simulation) {
		w.latency = 50 * time.Millisecond
		w.topic("products", partitions, delay)
		const valueBytes = 10_000
		for row := range 4 * limit / valueBytes {
			m := w.message("products", row, delay)
			m.Value = bytes.Repeat([]byte("x"), valueBytes)
			w.publish(m)
		}

		n := w.node(nil)
		r := n.run(delay)
		w.sleep(delay + 5*time.Second)
		r.stop()

		w.audit().assertCorrect(t)
		if got := n.seats[0].PeakBufferedBytes(); got > limit {
			t.Errorf("got %d bytes held at once, want at most %d", got, limit)
		}
	})
}

func TestBuffers_ReadQueueInTimeForCollectedFetch(t *testing.T) {
	const delay, messages = time.Minute, ownChunks + 1
	simulate(t, func(t *testing.T, w *simulation) {
		w.topic("products", 1, delay)
		n := w.node(nil)
		r := n.run(delay)
		w.sleep(time.Second)

		// Each message gets a chunk of its own, so the last one stays in the queue.
		due := time.Now().Add(delay)
		for row := range messages {
			w.send("products", row, row, delay)
			w.sleep(pollEvery)
		}

		w.sleep(time.Until(due) - 2*urgentLead)
		if got := n.seats[0].ReadOffset("products", 0); got != ownChunks {
			t.Errorf("got %d records read long before they are due, want %d", got, ownChunks)
		}

		w.sleep(time.Until(due) - urgentLead/2)
		if got := n.seats[0].ReadOffset("products", 0); got != messages {
			t.Errorf("got %d records read shortly before they are due, want %d", got, messages)
		}
		r.stop()
	})
}

func TestBuffers_LendFirstToPartitionsThatAreBehind(t *testing.T) {
	ahead, behind := &partition{newest: 2000}, &partition{newest: 1000}
	sendingOrder := []*partition{ahead, behind}

	b := buffers{spareBytes: maxSpareBytes, lent: maxSpareBytes / 2}
	if got := b.readingOrder(sendingOrder); !slices.Equal(got, []*partition{behind, ahead}) {
		t.Error("got the partition that is ahead first, want the one that is behind")
	}
	if sendingOrder[0] != ahead {
		t.Error("got a new sending order, want it unchanged, or a backlog holds up the other partitions")
	}
}
