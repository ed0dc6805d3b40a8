package delayer

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// conformDelay is the delay of the suite's groups.
const conformDelay = 5 * time.Minute

// harness gives the suite access to one kind of Kafka.
type harness struct {
	// topic creates a new topic with two partitions.
	topic func(t *testing.T) string
	// write appends n messages with the delay to a partition, one a millisecond.
	write func(t *testing.T, topic string, partition int32, n int)
	// purge deletes a partition's records before an offset.
	purge func(t *testing.T, topic string, partition int32, before int64)
	// join opens a membership in a group. It is closed at the end of the test.
	join func(t *testing.T, name string) group.Client
}

func TestGroupClient_InMemoryFakePassesConformanceSuite(t *testing.T) {
	conform(t, func(t *testing.T, run func(*testing.T, harness)) {
		synctest.Test(t, func(t *testing.T) {
			m := newMemory()
			run(t, harness{
				topic: func(*testing.T) string {
					m.CreateTopic("products", 2, false)
					return "products"
				},
				write: func(t *testing.T, topic string, partition int32, n int) {
					for i := range n {
						msg := conformMessage(topic, i)
						headers, _ := msg.AppendHeaders(nil, nil)
						m.Append(topic, int(partition), grouptest.Record{
							Key:     msg.Key,
							Value:   msg.Value,
							Headers: headers,
						})
						<-time.After(time.Millisecond)
					}
				},
				purge: func(_ *testing.T, topic string, partition int32, before int64) {
					m.DeleteRecordsBefore(topic, partition, before)
				},
				join: func(t *testing.T, name string) group.Client {
					x := m.Group(name).Join(4, (&process{}).pass)
					t.Cleanup(x.Close)
					return x
				},
			})

			for _, wrong := range m.APIViolations() {
				t.Error(wrong)
			}
		})
	})
}

func TestGroupClient_PassesConformanceSuiteOnKafka(t *testing.T) {
	tier.Set(t, tier.Smoke)
	conform(t, func(t *testing.T, run func(*testing.T, harness)) {
		run(t, kafkaHarness(t, devtest.Kafka(t).Brokers(), func() string { return devtest.Topic(t) }))
	})
}

// kfake is an in-process broker that works with librdkafka and starts instantly.
func TestGroupClient_PassesConformanceSuiteOnKfake(t *testing.T) {
	tier.Set(t, tier.Soak)
	t.Parallel()
	conform(t, func(t *testing.T, run func(*testing.T, harness)) {
		t.Parallel() // the tests wait for most of their time
		cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cluster.Close)
		run(t, kafkaHarness(t, strings.Join(cluster.ListenAddrs(), ","), func() string { return "products" }))
	})
}

func conformMessage(topic string, i int) kafkasync.Message {
	return kafkasync.Message{
		Topic: topic, Key: fmt.Appendf(nil, "%d", i), Value: fmt.Appendf(nil, `{"id":%d}`, i), Op: kafkasync.Updated,
		Pipeline:  "shop",
		Table:     "public.products",
		Seq:       int64(i + 1),
		Committed: time.UnixMilli(1),
		Delay:     conformDelay,
	}
}

