package consumer_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// waitTimeout is how long a test waits for a condition.
const waitTimeout = time.Minute

// kafkaFixture is a topic on a real Kafka, with a producer that writes to it.
type kafkaFixture struct {
	brokers string
	topic   string // also the name of the consumer
	client  *kgo.Client
	seq     int64
}

func newKafkaFixture(t testing.TB, partitions int) *kafkaFixture {
	t.Helper()
	return newKafkaFixtureOn(t, devtest.Kafka(t).Brokers(), partitions)
}

func newKafkaFixtureOn(t testing.TB, brokers string, partitions int) *kafkaFixture {
	t.Helper()
	s := &kafkaFixture{brokers: brokers, topic: devtest.Topic(t)}
	s.connect(t)
	s.create(t, s.topic, partitions)
	return s
}

// newKfakeFixture is newKafkaFixture on kfake, which can inject errors.
func newKfakeFixture(t testing.TB, partitions int) (*kafkaFixture, *kfake.Cluster) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	return newKafkaFixtureOn(t, cluster.ListenAddrs()[0], partitions), cluster
}

// connect opens a new producer, which fetches the topic's metadata again.
func (f *kafkaFixture) connect(t testing.TB) {
	t.Helper()
	var err error
	f.client, err = kgo.NewClient(kgo.SeedBrokers(f.brokers), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.client.Close)
}

func (f *kafkaFixture) create(t testing.TB, topic string, partitions int) {
	t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	one := kmsg.NewCreateTopicsRequestTopic()
	one.Topic, one.NumPartitions, one.ReplicationFactor = topic, int32(partitions), 1
	req.Topics = append(req.Topics, one)

	resp := request[*kmsg.CreateTopicsResponse](t, f, req)
	if err := kerr.ErrorForCode(resp.Topics[0].ErrorCode); err != nil {
		t.Fatalf("creating topic %s: %v", topic, err)
	}

	f.awaitPartitions(t, topic, partitions)
}

// awaitPartitions waits until the broker reports new partitions. Kafka acknowledges their creation
// before the metadata has propagated.
func (f *kafkaFixture) awaitPartitions(t testing.TB, topic string, partitions int) {
	t.Helper()
	eventually(t, "the partitions exist", func() bool {
		found := f.lookUp(t, topic)
		return found.ErrorCode == 0 && len(found.Partitions) == partitions &&
			!slices.ContainsFunc(found.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
				return p.ErrorCode != 0
			})
	})
}

func (f *kafkaFixture) lookUp(t testing.TB, topic string) kmsg.MetadataResponseTopic {
	t.Helper()
	meta := kmsg.NewPtrMetadataRequest()
	asked := kmsg.NewMetadataRequestTopic()
	asked.Topic = &topic
	meta.Topics = append(meta.Topics, asked)
	return request[*kmsg.MetadataResponse](t, f, meta).Topics[0]
}

// request sends a request to Kafka and returns the response.
func request[R kmsg.Response](t testing.TB, s *kafkaFixture, req kmsg.Request) R {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()

	for {
		resp, err := s.client.Request(ctx, req)
		if err == nil {
			return resp.(R)
		}
		if !kerr.IsRetriable(err) || ctx.Err() != nil {
			t.Fatalf("%T: %v", req, err)
		}
		<-time.After(20 * time.Millisecond)
	}
}

