package kafka_test

import (
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestPublish_SurvivesBrokerCrash(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	devtest.InstallComponents(t, devstack.ComponentKafka)
	broker, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := broker.Close(); err != nil {
			t.Error(err)
		}
	})

	const batch, keys = 1000, 100
	cfg := kafka.Config{
		Brokers: []string{broker.Brokers()}, Topics: kafka.Topics{Create: true, Partitions: 3, Replication: 1},
		Properties: map[string]string{"reconnect.backoff.max.ms": "500"},
	}
	notified := make(chan error, 1000)
	s := open(t, cfg, kafka.Options{Notify: func(err error) { notified <- err }})

	// Publishing lasts until the test sets a limit, so the broker dies amid requests at any speed.
	var published, limit atomic.Int64
	limit.Store(math.MaxInt64)
	done := inBackground(t, func() error {
		for ; published.Load() < limit.Load(); published.Add(batch) {
			msgs := sinktest.Messages("products", published.Load()+1, batch)
			for i := range msgs {
				msgs[i].Key = fmt.Append(nil, i%keys)
			}
			if err := s.Publish(t.Context(), msgs); err != nil {
				return err
			}
		}
		return nil
	})

	eventually(t, "three batches are acknowledged", func() bool { return published.Load() >= 3*batch })
	if err := broker.Kill(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "a notification says that Kafka is unreachable", func() bool {
		reason := receive(t, notified, "a notification about the outage")
		if reason != nil && kafkasync.ClassOf(reason) != kafkasync.Wait {
			t.Errorf("got the notification %v, want a fault of class wait", reason)
		}
		return reason != nil && strings.Contains(reason.Error(), "is unreachable")
	})

	if len(done) > 0 {
		t.Fatalf("got %v from Publish while the broker was dead, want it to wait", <-done)
	}

	records := int(published.Load()) + 3*batch
	limit.Store(int64(records))
	if err := broker.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := receive(t, done, "Publish"); err != nil {
		t.Fatalf("got %v, want nil", err)
	}

	seen, last := make(map[int64]bool), make(map[string]int64)
	for _, r := range readFrom(t, cfg.Brokers, "products", records) {
		if seen[r.Seq] {
			t.Fatalf("got seq %d twice, want it once", r.Seq)
		}
		seen[r.Seq] = true

		key := string(r.Key)
		if r.Seq <= last[key] {
			t.Fatalf("key %s: got seq %d after %d, want a higher one", key, r.Seq, last[key])
		}
		last[key] = r.Seq
	}

	if len(seen) != records {
		t.Errorf("got %d of the messages, want all %d", len(seen), records)
	}
}