func kafkaHarness(t *testing.T, brokers string, name func() string) harness {
	admin, err := ck.NewAdminClient(&ck.ConfigMap{
		"bootstrap.servers":   brokers,
		"log_level":           0,
		"enable.metrics.push": false,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(admin.Close)

	return harness{
		topic: func(t *testing.T) string {
			topic := name()
			made, err := admin.CreateTopics(t.Context(), []ck.TopicSpecification{{
				Topic:             topic,
				NumPartitions:     2,
				ReplicationFactor: 1,
				Config:            map[string]string{"message.timestamp.type": "LogAppendTime"},
			}})
			if err != nil || made[0].Error.Code() != ck.ErrNoError {
				t.Fatal(made, err)
			}

			// The controller responds before the broker has the topic's metadata, and the broker
			// lists the partitions before it leads them.
			devtest.Eventually(t, time.Minute, func() string {
				offsets := rdkafka.Offsets{Admin: admin}
				found, err := offsets.ListPartitions(t.Context(), []string{topic})
				if err == nil {
					err = offsets.FetchStartAndEndOffsets(t.Context(), found)
				}
				if err != nil || len(found) != 2 {
					return fmt.Sprintf("got %v, error %v, want the offsets of two partitions", found, err)
				}
				return ""
			})
			return topic
		},
		write: func(t *testing.T, topic string, partition int32, n int) { produce(t, brokers, topic, partition, n) },
		purge: func(t *testing.T, topic string, partition int32, before int64) {
			at := ck.TopicPartition{Topic: &topic, Partition: partition, Offset: ck.Offset(before)}
			done, err := admin.DeleteRecords(t.Context(), []ck.TopicPartition{at})
			if err != nil || done.DeleteRecordsResults[0].TopicPartition.Error != nil {
				t.Fatal(done, err)
			}
		},
		join: func(t *testing.T, name string) group.Client {
			cfg := Config{
				Name:    name,
				Delay:   conformDelay,
				Brokers: strings.Split(brokers, ","),
				Logger:  slog.New(slog.DiscardHandler),
				// So that a silent member leaves, at the end of its session.
				Properties: map[string]string{"max.poll.interval.ms": "6000"},
			}
			joined, err := cfg.joinConsumerGroup(4)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(joined.Close)
			return joined
		},
	}
}

func produce(t *testing.T, brokers, topic string, partition int32, n int) {
	t.Helper()
	p, err := ck.NewProducer(&ck.ConfigMap{"bootstrap.servers": brokers, "linger.ms": 0, "enable.metrics.push": false})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	answers := make(chan ck.Event, 1)
	for i := range n {
		msg := conformMessage(topic, i)
		own, _ := msg.AppendHeaders(nil, nil)
		var headers []ck.Header
		for _, h := range own {
			headers = append(headers, ck.Header{Key: h.Key, Value: h.Value})
		}

		err := p.Produce(&ck.Message{
			TopicPartition: ck.TopicPartition{Topic: &topic, Partition: partition},
			Key:            msg.Key,
			Value:          msg.Value,
			Headers:        headers,
		}, answers)
		if err != nil {
			t.Fatal(err)
		}
		if m := (<-answers).(*ck.Message); m.TopicPartition.Error != nil {
			t.Fatal(m.TopicPartition.Error)
		}
		<-time.After(time.Millisecond)
	}
}

// conform checks that a Member and its Feeds satisfy their interfaces' contracts.
func conform(t *testing.T, with func(*testing.T, func(*testing.T, harness))) {
	tests := []struct {
		name string
		run  func(*testing.T, harness)
	}{
		{"committed offsets and metadata are read back", testCommittedOffsets},
		{"an asynchronous commit is reported", testAsyncCommit},
		{"the commit of an expired member is rejected", testCommitOfExpiredMember},
		{"a reader starts at its assigned offset", testStartOffset},
		{"a partition moves to a member that joins, at its committed offset", testPartitionMoves},
		{"reads are bounded and in order", testBoundedReads},
		{"an unassigned partition can be assigned again", testReassignment},
		{"an offset beyond the end is out of range", testOffsetBeyondEnd},
		{"an offset whose record is deleted is out of range", testDeletedOffset},
		{"an interrupt ends the current poll, or else the next one", testInterrupt},
		{"FetchOffsets lists the existing partitions", testFetchOffsets},
		{"a time leads to the first record that is not older", testOffsetAtTime},
		{"fetches report the end offset", testFetchedEndOffset},
		{"the partitions of other members are claimed", testPartitionsOfOthers},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) { with(t, tt.run) })
	}
}

