package consumertest

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
)

// pollCountingBroker counts how often its members poll.
type pollCountingBroker struct {
	*inMemoryBroker

	polls atomic.Int64
}

func (b *pollCountingBroker) Join(ctx context.Context) (group.Client, []string, error) {
	joined, missing, err := b.inMemoryBroker.Join(ctx)
	return &pollCountingMember{joined, &b.polls}, missing, err
}

type pollCountingMember struct {
	group.Client

	polls *atomic.Int64
}

func (m *pollCountingMember) Poll(limit time.Duration) (any, error) {
	m.polls.Add(1)
	return m.Client.Poll(limit)
}

func TestStandalone_SleepsUntilMessageArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := consumer.Config{Topics: []string{"products"}, Name: "test"}
		k := newKafka(t, cfg.WithPool(group.NewPool().Standalone()))
		b := &pollCountingBroker{inMemoryBroker: k.broker}
		k.startConsumerOnBroker(b, acceptAll)
		defer k.Stop()

		k.Pass(3 * time.Second)
		b.polls.Store(0)
		k.Pass(time.Minute)
		if polls := b.polls.Load(); polls > 20 {
			t.Errorf("got %d polls in an idle minute, want at most 20", polls)
		}

		k.Publish(changes(1)...)
		k.Pass(time.Second)
		k.WantCommitted("products", 1, 1)
	})
}
