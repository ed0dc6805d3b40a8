package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// wideFixture is a sink for three brokers, and topics of 12 partitions.
type wideFixture struct {
	*kafka.Sink

	cluster  *kfake.Cluster
	cfg      kafka.Config
	opts     kafka.Options
	topics   []string
	notified chan error
	sent     int

	mu       sync.Mutex
	requests []*kmsg.ProduceRequest
	respond  func(*kmsg.ProduceRequest) *kmsg.ProduceResponse // nil leaves the request to the broker
}

func newWideFixture(t *testing.T, topics int, opts ...kfake.Opt) *wideFixture {
	f := &wideFixture{notified: make(chan error, 1000)}
	for i := range topics {
		f.topics = append(f.topics, fmt.Sprint("t", i))
	}

	opts = append(opts, kfake.NumBrokers(3), kfake.SeedTopics(12, f.topics...), kfake.MaxVersions(kversion.V4_0_0()))
	f.cluster, f.cfg = startFake(t, opts...)
	f.cfg.Properties = map[string]string{}
	f.opts = kafka.Options{Health: &kafka.Health{}, Notify: func(err error) {
		t.Log("stall:", err)
		f.notified <- err
	}}

	f.cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		f.cluster.KeepControl()
		f.mu.Lock()
		defer f.mu.Unlock()

		request := r.(*kmsg.ProduceRequest)
		f.requests = append(f.requests, request)
		if f.respond != nil {
			if response := f.respond(request); response != nil {
				return response, nil, true
			}
		}
		return nil, nil, false
	})
	return f
}

// start opens the sink, and publishes until a batch takes one request per broker.
func (f *wideFixture) start(t *testing.T) *wideFixture {
	t.Helper()
	f.Sink = open(t, f.cfg, f.opts)
	eventually(t, "a wide batch takes one request per broker", func() bool {
		return len(f.publish(t, f.changes(60*len(f.topics)))) <= 3
	})
	return f
}

func (f *wideFixture) intercept(respond func(*kmsg.ProduceRequest) *kmsg.ProduceResponse) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.respond = respond
}

// changes returns n changes of 101 rows in each topic.
func (f *wideFixture) changes(n int) []kafkasync.Message {
	msgs := sinktest.Messages("", int64(f.sent+1), n)
	for i := range msgs {
		msgs[i].Topic = f.topics[i%len(f.topics)]
		msgs[i].Key = fmt.Append(nil, (f.sent+i)%101)
	}
	f.sent += n
	return msgs
}

// publish returns the produce requests that the messages have taken.
func (f *wideFixture) publish(t *testing.T, msgs []kafkasync.Message) (requests []*kmsg.ProduceRequest) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := f.Publish(ctx, msgs); err != nil {
		t.Fatal(err)
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	requests, f.requests = f.requests, nil
	return requests
}

// assertOrdered checks that Kafka has each message, in order, and that the sink knows the end
// offsets. It returns the records.
func (f *wideFixture) assertOrdered(t *testing.T) (all []record) {
	t.Helper()
	seen := map[int64]bool{}
	for _, acked := range f.AckedEndOffsets() {
		last, ends := map[int32]int64{}, make([]int64, len(acked.Ends))
		for _, r := range readFrom(t, f.cfg.Brokers, acked.Name, 0) {
			if r.Seq <= last[r.Partition] {
				t.Fatalf("%s, partition %d: got seq %d after %d, want a higher one",
					r.Topic, r.Partition, r.Seq, last[r.Partition])
			}
			all = append(all, r)
			seen[r.Seq] = true
			last[r.Partition] = r.Seq
			ends[r.Partition] = r.Offset + 1
		}
		if !slices.Equal(acked.Ends, ends) {
			t.Errorf("%s: got the end offsets %v, want %v", acked.Name, acked.Ends, ends)
		}
	}

	if len(seen) != f.sent {
		t.Errorf("got %d messages, want %d", len(seen), f.sent)
	}
	return all
}

func (f *wideFixture) assertNote(t *testing.T, want string) {
	t.Helper()
	if got := strings.Join(f.opts.Health.Notes(), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("got the notes %q, want %q", got, want)
	}
}

func (f *wideFixture) request(t *testing.T, request kmsg.Request) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(f.cfg.Brokers...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Request(t.Context(), request); err != nil {
		t.Fatal(err)
	}
}

