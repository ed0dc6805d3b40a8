package consumer_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// MirrorMaker copies topics in transactions. A transaction marker takes an offset but is not a
// record.
func TestFetch_CommitsPastTransactionMarker(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, 1)
	var err error
	if s.client, err = kgo.NewClient(kgo.SeedBrokers(s.brokers), kgo.TransactionalID(s.topic)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)

	var r recorder
	run(t, s.config(), &r)

	for round := range int64(2) {
		if err := s.client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		s.publish(t, 0, 0, 3)
		eventually(t, "the messages are done", func() bool { return s.committed(t, 1)[0] == 4*round+3 })

		if err := s.client.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the marker is passed", func() bool { return s.committed(t, 1)[0] == 4*round+4 })
	}

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := consumer.Barrier(ctx, s.config()); err != nil {
		t.Errorf("Barrier() = %v, want nil", err)
	}
	if got, want := r.offsets(0), []int64{0, 1, 2, 4, 5, 6}; !slices.Equal(got, want) {
		t.Errorf("got the offsets %d, want %d", got, want)
	}
}

// Every fetch lists all partitions. A backlog needs frequent fetches, and an idle consumer does
// not.
func TestFetch_SlowsDownWhenIdle(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 4)
	var wait atomic.Int32
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Observe: true, Count: -1, When: func(r kmsg.Request) bool {
		wait.Store(r.(*kmsg.FetchRequest).MaxWaitMillis)
		return false
	}})

	run(t, s.config(), &recorder{})
	eventually(t, "fetches wait for 500 ms", func() bool { return wait.Load() == 500 })

	eventually(t, "fetches wait for 50 ms", func() bool {
		s.publish(t, 0, 0, 100)
		return wait.Load() == 50
	})

	eventually(t, "fetches wait for 500 ms again", func() bool { return wait.Load() == 500 })
}

// Kafka 3.6 and 3.7 read from tiered storage only for as long as the fetch waits. Then they answer
// with the partition's end, and no records.
func TestFetch_WaitsLongerForTieredStorage(t *testing.T) {
	t.Parallel()
	s, cluster := newKfakeFixture(t, 1)
	s.publish(t, 0, 0, 3)

	cluster.ControlKey(int16(kmsg.Fetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		fetch := r.(*kmsg.FetchRequest)
		if fetch.MaxWaitMillis >= 1000 {
			return nil, nil, false
		}
		cluster.SleepControl(func() { <-time.After(time.Duration(fetch.MaxWaitMillis) * time.Millisecond) })

		partition := kmsg.NewFetchResponseTopicPartition()
		partition.HighWatermark, partition.LastStableOffset, partition.RecordBatches = 3, 3, []byte{}
		topic := kmsg.NewFetchResponseTopic()
		topic.Topic, topic.TopicID = fetch.Topics[0].Topic, fetch.Topics[0].TopicID
		topic.Partitions = []kmsg.FetchResponseTopicPartition{partition}
		nothing := fetch.ResponseKind().(*kmsg.FetchResponse)
		nothing.Topics = []kmsg.FetchResponseTopic{topic}
		return nothing, nil, true
	})

	var r recorder
	run(t, s.config(), &r, func(c *consumer.Consumer) { c.SetPollInterval(200 * time.Millisecond) })
	eventually(t, "the records are handed over", func() bool { return slices.Equal(r.offsets(0), upTo(3)) })
}

func TestRun_LogsMissingTopic(t *testing.T) {
	t.Parallel()
	s, _ := newKfakeFixture(t, 1)
	cfg := s.config()
	cfg.Topics = []string{"absent"}

	c := run(t, cfg, &recorder{})
	eventually(t, "the log names the topic", func() bool {
		return strings.Contains(c.log.String(), "level=WARN") &&
			strings.Contains(c.log.String(), "absent) does not exist")
	})
}

func TestConfig_NilLoggerUsesSlogDefault(t *testing.T) {
	s, _ := newKfakeFixture(t, 1)
	s.publish(t, 0, 0, 1)

	var logged syncBuffer
	before := slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(&logged, nil)))
	c, err := consumer.New(s.config())
	slog.SetDefault(before)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_ = c.Run(ctx, consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error {
		cancel()
		return errors.New("the index is read-only")
	}))

	if !strings.Contains(logged.String(), "the index is read-only") {
		t.Errorf("got the log %q, want the handler's error", logged.String())
	}
}