// testMember is a group member that the suite drives.
type testMember struct {
	group.Client

	t     *testing.T
	topic string
	feeds map[int32]group.PartitionReader
	lost  int // partitions
}

func joinGroup(t *testing.T, h harness, topic string) *testMember {
	t.Helper()
	x := &testMember{Client: h.join(t, topic), t: t, topic: topic, feeds: map[int32]group.PartitionReader{}}
	t.Cleanup(func() { // before the group is closed
		for _, f := range x.feeds {
			f.Close()
		}
	})

	if err := x.Subscribe([]string{topic}); err != nil {
		t.Fatal(err)
	}
	return x
}

// until polls and handles events until the condition holds.
func (m *testMember) until(what string, ok func() bool, others ...*testMember) {
	m.t.Helper()
	for deadline := time.Now().Add(40 * time.Second); !ok(); {
		if time.Now().After(deadline) {
			m.t.Fatalf("timed out waiting for %s", what)
		}
		for _, one := range append(others, m) {
			one.pollOnce(20 * time.Millisecond)
		}
	}
}

// pollOnce polls once. It reads assigned partitions from their committed offsets, or from their
// beginning.
func (m *testMember) pollOnce(limit time.Duration) any {
	m.t.Helper()
	event, err := m.Poll(limit)
	if err != nil {
		m.t.Fatal(err)
	}

	switch e := event.(type) {
	case rdkafka.Assigned:
		for i := range e.Places {
			if found := m.fetchPartitionOffsets(e.Places[i].Partition); found.Committed >= 0 {
				e.Places[i].Offset = found.Committed
			} else {
				e.Places[i].Offset = found.Begin
			}
		}
		m.assign(e.Places)
	case rdkafka.Revoked:
		if e.Lost {
			m.lost += len(e.Places)
		}
		m.unassign(e.Places)
	}
	return event
}

func (m *testMember) assign(places []rdkafka.Position) {
	m.t.Helper()
	feeds, err := m.Assign(places)
	if err != nil || len(feeds) != len(places) {
		m.t.Fatalf("got %d feeds, error %v, want %d", len(feeds), err, len(places))
	}
	for i, p := range places {
		m.feeds[p.Partition] = feeds[i]
	}
}

func (m *testMember) unassign(places []rdkafka.Position) {
	m.t.Helper()
	for _, p := range places {
		if f := m.feeds[p.Partition]; f != nil {
			f.Close()
			delete(m.feeds, p.Partition)
		}
	}
	if err := m.Unassign(places); err != nil {
		m.t.Fatal(err)
	}
}

func (m *testMember) fetchPartitionOffsets(partition int32) group.Partition {
	m.t.Helper()
	found, err := m.FetchOffsets(m.t.Context(), []string{m.topic})
	if err != nil {
		m.t.Fatal(err)
	}

	for _, p := range found {
		if p.Number == partition {
			return p
		}
	}
	m.t.Fatalf("got %v, want partition %d among them", found, partition)
	panic("unreachable")
}

// all waits until the member has both partitions.
func (m *testMember) all() {
	m.t.Helper()
	m.until("both partitions", func() bool { return len(m.feeds) == 2 })
}

// read takes from a partition until it has n messages, and returns their offsets.
func (m *testMember) read(partition int32, n, maxRecords, size int) (offsets []int64) {
	m.t.Helper()
	m.until("records", func() bool {
		taken := 0
		err := m.feeds[partition].TakeFetchedRecords(&rdkafka.Records{}, maxRecords, size, func(r *group.Record) {
			want := fmt.Sprintf(`{"id":%d}`, r.Offset)
			if string(r.Value) != want || !r.Appended && m.topic != "products" {
				m.t.Fatalf("got the value %s, want %s with LogAppendTime", r.Value, want)
			}
			offsets = append(offsets, r.Offset)
			taken++
		})
		if err != nil || taken > maxRecords {
			m.t.Fatalf("got %d records taken, error %v, want no more than %d", taken, err, maxRecords)
		}
		return len(offsets) >= n
	})
	return offsets
}