// fromFranz tells the producers apart: librdkafka knows no version above 10.
func fromFranz(r *kmsg.ProduceRequest) bool { return r.Version > 10 }

// refuse answers each partition of a request with an error code.
func refuse(request *kmsg.ProduceRequest, code int16) *kmsg.ProduceResponse {
	response := request.ResponseKind().(*kmsg.ProduceResponse)
	for _, asked := range request.Topics {
		topic := kmsg.ProduceResponseTopic{Topic: asked.Topic}
		for _, p := range asked.Partitions {
			partition := kmsg.NewProduceResponseTopicPartition()
			partition.Partition, partition.ErrorCode, partition.BaseOffset = p.Partition, code, -1
			topic.Partitions = append(topic.Partitions, partition)
		}
		response.Topics = append(response.Topics, topic)
	}
	return response
}

// librdkafkaOnly returns properties that franz-go cannot take.
func librdkafkaOnly() map[string]string { return map[string]string{"socket.max.fails": "1"} }

func TestWide_SendsOneRequestPerBroker(t *testing.T) {
	f := newWideFixture(t, 30).start(t)
	for name, change := range map[string]func(*kafkasync.Message){
		"changes":        func(*kafkasync.Message) {},
		"delay messages": func(m *kafkasync.Message) { m.Delayed = time.Minute },
		"a backfill":     func(m *kafkasync.Message) { m.Op = kafkasync.Refreshed },
	} {
		msgs := f.changes(8192)
		for i := range msgs {
			change(&msgs[i])
		}
		if got := len(f.publish(t, msgs)); got != 3 {
			t.Errorf("%s for 360 partitions: got %d requests, want 3", name, got)
		}
	}

	if slices.ContainsFunc(f.publish(t, f.changes(2)), fromFranz) {
		t.Error("two partitions: got a request of franz-go, want librdkafka's")
	}
	f.assertNote(t, "")
}

func TestWide_KeepsOrderAndPartitionsBetweenProducers(t *testing.T) {
	tier.Set(t, tier.Integration)
	f := newWideFixture(t, 2)
	f.cfg.Properties["batch.size"] = "8192"
	f.opts.InFlight = 1 << 20
	f.start(t)

	for round := range 42 {
		msgs := f.changes([]int{1, 5, 100, 2, 17, 2000}[round%6])
		switch m := &msgs[len(msgs)/2]; round % 7 {
		case 0:
			m.Op, m.Key = kafkasync.Truncated, nil
		case 1:
			m.Value = make([]byte, 20_000)
		case 2:
			f.cluster.ShufflePartitionLeaders()
		}
		f.publish(t, msgs)
	}

	partitions := map[string]int32{}
	for _, r := range f.assertOrdered(t) {
		if known, ok := partitions[string(r.Key)]; ok && r.Key != nil && known != r.Partition {
			t.Fatalf("row %s: got the partitions %d and %d, want one", r.Key, known, r.Partition)
		}
		partitions[string(r.Key)] = r.Partition
	}
}

func TestWide_UsesAddedPartitions(t *testing.T) {
	tier.Set(t, tier.Integration)
	f := newWideFixture(t, 1)
	f.cfg.Properties["topic.metadata.refresh.interval.ms"] = "100"
	f.cfg.Properties["metadata.max.age.ms"] = "300000"

	f.start(t).request(t, &kmsg.CreatePartitionsRequest{
		Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "t0", Count: 20}},
	})

	eventually(t, "franz-go sends to the new partitions", func() bool {
		return fromFranz(f.publish(t, f.changes(101))[0]) && len(f.AckedEndOffsets()[0].Ends) == 20
	})
	f.assertOrdered(t)
}

