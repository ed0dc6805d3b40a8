package consumer_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// While the handler blocks, librdkafka prefetches up to its limit. The broker shows exactly when
// prefetching has stopped. Memory use does not: an idle consumer allocates 4 KB a second, which Go
// collects only every two minutes.
func TestMemory_BoundsPrefetchedRecords(t *testing.T) {
	t.Parallel()
	const partitions, records = 4, 150_000
	s, cluster := newKfakeFixture(t, partitions)
	s.publishCopies(t, cluster, partitions, records/10, 10)

	var (
		mu       sync.Mutex
		fetched  [partitions]int64
		advanced time.Time
	)
	cluster.ControlKey(kmsg.Fetch.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		mu.Lock()
		defer mu.Unlock()
		for _, topic := range req.(*kmsg.FetchRequest).Topics {
			for _, p := range topic.Partitions {
				if p.FetchOffset >= fetched[p.Partition] {
					fetched[p.Partition], advanced = p.FetchOffset+1, time.Now()
				}
			}
		}
		return nil, nil, false
	})

	p := s.startProcess(t, spec{Brokers: s.brokers, Topic: s.topic, Hold: true, Memory: 8 << 20})
	memory := devtest.WatchMemory(t, p.Process.Pid)
	eventually(t, "every partition has a handler that waits", func() bool {
		said, _ := p.Stdout.(*syncBuffer)
		return strings.Count(said.String(), "holding") == partitions
	})

	var furthest int64
	eventually(t, "no fetch advances any more", func() bool {
		mu.Lock()
		defer mu.Unlock()
		furthest = slices.Max(fetched[:])
		return time.Since(advanced) > 4*time.Second
	})

	const maxMB = 60
	peak := memory.PeakMB()
	t.Logf("%d MB at the most, after fetches up to offset %d of %d", peak, furthest, records)
	if peak > maxMB || furthest > records/2 {
		t.Errorf("got %d MB and fetches up to offset %d, want at most %d MB with Memory at 8 MB, "+
			"and most of the topic unread",
			peak, furthest, maxMB)
	}
}

// publishCopies writes the changes of the same rows to each partition, several times. It encodes
// and compresses them once, and then repeats the record batches, because encoding is slow under the
// race detector.
func (f *kafkaFixture) publishCopies(t testing.TB, cluster *kfake.Cluster, partitions int32, rows, copies int) {
	t.Helper()
	var err error
	// An idempotent producer numbers its batches, and the broker would drop the copies.
	f.client, err = kgo.NewClient(kgo.SeedBrokers(f.brokers), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.client.Close)

	produced := make(chan []byte, rows)
	cluster.ControlKey(kmsg.Produce.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		select {
		case produced <- slices.Clone(req.(*kmsg.ProduceRequest).Topics[0].Partitions[0].Records):
		default:
		}
		return nil, nil, false
	})
	f.publish(t, 0, 0, rows)
	batches := make([][]byte, len(produced))
	for i := range batches {
		batches[i] = <-produced
	}

	id := f.lookUp(t, f.topic).TopicID
	for round := int32(1); round < partitions*int32(copies); round++ {
		for _, batch := range batches {
			req := kmsg.NewPtrProduceRequest()
			req.Topics = []kmsg.ProduceRequestTopic{{
				Topic:      f.topic,
				TopicID:    id,
				Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: round % partitions, Records: batch}},
			}}
			produced := request[*kmsg.ProduceResponse](t, f, req)
			if err := kerr.ErrorForCode(produced.Topics[0].Partitions[0].ErrorCode); err != nil {
				t.Fatalf("repeating a record batch: %v", err)
			}
		}
	}
}
