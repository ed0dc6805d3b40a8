package kafka_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// laneFixture is a sink whose lanes are connected, for a topic of 12 partitions.
type laneFixture struct {
	*kafka.Sink

	cluster  *kfake.Cluster
	cfg      kafka.Config
	notified chan error
	sent     int
	refused  atomic.Pointer[int32] // a partition that the broker does not lead

	mu        sync.Mutex
	producers map[int64]bool // the producer IDs that the broker has seen in the last publish
}

func newLaneFixture(t *testing.T) *laneFixture {
	f := &laneFixture{notified: make(chan error, 100), producers: map[int64]bool{}}
	f.cluster, f.cfg = fake(t, kfake.SeedTopics(12, "products"), kfake.MaxVersions(kversion.V4_0_0()))
	f.cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		f.cluster.KeepControl()
		req := r.(*kmsg.ProduceRequest)
		partition := req.Topics[0].Partitions[0] // librdkafka sends one per request
		if refused := f.refused.Load(); refused != nil && *refused == partition.Partition {
			return notLeader(req), nil, true
		}
		var batch kmsg.RecordBatch
		if err := batch.ReadFrom(partition.Records); err != nil {
			t.Error(err)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.producers[batch.ProducerID] = true
		return nil, nil, false
	})
	f.Sink = open(t, f.cfg, kafka.Options{Notify: func(err error) { f.notified <- err }})
	eventually(t, "a small batch uses six producers", func() bool { return f.publish(t, f.changes(100)) == 6 })
	return f
}

// changes returns n changes of 50 rows.
func (f *laneFixture) changes(n int) []kafkasync.Message {
	msgs, rows := sinktest.Messages("products", int64(f.sent+1), n), sinktest.Messages("products", 1, 50)
	for i := range msgs {
		msgs[i].Key = rows[(f.sent+i*7)%len(rows)].Key
	}
	f.sent += n
	return msgs
}

// publish returns the number of producers that have sent the messages.
func (f *laneFixture) publish(t *testing.T, msgs []kafkasync.Message) int {
	t.Helper()
	if err := f.Publish(t.Context(), msgs); err != nil {
		t.Fatal(err)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	defer clear(f.producers)
	return len(f.producers)
}

func TestParallelProducers_PreserveOrderAndReportCorrectEndOffsets(t *testing.T) {
	f := newLaneFixture(t)
	for round := range 60 {
		f.publish(t, f.changes([]int{1, 5, 100, 17, 300, 256}[round%6]))
	}
	lastSeq, partitions := map[int32]int64{}, map[string]int32{}
	records := readFrom(t, f.cfg.Brokers, "products", f.sent)
	for _, r := range records {
		if known, ok := partitions[string(r.Key)]; r.Seq <= lastSeq[r.Partition] || ok && known != r.Partition {
			t.Fatalf("row %s: got seq %d after %d in partition %d, want ascending numbers in partition %d", r.Key, r.Seq, lastSeq[r.Partition], r.Partition, known)
		}
		lastSeq[r.Partition], partitions[string(r.Key)] = r.Seq, r.Partition
	}
	found, err := f.FetchTopics(t.Context(), []string{"products"})
	if got := f.AckedEndOffsets(); err != nil || len(records) != f.sent || !slices.Equal(got[0].Ends, found[0].Ends) {
		t.Errorf("got %d records, the end offsets %v and %v, want %d records and %v", len(records), got, err, f.sent, found)
	}
}

func TestParallelProducers_AreNotUsedForLargeBatchOrBackfill(t *testing.T) {
	f := newLaneFixture(t)
	if got := f.publish(t, f.changes(1000)); got != 1 {
		t.Errorf("a large batch: got %d producers, want 1", got)
	}
	backfill := f.changes(100)
	backfill[50].Op = kafkasync.Refreshed
	if got := f.publish(t, backfill); got != 1 {
		t.Errorf("a backfill: got %d producers, want 1", got)
	}
}

func TestParallelProducers_DetectTruncatedLog(t *testing.T) {
	f := newLaneFixture(t)
	// The second partition of a batch goes to a lane. Only the main producer knows its high offset.
	msgs, ends := f.changes(100), make([]int64, 12)
	second := f.secondPartition(msgs)
	ends[second] = 1 << 40
	f.SetKnownEndOffsets([]sink.Topic{{Name: "products", Ends: ends}})
	err := f.Publish(t.Context(), msgs)
	if got := f.AckedEndOffsets()[0].Ends[second]; err == nil || got != ^ends[second] {
		t.Errorf("got %v and the end offset %d, want an error and %d", err, got, ^ends[second])
	}
}

func (f *laneFixture) secondPartition(msgs []kafkasync.Message) int32 {
	first := f.Partition(&msgs[0])
	return f.Partition(&msgs[slices.IndexFunc(msgs, func(m kafkasync.Message) bool { return f.Partition(&m) != first })])
}

func TestParallelProducers_ReportStalledPartition(t *testing.T) {
	f := newLaneFixture(t)
	msgs, done := f.changes(100), make(chan error, 1)
	for len(f.notified) > 0 { // a slow start
		<-f.notified
	}
	f.refused.Store(new(f.secondPartition(msgs)))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { done <- f.Publish(ctx, msgs) }()
	if reason := next(t, f.notified, "a notification of the stall"); reason == nil || len(done) > 0 {
		t.Errorf("got the notification %v, and Publish ended: %t, want it to wait", reason, len(done) > 0)
	}
	f.refused.Store(nil)
	if err := next(t, done, "Publish"); err != nil {
		t.Error(err)
	}
}

func TestParallelProducers_ConnectOneASecondOnMSK(t *testing.T) {
	t.Parallel()
	f := newLaneFixture(t)
	f.cfg.AWSRegion = "eu-west-1"
	f.Sink = open(t, f.cfg, kafka.Options{})
	began := time.Now()
	eventually(t, "a small batch uses six producers", func() bool { return f.publish(t, f.changes(100)) == 6 })
	if got := time.Since(began); got < 5*time.Second {
		t.Errorf("got five more producers after %s, want a second before each", got)
	}
}