// A broker that does not know a producer accepts any sequence number, so a record batch must not be
// sent before the previous one is accepted. franz-go has been acknowledged before, as if its state
// had expired since. librdkafka has not, whatever franz-go has sent to the partition.
func TestWide_NoBatchOvertakesRefusedOneAfterProducerStateExpires(t *testing.T) {
	tier.Set(t, tier.Integration)
	for name, wide := range map[string]bool{"franz-go": true, "librdkafka after franz-go": false} {
		t.Run(name, func(t *testing.T) {
			f := newWideFixture(t, 1)
			f.cfg.Properties["batch.size"] = "8192"
			f.start(t).publish(t, f.changes(101))

			refused, retried := map[int32]int32{}, map[int32]bool{} // by partition
			f.intercept(func(r *kmsg.ProduceRequest) (response *kmsg.ProduceResponse) {
				for _, p := range r.Topics[0].Partitions {
					var batch kmsg.RecordBatch
					if err := batch.ReadFrom(p.Records); err != nil {
						t.Error(err)
					}
					switch first, seen := refused[p.Partition]; {
					case !seen:
						refused[p.Partition] = batch.FirstSequence
						response = refuse(r, kerr.NotLeaderForPartition.Code)
						if !fromFranz(r) && batch.FirstSequence == 0 && batch.NumRecords > 1 {
							t.Errorf("got %d records in librdkafka's first batch, want 1", batch.NumRecords)
						}
						<-time.After(10 * time.Millisecond) // lets a second request follow
					case first == batch.FirstSequence:
						retried[p.Partition] = true
					case !retried[p.Partition]:
						t.Errorf("partition %d: got sequence number %d first, want the refused %d",
							p.Partition, batch.FirstSequence, first)
					}
				}
				return response
			})

			msgs := f.changes(3000)
			for i := 0; i < len(msgs) && !wide; i++ {
				msgs[i].Key = msgs[0].Key
			}

			if got := fromFranz(f.publish(t, msgs)[0]); got != wide {
				t.Errorf("got franz-go: %t, want %t", got, wide)
			}
			f.assertOrdered(t)
		})
	}
}

func TestWide_DetectsTruncatedLog(t *testing.T) {
	for name, size := range map[string]int{"franz-go": 101, "librdkafka after franz-go": 1} {
		t.Run(name, func(t *testing.T) {
			f := newWideFixture(t, 1).start(t)
			f.publish(t, f.changes(500))
			before := f.AckedEndOffsets()[0].Ends

			f.intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
				response := refuse(r, 0)
				for i := range response.Topics[0].Partitions {
					p := &response.Topics[0].Partitions[i]
					p.BaseOffset = before[p.Partition] - 1 // the later records grow the log back
				}
				return response
			})

			err := f.Publish(t.Context(), f.changes(size))
			after := f.AckedEndOffsets()[0].Ends
			p := slices.IndexFunc(after, func(end int64) bool { return end < 0 })
			if err == nil || !strings.Contains(err.Error(), "has lost messages") || p < 0 || after[p] != ^before[p] {
				t.Errorf("got %v and the end offsets %v, want a loss and the complement of one of %v",
					err, after, before)
			}
			f.assertNote(t, "")
		})
	}
}

func TestWide_DuplicateWithoutOffsetIsNoTruncation(t *testing.T) {
	f := newWideFixture(t, 1).start(t)
	ends := slices.Repeat([]int64{1 << 40}, 12)
	f.SetKnownEndOffsets([]sink.Topic{{Name: "t0", Ends: ends}})
	f.intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
		return refuse(r, kerr.DuplicateSequenceNumber.Code)
	})

	f.publish(t, f.changes(500))
	if got := f.AckedEndOffsets()[0].Ends; !slices.Equal(got, ends) {
		t.Errorf("got the end offsets %v, want %v", got, ends)
	}
}

func TestWide_FailureOfFranzGoSelectsLibrdkafka(t *testing.T) {
	tier.Set(t, tier.Integration)
	for _, cause := range []*kerr.Error{kerr.UnknownProducerID, kerr.InvalidRecord, kerr.NotLeaderForPartition} {
		t.Run(cause.Message, func(t *testing.T) {
			t.Parallel()
			f := newWideFixture(t, 1)
			f.cfg.Properties["request.timeout.ms"] = "100"
			f.cfg.Properties["socket.timeout.ms"] = "5100"
			f.start(t).intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
				if fromFranz(r) {
					return refuse(r, cause.Code)
				}
				return nil
			})

			msgs := f.changes(101)
			if err := f.Publish(t.Context(), msgs); err == nil || kafkasync.ClassOf(err) != kafkasync.Retry {
				t.Fatalf("got %v, want an error of class retry", err)
			}
			f.assertNote(t, "franz-go has failed")

			f.Sink = open(t, f.cfg, f.opts)
			f.publish(t, msgs)
			f.assertOrdered(t)
		})
	}
}