func testCommittedOffsets(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 1, 3)
	x := joinGroup(t, h, topic)
	x.all()

	if p := x.fetchPartitionOffsets(1); p.Committed != -1 || p.Note != "" {
		t.Errorf("got %d and %q, want nothing committed", p.Committed, p.Note)
	}

	for offset := int64(1); offset <= 2; offset++ {
		text := commitMeta{id: "x", end: 3, resumeTimestamp: 4, next: offset}.String()
		positions := []rdkafka.Position{{Topic: topic, Partition: 1, Offset: offset, Metadata: text}}
		if err := x.Commit(positions, true); err != nil {
			t.Fatal(err)
		}
		if p := x.fetchPartitionOffsets(1); p.Committed != offset || p.Note != text {
			t.Errorf("got %d and %q, want %d and %q", p.Committed, p.Note, offset, text)
		}
	}

	if p := x.fetchPartitionOffsets(0); p.Committed != -1 {
		t.Errorf("got %d committed of the other partition, want nothing", p.Committed)
	}
}

func testAsyncCommit(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 3)
	x := joinGroup(t, h, topic)
	x.all()

	if err := x.Commit([]rdkafka.Position{{Topic: topic, Offset: 2}}, false); err != nil {
		t.Fatal(err)
	}

	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		if e, ok := x.pollOnce(time.Second).(rdkafka.Committed); ok {
			if p := x.fetchPartitionOffsets(0); e.Err != nil || p.Committed != 2 {
				t.Errorf("got %v and %d committed, want 2", e.Err, p.Committed)
			}
			return
		}
	}
	t.Error("got no Committed event in 30 s, want one")
}

func testCommitOfExpiredMember(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 3)
	silent := joinGroup(t, h, topic)
	silent.all()

	other := joinGroup(t, h, topic)
	other.all()

	if err := other.Commit([]rdkafka.Position{{Topic: topic, Offset: 2}}, true); err != nil {
		t.Fatal(err)
	}
	if err := silent.Commit([]rdkafka.Position{{Topic: topic, Offset: 1}}, true); err == nil {
		t.Error("got nil for the commit of an expired member, want an error")
	}

	if p := other.fetchPartitionOffsets(0); p.Committed != 2 {
		t.Errorf("got %d committed, want 2", p.Committed)
	}

	// Before the member gets the event for a lost partition, it may get one for the other
	// partition, which is lost too.
	silent.until("the loss", func() bool { return silent.lost > 0 }, other)
	silent.until("a share", func() bool { return len(silent.feeds) == 1 && len(other.feeds) == 1 }, other)
}

func testStartOffset(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 5)
	h.write(t, topic, 1, 5)
	x := joinGroup(t, h, topic)

	for len(x.feeds) == 0 {
		event, err := x.Poll(time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if e, ok := event.(rdkafka.Assigned); ok {
			for i := range e.Places {
				e.Places[i].Offset = 3 + int64(e.Places[i].Partition)
			}
			x.assign(e.Places)
		}
	}

	if got := fmt.Sprint(x.read(0, 2, 100, 1<<20), x.read(1, 1, 100, 1<<20)); got != "[3 4] [4]" {
		t.Errorf("got offsets %s, want [3 4] [4]", got)
	}
}

