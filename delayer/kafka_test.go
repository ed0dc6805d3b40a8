package delayer_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/delayer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestMain(m *testing.M) {
	if text := os.Getenv(processVariable); text != "" {
		os.Exit(runProcess(text))
	}
	devtest.Main(m)
}

// kafkaFixture is a topic on a real Kafka, with a sink that writes messages with a delay to it.
type kafkaFixture struct {
	brokers    string
	topic      string // also the name of the delayer
	delay      time.Duration
	partitions int
	admin      *ck.AdminClient
	client     *kgo.Client
	dropped    offsetMap // the ends of the topic when it was deleted
	watch      stopwatch // the time of the delayers in this process

	mu   sync.Mutex // seq and sink
	sink *kafka.Sink
	seq  int64
}

// stopwatch is a clock that can be stopped. While it is stopped no message becomes due, however
// slow the machine is.
type stopwatch struct {
	mu      sync.Mutex
	stopped time.Time // zero while it runs
	behind  time.Duration
}

func (s *stopwatch) now() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cmp.Or(s.stopped, time.Now()).Add(-s.behind)
}

// stop stops the clock. resume lets it continue from the same time.
func (s *stopwatch) stop() (resume func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = time.Now()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.behind += time.Since(s.stopped)
		s.stopped = time.Time{}
	}
}

// newKafkaFixture creates a topic. Only the fixture and delayers write to it.
func newKafkaFixture(t testing.TB, brokers string, partitions int, delay time.Duration) *kafkaFixture {
	t.Helper()
	s := &kafkaFixture{brokers: brokers, topic: devtest.Topic(t), delay: delay, partitions: partitions}

	var err error
	s.admin, err = ck.NewAdminClient(&ck.ConfigMap{
		"bootstrap.servers":        brokers,
		"allow.auto.create.topics": false,
		"log_level":                0,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.admin.Close)

	if s.client, err = kgo.NewClient(kgo.SeedBrokers(brokers)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)

	s.reopen(t)
	t.Cleanup(func() { closed(t, s.sink.Close()) })
	s.locate(t)
	return s
}

func closed(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// reopen opens a new sink, which fetches the topic's metadata again, as is needed after the topic
// was recreated.
func (f *kafkaFixture) reopen(t testing.TB) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sink != nil {
		closed(t, f.sink.Close())
	}

	var err error
	f.sink, err = kafka.Open(t.Context(), kafka.Config{
		Brokers: []string{f.brokers}, Topics: kafka.Topics{Create: true, Partitions: f.partitions},
	}, kafka.Options{})
	if err != nil {
		t.Fatal(err)
	}
}

// locate returns the pair that the cluster would record now.
func (f *kafkaFixture) locate(t testing.TB) kafkasync.Pair {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	pair, err := sinktest.PrepareDelayedTopic(t.Context(), f.sink, f.topic, f.delay)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

// change returns the message of an update of a row.
func (f *kafkaFixture) change(id int) kafkasync.Message {
	f.seq++
	return kafkasync.Message{
		Topic: f.topic, Key: fmt.Append(nil, id), Value: fmt.Appendf(nil, `{"id":%d}`, id),
		Op: kafkasync.Updated, Pipeline: "shop", Table: "public.products", Seq: f.seq,
		Committed: time.Now(), Pos: "0/16B3748", Delay: f.delay,
		Extra: []kafkasync.Header{{Key: "trace", Value: fmt.Appendf(nil, "t-%d", f.seq)}},
	}
}

// publish writes one change for each of n rows, starting at row first, and waits for the
// acknowledgements.
func (f *kafkaFixture) publish(t testing.TB, first, n int) {
	t.Helper()
	if err := f.write(t.Context(), func() (all []kafkasync.Message) {
		for id := first; id < first+n; id++ {
			all = append(all, f.change(id))
		}
		return all
	}); err != nil {
		t.Fatal(err)
	}
}

// write publishes the messages that made returns.
func (f *kafkaFixture) write(ctx context.Context, made func() []kafkasync.Message) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sink.Publish(ctx, made())
}

func (f *kafkaFixture) group() string { return delayer.ConsumerGroupName(f.topic, f.delay) }

// ask sends a request to the brokers, with a time limit.
func ask[T any](t testing.TB, question func(context.Context) (T, error)) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	answer, err := question(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return answer
}

// offsetMap holds offsets by partition.
type offsetMap map[int32]int64

func (m offsetMap) sum() (sum int64) {
	for _, offset := range m {
		sum += offset
	}
	return sum
}

// ends returns the end offsets of the partitions.
func (f *kafkaFixture) ends(t testing.TB) offsetMap {
	t.Helper()
	return ask(t, f.endsNow)
}

func (f *kafkaFixture) endsNow(ctx context.Context) (offsetMap, error) {
	described, err := f.admin.DescribeTopics(ctx, ck.NewTopicCollectionOfTopicNames([]string{f.topic}))
	if err != nil {
		return nil, err
	}

	asked := map[ck.TopicPartition]ck.OffsetSpec{}
	for _, p := range described.TopicDescriptions[0].Partitions {
		asked[ck.TopicPartition{Topic: &f.topic, Partition: int32(p.Partition)}] = ck.LatestOffsetSpec
	}
	answer, err := f.admin.ListOffsets(ctx, asked)
	if err != nil {
		return nil, err
	}

	found := offsetMap{}
	for p, one := range answer.ResultInfos {
		if one.Error.Code() != ck.ErrNoError {
			return nil, one.Error
		}
		found[p.Partition] = int64(one.Offset)
	}
	return found, nil
}

// committed returns the group's committed offsets.
func (f *kafkaFixture) committed(t testing.TB) offsetMap {
	t.Helper()
	return ask(t, func(ctx context.Context) (offsetMap, error) { return f.committedNow(ctx, map[int32]string{}) })
}

func (f *kafkaFixture) committedNow(ctx context.Context, notes map[int32]string) (offsetMap, error) {
	// Not by librdkafka, which crashes if the group's coordinator is not ready.
	request := kmsg.NewPtrOffsetFetchRequest()
	request.Group = f.group()
	response, err := request.RequestWith(ctx, f.client)
	if err != nil {
		return nil, err
	}
	if err := kerr.ErrorForCode(response.ErrorCode); err != nil {
		return nil, err
	}

	found := offsetMap{}
	for _, topic := range response.Topics {
		for _, p := range topic.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, err
			}
			if topic.Topic != f.topic || p.Offset < 0 {
				continue
			}
			found[p.Partition] = p.Offset
			if p.Metadata != nil {
				notes[p.Partition] = *p.Metadata
			}
		}
	}
	return found, nil
}