func TestWide_ReportsDeletedTopic(t *testing.T) {
	f := newWideFixture(t, 2).start(t)
	f.request(t, &kmsg.DeleteTopicsRequest{Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: new("t1")}}})
	err := f.Publish(t.Context(), f.changes(100))
	if err == nil || !strings.Contains(err.Error(), "the topic t1 was deleted") {
		t.Errorf("got %v, want the deleted topic named", err)
	}
}

func TestWide_ReportsDeletedTopicWhileAnotherLacksLeader(t *testing.T) {
	f := newWideFixture(t, 2).start(t)
	f.request(t, &kmsg.DeleteTopicsRequest{Topics: []kmsg.DeleteTopicsRequestTopic{{Topic: new("t1")}}})
	f.cluster.Fault(kfake.Fault{
		Keys:  []kmsg.Key{kmsg.ListOffsets, kmsg.Produce},
		Topic: "t0",
		Err:   kerr.LeaderNotAvailable,
		Count: -1,
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	if err := f.Publish(ctx, f.changes(100)); err == nil || !strings.Contains(err.Error(), "the topic t1 was deleted") {
		t.Errorf("got %v, want the deleted topic named", err)
	}
}

func TestWide_ReportsStallAndEndsWithContext(t *testing.T) {
	f := newWideFixture(t, 1).start(t)
	f.intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse { return refuse(r, kerr.NotEnoughReplicas.Code) })
	f.awaitStall(t, "in-sync replicas")
	f.assertNote(t, "")
}

// awaitStall publishes a wide batch, and cancels that once a stall is reported with the given text.
func (f *wideFixture) awaitStall(t *testing.T, want string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := inBackground(t, func() error { return f.Publish(ctx, f.changes(101)) })
	eventually(t, "a stall is reported with "+want, func() bool {
		return strings.Contains(fmt.Sprint(receive(t, f.notified, "a stall")), want)
	})
	cancel()
	if err := receive(t, done, "Publish"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}

func TestPublish_NamesQuota(t *testing.T) {
	for name, properties := range map[string]map[string]string{"franz-go": nil, "librdkafka": librdkafkaOnly()} {
		t.Run(name, func(t *testing.T) {
			f := newWideFixture(t, 1)
			f.cfg.Properties = properties
			f.Sink = open(t, f.cfg, f.opts)

			var records atomic.Int32
			f.intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
				response := refuse(r, 0)
				for _, p := range r.Topics[0].Partitions {
					var batch kmsg.RecordBatch
					if err := batch.ReadFrom(p.Records); err != nil {
						t.Error(err)
					}
					records.Add(batch.NumRecords)
				}
				if records.Load() >= 5 { // a further request of the batch would wait
					response.ThrottleMillis = 120_000
				}
				return response
			})
			f.publish(t, f.changes(5))

			f.intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
				return refuse(r, kerr.RequestTimedOut.Code)
			})
			f.awaitStall(t, "producer_byte_rate")
			f.assertNote(t, "quota")
		})
	}
}

func TestWide_SamplesClockWithOnePartitionOfEachTopicInTurn(t *testing.T) {
	f := newWideFixture(t, 3)
	var appended, offset atomic.Int64
	f.opts.Appended = func(at time.Time) { appended.Store(at.UnixMilli()) }
	f.start(t).intercept(func(r *kmsg.ProduceRequest) *kmsg.ProduceResponse {
		response := refuse(r, 0)
		if p := &response.Topics[0].Partitions[0]; !fromFranz(r) {
			p.BaseOffset = offset.Add(1 << 20)
			if r.Topics[0].Topic == "t2" {
				p.LogAppendTime = 4711
			}
		}
		return response
	})

	for range f.topics {
		f.ExpireClockSample()
		sampled := map[string]bool{}
		for _, r := range slices.DeleteFunc(f.publish(t, f.changes(303)), fromFranz) {
			sampled[fmt.Sprint(r.Topics[0].Topic, "/", r.Topics[0].Partitions[0].Partition)] = true
		}
		if len(sampled) != 1 {
			t.Errorf("got librdkafka's requests for %v, want one partition", sampled)
		}
	}

	if got := appended.Load(); got != 4711 {
		t.Errorf("got the broker's time %d, want 4711", got)
	}
}
