package delayer

import (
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

				w.audit().flawless(t)
			})
		})
	}
}