// assignments returns which partitions each member of the group has, by its client.id.
func (f *kafkaFixture) assignments(t testing.TB) map[string][]int32 {
	t.Helper()
	return ask(t, f.assignmentsNow)
}

func (f *kafkaFixture) assignmentsNow(ctx context.Context) (map[string][]int32, error) {
	answer, err := f.admin.DescribeConsumerGroups(ctx, []string{f.group()})
	if err != nil {
		return nil, err
	}
	found := map[string][]int32{}
	for _, member := range answer.ConsumerGroupDescriptions[0].Members {
		for _, p := range member.Assignment.TopicPartitions {
			found[member.ClientID] = append(found[member.ClientID], p.Partition)
		}
	}
	return found, nil
}

// awaitAssignment waits until all partitions are assigned to exactly these members, at least one to
// each.
func (f *kafkaFixture) awaitAssignment(t testing.TB, names ...string) map[string][]int32 {
	t.Helper()
	var found map[string][]int32
	eventually(t, time.Minute, func() string {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var err error
		if found, err = f.assignmentsNow(ctx); err != nil {
			return "describing the group: " + err.Error() // a new coordinator may not be ready
		}

		sum := 0
		for _, partitions := range found {
			sum += len(partitions)
		}
		for _, name := range names {
			if len(found[name]) == 0 {
				return fmt.Sprintf("%s has no partitions: %v", name, found)
			}
		}
		if sum != f.partitions || len(found) != len(names) {
			return fmt.Sprintf("got the partitions %v, want all %d with %v", found, f.partitions, names)
		}
		return ""
	})
	return found
}

// awaitDrained waits until the group has committed the end offsets of all partitions, so that no
// message is pending.
func (f *kafkaFixture) awaitDrained(t testing.TB) {
	t.Helper()
	eventually(t, 2*time.Minute, func() string {
		ends, committed, notes, err := f.inspect(t)
		if err != nil {
			return err.Error() // a broker that has just restarted, or a new partition
		}
		for p, end := range ends {
			if committed[p] != end {
				return fmt.Sprintf("partition %d: committed %d (%s), want its end %d", p, committed[p], notes[p], end)
			}
		}
		return ""
	})
}