func testPartitionMoves(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 6)
	h.write(t, topic, 1, 6)
	one := joinGroup(t, h, topic)
	one.all()
	one.read(0, 6, 100, 1<<20)

	if err := one.Commit([]rdkafka.Position{
		{Topic: topic, Partition: 0, Offset: 4}, {Topic: topic, Partition: 1, Offset: 4},
	}, true); err != nil {
		t.Fatal(err)
	}

	two := joinGroup(t, h, topic)
	two.until("one partition each", func() bool { return len(one.feeds) == 1 && len(two.feeds) == 1 }, one)
	for p := range two.feeds {
		if got := fmt.Sprint(two.read(p, 2, 100, 1<<20)); got != "[4 5]" {
			t.Errorf("got offsets %s, want [4 5]", got)
		}
	}

	for p := range one.feeds {
		h.write(t, topic, p, 1) // with the value of the first message
		if got := one.fetchPartitionOffsets(p).End; got != 7 {
			t.Errorf("got the end %d, want 7", got)
		}
		if err := one.Commit([]rdkafka.Position{{Topic: topic, Partition: p, Offset: 5}}, true); err != nil {
			t.Errorf("commit of the kept partition: got %v, want nil", err)
		}
	}
}

func testBoundedReads(t *testing.T, h harness) {
	topic := h.topic(t)
	const n = 100
	h.write(t, topic, 0, n)
	x := joinGroup(t, h, topic)
	x.all()

	first := x.read(0, n/2, 7, 1<<20)
	rest := x.read(0, n/2-7, 1000, 1) // the first record always fits
	for i, offset := range append(first, rest...) {
		if offset != int64(i) {
			t.Fatalf("got offset %d at index %d, want them in order", offset, i)
		}
	}
}

func testReassignment(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 5)
	x := joinGroup(t, h, topic)
	x.all()
	x.read(0, 5, 100, 1<<20)

	places := []rdkafka.Position{{Topic: topic, Partition: 0, Offset: 2, Metadata: "note"}}
	x.unassign(places)
	x.assign(places)
	if got := fmt.Sprint(x.read(0, 3, 100, 1<<20)); got != "[2 3 4]" {
		t.Errorf("got offsets %s, want [2 3 4]", got)
	}

	if err := x.Commit(places, true); err != nil {
		t.Error(err)
	}
}

// assertOutOfRange reads partition 0 from an offset that does not exist.
func assertOutOfRange(t *testing.T, x *testMember, offset int64) {
	t.Helper()
	places := []rdkafka.Position{{Topic: x.topic, Offset: offset}}
	x.unassign(places)
	x.assign(places)

	x.until("an error", func() bool {
		n := 0
		err := x.feeds[0].TakeFetchedRecords(&rdkafka.Records{}, 100, 1<<20, func(*group.Record) { n++ })
		if n > 0 || err != nil && !rdkafka.IsOutOfRange(err) && !rdkafka.IsTransient(err) {
			t.Fatalf("got %d records, error %v, want an out-of-range error", n, err)
		}
		return rdkafka.IsOutOfRange(err)
	})
}

func testOffsetBeyondEnd(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 5)
	x := joinGroup(t, h, topic)
	x.all()
	assertOutOfRange(t, x, 1000)
}

func testDeletedOffset(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 0, 5)
	x := joinGroup(t, h, topic)
	x.all()

	h.purge(t, topic, 0, 3)
	assertOutOfRange(t, x, 1)
	if p := x.fetchPartitionOffsets(0); p.Begin != 3 || p.End != 5 {
		t.Errorf("got %d to %d, want 3 to 5", p.Begin, p.End)
	}
}

func testInterrupt(t *testing.T, h harness) {
	x := joinGroup(t, h, h.topic(t))
	x.all()

	quiet := func() { // handles the events that still come, for a second
		for began := time.Now(); time.Since(began) < time.Second; {
			x.pollOnce(time.Second)
		}
	}

	wake := func() time.Duration {
		quiet()
		x.InterruptPoll()
		began := time.Now()
		x.pollOnce(20 * time.Second)
		timer := time.AfterFunc(100*time.Millisecond, x.InterruptPoll)
		defer timer.Stop()
		x.pollOnce(20 * time.Second)
		return time.Since(began)
	}

	// The timeout must be short, because other events also end a poll. A stall of the machine
	// therefore needs a retry.
	const limit = 5 * time.Second
	took := wake()
	if took > limit {
		took = wake()
	}

	if took > limit {
		t.Errorf("got %s for two interrupted polls, want at most %s", took, limit)
	}
}

