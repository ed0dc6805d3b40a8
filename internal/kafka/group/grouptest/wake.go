package grouptest

import (
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// WakeOnRecords makes Poll return when records are added to or deleted from a subscribed topic.
// Without it a consumer polls every few milliseconds, and an hour of virtual time takes seconds.
func (m *Member) WakeOnRecords(time.Duration) error {
	m.WithLock(func() { m.k.waking = append(m.k.waking, m) })
	return nil
}

// wakeReaders interrupts Poll for the topic's subscribers that called WakeOnRecords. k.mu is held.
func (k *Kafka) wakeReaders(topic string) {
	for _, x := range k.waking {
		if x.joined && slices.Contains(x.topics, topic) {
			x.woken = true
			wait.Notify(x.signal)
		}
	}
}