// awaitPending waits until the commit metadata of every non-empty partition shows a pending
// message.
func (f *kafkaFixture) awaitPending(t testing.TB) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		ends, _, notes, err := f.inspect(t)
		if err != nil {
			return err.Error()
		}
		for p, end := range ends {
			var id string
			var seen, at, next int64
			if _, err := fmt.Sscanf(notes[p], "1 %s %d %d %d", &id, &seen, &at, &next); end > 0 &&
				(err != nil || next == 0) {
				return fmt.Sprintf("partition %d, which ends at %d: got the note %q, want one with a time",
					p, end, notes[p])
			}
		}
		return ""
	})
}

// inspect returns the partitions' ends, and the offsets and notes that the group has committed.
func (f *kafkaFixture) inspect(t testing.TB) (ends, committed offsetMap, notes map[int32]string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	notes = map[int32]string{}
	if committed, err = f.committedNow(ctx, notes); err != nil { // asked for first, so that no offset is above the ends
		return nil, nil, nil, err
	}
	ends, err = f.endsNow(ctx)
	return ends, committed, notes, err
}

// read returns all records of the topic, those of each partition in order.
func (f *kafkaFixture) read(t testing.TB) []entry {
	t.Helper()
	from, left := map[int32]kgo.Offset{}, int64(0)
	ends := f.ends(t)
	for p, end := range ends {
		from[p] = kgo.NewOffset().AtStart()
		left += end
	}

	client, err := kgo.NewClient(kgo.SeedBrokers(f.brokers),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{f.topic: from}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	all := make([]entry, 0, left)
	for at := (offsetMap{}); at.sum() < left; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err0(); err != nil {
			t.Fatalf("reading topic %s, which ends at %v, at %v: %v", f.topic, ends, at, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset < ends[r.Partition] {
				all = append(all, parse(t, r))
				at[r.Partition] = r.Offset + 1
			}
		})
	}
	return all
}

// readFrom is read without the records before the offsets.
func (f *kafkaFixture) readFrom(t testing.TB, from offsetMap) []entry {
	t.Helper()
	return slices.DeleteFunc(f.read(t), func(e entry) bool { return e.Offset < from[e.Partition] })
}

// entry is a record of a topic and when the broker wrote it.
type entry struct {
	kafkasync.Message

	at      time.Time
	headers []kgo.RecordHeader
}

func parse(t testing.TB, r *kgo.Record) entry {
	t.Helper()
	const logAppendTime = 1
	if r.Attrs.TimestampType() != logAppendTime {
		t.Fatalf("partition %d, offset %d: got a producer's timestamp, want LogAppendTime", r.Partition, r.Offset)
	}

	e := entry{at: r.Timestamp, headers: r.Headers, Message: kafkasync.Message{
		Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Key: r.Key, Value: r.Value,
	}}
	for _, h := range r.Headers {
		if err := e.SetHeader(h.Key, h.Value); err != nil {
			t.Fatalf("partition %d, offset %d: %v", r.Partition, r.Offset, err)
		}
	}
	return e
}

// settings returns the Config of a delayer for the fixture.
func (f *kafkaFixture) settings(name string, pairs ...kafkasync.Pair) delayer.Config {
	clock := delayer.NewClock(f.watch.now)
	return delayer.Config{
		Name: f.topic, Delay: f.delay, Brokers: []string{f.brokers}, Clock: clock,
		Properties: map[string]string{"client.id": name},
		Pairs:      func() ([]kafkasync.Pair, <-chan struct{}) { return pairs, nil },
		OpenSink: func(ctx context.Context) (sink.Sink, error) {
			return kafka.Open(ctx, kafka.Config{Brokers: []string{f.brokers}}, kafka.Options{
				Appended: clock.ObserveBrokerTime, InFlight: kafka.DefaultInFlight / 2,
			})
		},
	}
}

// running is a delayer of this process.
type running struct {
	*delayer.Delayer

	log *syncBuffer
	end func()
}