func testFetchOffsets(t *testing.T, h harness) {
	topic := h.topic(t)
	h.write(t, topic, 1, 3)
	x := joinGroup(t, h, topic)
	x.all() // kfake does not know the group before that

	found, err := x.FetchOffsets(t.Context(), []string{topic, "nobody-has-this"})
	if err != nil || len(found) != 2 {
		t.Fatalf("got %v, error %v, want two partitions", found, err)
	}
	for _, p := range found {
		want := group.Partition{Topic: topic, ID: p.ID, Number: p.Number, End: 3 * int64(p.Number), Committed: -1}
		if p != want || p.ID == "" {
			t.Errorf("got %+v, want %+v with an id", p, want)
		}
	}

	if found, err := x.FetchOffsets(t.Context(), nil); len(found) != 0 || err != nil {
		t.Errorf("got %v, error %v for no topics, want nothing", found, err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := x.FetchOffsets(ctx, []string{topic}); err == nil {
		t.Error("got nil from FetchOffsets with a canceled context, want an error")
	}
}

func testOffsetAtTime(t *testing.T, h harness) {
	topic := h.topic(t)
	before := time.Now().Add(-time.Hour)
	h.write(t, topic, 1, 3)
	x := h.join(t, topic)

	for _, tt := range []struct {
		what      string
		partition int32
		at        time.Time
		want      int64
	}{
		{"before all", 1, before, 0},
		{"behind all", 1, time.Now().Add(time.Hour), 3},
		{"of an empty partition", 0, before, 0},
	} {
		if got, err := x.OffsetAtTime(t.Context(), topic, tt.partition, tt.at); got != tt.want || err != nil {
			t.Errorf("a time %s: got %d, error %v, want %d", tt.what, got, err, tt.want)
		}
	}

	h.write(t, topic, 0, 2)
	first, second := rdkafka.KeyOf(topic, 0), rdkafka.KeyOf(topic, 1)
	times := map[rdkafka.PartitionKey]time.Time{
		first:  before,
		second: time.Now().Add(time.Hour),

		rdkafka.KeyOf("without a time", 0): {},
	}
	want := map[rdkafka.PartitionKey]int64{first: 0, second: 3}
	if got, err := x.OffsetsAtTimes(t.Context(), times); !maps.Equal(got, want) || err != nil {
		t.Errorf("a time for each partition: got %v, error %v, want %v", got, err, want)
	}
}

func testFetchedEndOffset(t *testing.T, h harness) {
	topic := h.topic(t)
	x := joinGroup(t, h, topic)
	x.all()

	for end := int64(3); end <= 6; end += 3 {
		h.write(t, topic, 1, 3)
		x.until("the new end", func() bool {
			return x.FetchedEndOffset(topic, 1) == end && x.FetchedEndOffset(topic, 0) == 0
		})
	}

	if got := x.FetchedEndOffset("nobody-has-this", 0); got != -1 {
		t.Errorf("got %d for a missing topic, want -1", got)
	}
}

func testPartitionsOfOthers(t *testing.T, h harness) {
	topic := h.topic(t)
	both := []rdkafka.Position{{Topic: topic}, {Topic: topic, Partition: 1}}
	x := joinGroup(t, h, topic)
	x.all()

	free := func(of *testMember) int {
		left, err := of.ExcludePartitionsOfOthers(t.Context(), both)
		if err != nil {
			t.Fatal(err)
		}
		return len(left)
	}

	x.until("no other member", func() bool { return free(x) == 2 })

	y := joinGroup(t, h, topic)
	x.until("another member", func() bool {
		return len(x.feeds) == 1 && len(y.feeds) == 1 && free(x) == 1 && free(y) == 1
	}, y)
}