// change returns the message of a change of a row.
func (f *kafkaFixture) change(id int) kafkasync.Message {
	f.seq++
	return kafkasync.Message{
		Topic: f.topic, Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"id":%d}`, id), Op: kafkasync.Updated,
		Pipeline:  "shop",
		Table:     "public.products",
		Seq:       f.seq,
		Committed: time.Now().Truncate(time.Millisecond).UTC(),
		Pos:       "0/16B3748",
	}
}

// publish writes one change for each of n rows, starting at row first, to a partition.
func (f *kafkaFixture) publish(t testing.TB, partition int32, first, n int) {
	t.Helper()
	var all []kafkasync.Message
	for id := first; id < first+n; id++ {
		all = append(all, f.change(id))
	}
	f.put(t, partition, all...)
}

// put writes messages to a partition.
func (f *kafkaFixture) put(t testing.TB, partition int32, all ...kafkasync.Message) {
	t.Helper()
	var records []*kgo.Record
	for i := range all {
		r := &kgo.Record{Topic: f.topic, Partition: partition, Key: all[i].Key, Value: all[i].Value}
		headers, _ := all[i].AppendHeaders(nil, nil)
		for _, h := range headers {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: h.Key, Value: h.Value})
		}
		records = append(records, r)
	}

	f.produce(t, records...)
}

// produce writes records as they are, without kafkasync's headers.
func (f *kafkaFixture) produce(t testing.TB, records ...*kgo.Record) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := f.client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		t.Fatalf("publishing: %v", err)
	}
}

// config returns the configuration that each test varies. Its session outlasts a stall of a busy
// machine.
func (f *kafkaFixture) config() consumer.Config {
	return consumer.Config{
		Brokers:  []string{f.brokers},
		Topics:   []string{f.topic},
		Name:     f.topic,
		RetryMin: 10 * time.Millisecond,
		RetryMax: 100 * time.Millisecond,
		Kafka:    map[string]string{"session.timeout.ms": "30000", "heartbeat.interval.ms": "200"},
	}
}

// shortSessionConfig is config with the shortest session timeout that the brokers allow.
func (f *kafkaFixture) shortSessionConfig() consumer.Config {
	cfg := f.config()
	cfg.Kafka["session.timeout.ms"] = "6000"
	return cfg
}

// running is a consumer that a test has started.
type running struct {
	*consumer.Consumer
	cancel context.CancelFunc
	done   chan struct{}
	err    error
	log    *syncBuffer
}

// run creates a consumer, calls prepare, and runs the consumer until the test ends.
func run(t testing.TB, cfg consumer.Config, h consumer.Handler, prepare ...func(*consumer.Consumer)) *running {
	t.Helper()
	r := &running{done: make(chan struct{}), log: &syncBuffer{}}
	cfg.Logger = slog.New(slog.NewTextHandler(r.log, nil))
	var err error
	if r.Consumer, err = consumer.New(cfg); err != nil {
		t.Fatal(err)
	}

	for _, do := range prepare {
		do(r.Consumer)
	}

	var ctx context.Context
	ctx, r.cancel = context.WithCancel(context.WithoutCancel(t.Context()))
	go func() {
		defer close(r.done)
		r.err = r.Run(ctx, h)
	}()

	t.Cleanup(func() {
		_ = r.end(t)
		if t.Failed() {
			t.Logf("the consumer's log:\n%s", r.log)
		}
	})
	return r
}

// end stops the consumer and returns the result of Run.
func (r *running) end(t testing.TB) error {
	t.Helper()
	r.cancel()
	return r.wait(t)
}

func (r *running) wait(t testing.TB) error {
	t.Helper()
	select {
	case <-r.done:
		return r.err
	case <-time.After(waitTimeout):
		t.Errorf("Run has not returned after %s", waitTimeout)
		return nil
	}
}

// committed returns the group's committed offset of each partition, or -1.
func (f *kafkaFixture) committed(t testing.TB, partitions int) []int64 {
	t.Helper()
	return f.committedOf(t, f.topic, partitions)
}

func (f *kafkaFixture) committedOf(t testing.TB, topic string, partitions int) []int64 {
	t.Helper()
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = f.topic
	one := kmsg.NewOffsetFetchRequestTopic()
	one.Topic = topic

	group := kmsg.NewOffsetFetchRequestGroup()
	group.Group = f.topic
	asked := kmsg.NewOffsetFetchRequestGroupTopic()
	asked.Topic = topic

	for p := range int32(partitions) {
		one.Partitions = append(one.Partitions, p)
		asked.Partitions = append(asked.Partitions, p)
	}
	req.Topics = append(req.Topics, one)
	group.Topics = append(group.Topics, asked)
	req.Groups = append(req.Groups, group)

	resp := request[*kmsg.OffsetFetchResponse](t, f, req)

	found := slices.Repeat([]int64{-1}, partitions)
	for _, g := range resp.Groups {
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				found[p.Partition] = p.Offset
			}
		}
	}
	return found
}

// eventually waits for a condition.
func eventually(t testing.TB, what string, is func() bool) {
	t.Helper()
	devtest.Until(t, waitTimeout, what, is)
}

// syncBuffer is a buffer that several goroutines may write to.
type syncBuffer struct {
	mu sync.Mutex
	b  []byte
}

func (s *syncBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.b = append(s.b, b...)
	return len(b), nil
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.b)
}

// recorder is a handler that records its messages.
type recorder struct {
	mu       sync.Mutex
	messages []kafkasync.Message
	batches  int
}

func (r *recorder) Handle(_ context.Context, batch []kafkasync.Message) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.messages = append(r.messages, batch...)
	r.batches++
	return nil
}

func (r *recorder) all() []kafkasync.Message {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.messages)
}

// offsets returns the offsets of the messages delivered from a partition, in order.
func (r *recorder) offsets(partition int32) []int64 {
	var found []int64
	for _, m := range r.all() {
		if m.Partition == partition {
			found = append(found, m.Offset)
		}
	}
	return found
}

// upTo returns the offsets from 0 to n, without n.
func upTo(n int64) (all []int64) {
	for i := range n {
		all = append(all, i)
	}
	return all
}