// run runs a delayer, and starts it again after errors as a node does, until end is called or the
// test ends.
func (f *kafkaFixture) run(t testing.TB, pairs ...kafkasync.Pair) *running {
	t.Helper()
	r := &running{log: &syncBuffer{}}
	cfg := f.settings("here", pairs...)
	cfg.Logger = slog.New(slog.NewTextHandler(r.log, nil))
	var err error
	if r.Delayer, err = delayer.New(cfg); err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	done := make(chan struct{})
	go func() {
		defer close(done)
		supervise(ctx, r.Delayer, cfg.Logger)
	}()
	r.end = func() {
		cancel()
		<-done
	}

	t.Cleanup(func() {
		r.end()
		if t.Failed() {
			t.Logf("the delayer's log:\n%s", r.log)
		}
	})
	return r
}

// supervise runs the delayer again after errors, as a node does.
func supervise(ctx context.Context, d *delayer.Delayer, log *slog.Logger) {
	for ctx.Err() == nil {
		err := d.Run(ctx)
		if ctx.Err() != nil {
			return
		}

		d.Status().SetError(err)
		log.Warn("the delayer starts again", "err", err)
		timer := time.NewTimer(200 * time.Millisecond)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
		}
	}
}

// counts returns the delayer's Counts of the fixture's topic.
func (r *running) counts(s *kafkaFixture) delayer.Counts {
	all, _ := r.Status().Snapshot()
	for _, c := range all {
		if c.Topic == s.topic {
			return c
		}
	}
	return delayer.Counts{}
}

// eventually polls a check until it returns "". On timeout it fails the test with the last result.
func eventually(t testing.TB, limit time.Duration, problem func() string) {
	t.Helper()
	devtest.Eventually(t, limit, problem)
}

// sleepUntil waits until a given time, such as the end of a delay.
func sleepUntil(t testing.TB, moment time.Time) {
	t.Helper()
	timer := time.NewTimer(time.Until(moment))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.Context().Done():
	}
}

// syncBuffer collects the output of a process or a delayer, and can be read while it runs.
type syncBuffer struct {
	mu  sync.Mutex
	all strings.Builder
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.all.String()
}

func TestKafka_TwoDelaysOnOneTopicAreOnTime(t *testing.T) {
	tier.Set(t, tier.Integration)
	t.Parallel()
	short := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 3, time.Second)
	long := &kafkaFixture{
		brokers: short.brokers, topic: short.topic, delay: 3 * time.Second, partitions: 3,
		admin: short.admin, client: short.client, sink: short.sink, seq: 1000,
	}

	for _, s := range []*kafkaFixture{short, long} {
		s.run(t, s.locate(t))
		s.awaitAssignment(t, "here")
	}

	// A stalled machine makes one round late, whereas a slow delayer is late in every round.
	eventually(t, time.Minute, func() (problem string) {
		from := short.ends(t)
		for range 10 {
			short.publish(t, 0, 30)
			long.publish(t, 0, 30) // the same rows
		}
		long.awaitDrained(t)
		short.awaitDrained(t)

		all := short.readFrom(t, from)
		for _, s := range []*kafkaFixture{short, long} {
			v := judge(all, s.delay)
			reportVerdict(t, v)
			if v.instants != 300 {
				t.Errorf("got %d messages with a delay of %s, want 300", v.instants, s.delay)
			}
			if late := v.percentile(100); late > 3*time.Second {
				problem = fmt.Sprintf("delay %s: got a message that was %s late", s.delay, late)
			}
		}
		return problem
	})
}

// Another program writes to the topic in a transaction, whose marker takes an offset. Once that is
// deleted, it would count as a lost message.
func TestKafka_CommitsPastTransactionMarker(t *testing.T) {
	tier.Set(t, tier.Integration)
	s := newKafkaFixture(t, devtest.Kafka(t).Brokers(), 1, time.Second)
	s.run(t, s.locate(t))

	other, err := kgo.NewClient(kgo.SeedBrokers(s.brokers), kgo.TransactionalID(s.topic))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()

	if err := errors.Join(
		other.BeginTransaction(),
		other.ProduceSync(t.Context(), &kgo.Record{Topic: s.topic, Value: []byte("x")}).FirstErr(),
		other.EndTransaction(t.Context(), kgo.TryCommit),
	); err != nil {
		t.Fatal(err)
	}

	eventually(t, time.Minute, func() string {
		if end := s.ends(t)[0]; end != 2 {
			return fmt.Sprintf("the partition ends at %d, want a record and a marker", end)
		}
		return ""
	})
	s.awaitDrained(t)
}
