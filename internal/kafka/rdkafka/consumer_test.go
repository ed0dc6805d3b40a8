package rdkafka_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// startFilledBroker returns the address of a broker whose topic products has n records in each of
// two partitions.
func startFilledBroker(t *testing.T, n int) string {
	t.Helper()
	cluster := startBroker(t, 2)
	brokers := strings.Join(cluster.ListenAddrs(), ",")
	// A fetch brings at least one whole batch. Without a limit, their size depends on timing, up to
	// 10,000 records.
	p := open(t, map[string]string{"bootstrap.servers": brokers, "batch.num.messages": "500"})
	products := productsTopic(t, p)

	var batch rdkafka.Batch
	for i := range n {
		for partition := range int32(2) {
			batch.Add(products, partition, 1, fmt.Appendf(nil, "k%d", i), fmt.Appendf(nil, "v%d", i),
				[]kafkasync.Header{{Key: "op", Value: []byte("c")}, {Key: "none"}})
		}
	}

	for _, arrived, _ := produceAll(t, p, &batch); arrived < int64(2*n); {
		arrived += awaitAck(t, p).Records
	}
	return brokers
}

func join(t *testing.T, brokers string, more map[string]string) *rdkafka.Consumer {
	t.Helper()
	properties := map[string]string{
		"bootstrap.servers": brokers, "group.id": "g", "enable.auto.commit": "false", "auto.offset.reset": "error",
		"partition.assignment.strategy": "cooperative-sticky", "heartbeat.interval.ms": "100",
	}
	maps.Copy(properties, more)

	c, err := rdkafka.NewConsumer(properties)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)

	if err := c.Subscribe([]string{"products"}); err != nil {
		t.Fatal(err)
	}
	return c
}

// await polls until there is an event of type E.
func await[E any](t *testing.T, c *rdkafka.Consumer) E {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		if e, ok := c.Poll(100 * time.Millisecond).(E); ok {
			return e
		}
	}
	t.Fatalf("got no %T within 30s, want one", *new(E))
	panic("unreachable")
}

// assignBoth waits for both partitions of the topic and assigns them from their beginning.
func assignBoth(t *testing.T, c *rdkafka.Consumer) []*rdkafka.Partition {
	t.Helper()
	positions := await[rdkafka.Assigned](t, c).Places
	if len(positions) != 2 {
		t.Fatalf("got %v assigned, want 2 partitions", positions)
	}

	for i := range positions {
		positions[i].Offset = 0
	}
	partitions, err := c.Assign(positions)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // runs before join's cleanup, which closes the consumer
		for _, p := range partitions {
			p.Close()
		}
	})
	return partitions
}

// awaitRecords waits for records of a partition. It polls meanwhile, as the owner of a consumer
// must.
func awaitRecords(t *testing.T, c *rdkafka.Consumer, p *rdkafka.Partition, r *rdkafka.Records, maxRecords, size int) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); {
		if err := p.ReadFetchedRecords(r, maxRecords, size); err != nil {
			t.Fatal(err)
		}
		if r.Len() > 0 {
			return
		}
		c.Poll(10 * time.Millisecond)
	}
	t.Fatal("got no record within 30s, want one")
}

func TestConsumer_ReadsPartitionsIndependently(t *testing.T) {
	const n = 1000
	c := join(t, startFilledBroker(t, n), nil)
	partitions := assignBoth(t, c)

	var r rdkafka.Records
	for at := 0; at < n; { // the other partition is not read
		awaitRecords(t, c, partitions[0], &r, 100, 1<<20)
		for i := range r.Len() {
			key, value := fmt.Sprintf("k%d", at), fmt.Sprintf("v%d", at)
			if r.Offset(i) != int64(at) || string(r.Key(i)) != key || string(r.Value(i)) != value {
				t.Fatalf("got offset %d, key %q, value %q, want %d, %q, %q",
					r.Offset(i), r.Key(i), r.Value(i), at, key, value)
			}

			var headers []string
			for name, value := range r.Headers(i) {
				headers = append(headers, string(name)+"="+string(value))
			}
			if want := []string{"op=c", "none="}; !slices.Equal(headers, want) {
				t.Fatalf("got headers %q, want %q", headers, want)
			}

			if written, _ := r.Timestamp(i); time.Since(written) > time.Hour {
				t.Fatalf("got the time %s, want a recent one", written)
			}
			at++
		}
	}

	awaitRecords(t, c, partitions[1], &r, 100, 1<<20)
	if r.Offset(0) != 0 {
		t.Errorf("got offset %d of the other partition, want 0", r.Offset(0))
	}
}

func TestReadFetchedRecords_OnlyFirstRecordMayExceedByteLimit(t *testing.T) {
	c := join(t, startFilledBroker(t, 100), nil)
	p := assignBoth(t, c)[0]
	var r rdkafka.Records
	for at := int64(0); at < 100; at += int64(r.Len()) {
		awaitRecords(t, c, p, &r, 100, 50) // a record takes about 30 bytes
		if r.Len() != 1 || r.Offset(0) != at {
			t.Fatalf("got %d records from offset %d on, want 1 from %d on", r.Len(), r.Offset(0), at)
		}
	}

	var small rdkafka.Records
	c2 := join(t, startFilledBroker(t, 1), map[string]string{"group.id": "another"})
	p = assignBoth(t, c2)[0]
	awaitRecords(t, c2, p, &small, 1, 1)
	if small.Len() != 1 || string(small.Key(0)) != "k0" {
		t.Errorf("got %d records, want the one that is larger than the limit", small.Len())
	}
}

func TestReadFetchedRecords_GrowsBufferOnDemand(t *testing.T) {
	c := join(t, startFilledBroker(t, 3), nil)
	var r rdkafka.Records
	awaitRecords(t, c, assignBoth(t, c)[0], &r, 1000, 1<<20)
	if r.Size() > 1<<10 {
		t.Errorf("got a buffer of %d bytes for %d small records, want at most 1 KiB", r.Size(), r.Len())
	}
}

func TestConsumer_BoundsPrefetch(t *testing.T) {
	const n = 20000
	c := join(t, startFilledBroker(t, n), map[string]string{
		"queued.min.messages": "100", "fetch.message.max.bytes": "10000", "statistics.interval.ms": "100",
	})
	assignBoth(t, c)

	fetched := func() string {
		_, rest, _ := strings.Cut(string(await[rdkafka.Statistics](t, c)), `"rxmsgs":`)
		rest, _, _ = strings.Cut(rest, ",")
		return rest
	}

	before := ""
	for now := fetched(); now == "0" || now != before; now = fetched() { // until it no longer changes
		before = now
	}
	if count, err := strconv.Atoi(before); err != nil || count > n/2 {
		t.Errorf("got %s records fetched of %d, error %v, want a few batches", before, 2*n, err)
	}
}

func TestAssign_DiscardsErrorOfEarlierAssignment(t *testing.T) {
	c := join(t, startFilledBroker(t, 3), map[string]string{"statistics.interval.ms": "20"})
	await[rdkafka.Assigned](t, c)
	beyondEnd := []rdkafka.Position{{Topic: "products", Offset: 100}}
	partitions, err := c.Assign(beyondEnd)
	if err != nil {
		t.Fatal(err)
	}

	stopped := regexp.MustCompile(`"fetch_state":"none"[^}]*"hi_offset":3,`) // after a fetch
	devtest.Until(t, 30*time.Second, "librdkafka has queued the error", func() bool {
		return stopped.MatchString(string(await[rdkafka.Statistics](t, c)))
	})

	partitions[0].Close()
	if err := c.Unassign(beyondEnd); err != nil {
		t.Fatal(err)
	}
	if partitions, err = c.Assign([]rdkafka.Position{{Topic: "products"}}); err != nil {
		t.Fatal(err)
	}
	defer partitions[0].Close()

	var r rdkafka.Records
	awaitRecords(t, c, partitions[0], &r, 100, 1<<20)
	if r.Offset(0) != 0 {
		t.Errorf("got offset %d, want 0", r.Offset(0))
	}
}

func TestCommit_RoundTripsMetadata(t *testing.T) {
	brokers := startFilledBroker(t, 1)
	c := join(t, brokers, nil)
	assignBoth(t, c)
	positions := []rdkafka.Position{{Topic: "products", Partition: 0, Offset: 1, Metadata: "how far"}}
	if err := c.Commit(positions, true); err != nil {
		t.Errorf("a commit that waits: got %v, want nil", err)
	}

	if err := c.Commit(positions, false); err != nil {
		t.Errorf("a commit that does not wait: got %v, want nil", err)
	}
	if done := await[rdkafka.Committed](t, c); done.Err != nil {
		t.Errorf("the result of that commit: got %v, want nil", done.Err)
	}

	want := []rdkafka.Position{positions[0], {Topic: "products", Partition: 1, Offset: -1}}
	both := []rdkafka.Position{{Topic: "products"}, {Topic: "products", Partition: 1}}
	if got, err := c.Committed(t.Context(), both, 10*time.Second); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, error %v, want %v", got, err, want)
	}
}

// member is a consumer that answers each rebalance.
type member struct {
	*rdkafka.Consumer

	has  map[int32]*rdkafka.Partition
	lost bool
}

func (m *member) serve(t *testing.T) {
	t.Helper()
	switch e := m.Poll(10 * time.Millisecond).(type) {
	case rdkafka.Assigned:
		for i := range e.Places {
			e.Places[i].Offset = 0
		}
		partitions, err := m.Assign(e.Places)
		if err != nil {
			t.Fatal(err)
		}
		for i, p := range partitions {
			m.has[e.Places[i].Partition] = p
		}

	case rdkafka.Revoked:
		for _, p := range e.Places {
			m.has[p.Partition].Close()
			delete(m.has, p.Partition)
		}
		m.lost = m.lost || e.Lost
		if err := m.Unassign(e.Places); err != nil {
			t.Fatal(err)
		}
	}
}

func TestConsumer_RebalancesToNewMember(t *testing.T) {
	brokers := startFilledBroker(t, 1)
	first := member{Consumer: join(t, brokers, nil), has: map[int32]*rdkafka.Partition{}}
	for len(first.has) < 2 {
		first.serve(t)
	}

	second := member{Consumer: join(t, brokers, nil), has: map[int32]*rdkafka.Partition{}}
	for len(first.has) != 1 || len(second.has) != 1 {
		first.serve(t)
		second.serve(t)
	}
	if first.lost {
		t.Error("got the partition lost, want it revoked")
	}

	for _, m := range []member{first, second} {
		for number, p := range m.has {
			var r rdkafka.Records
			// The first member may have to answer one more rebalance, which assigns no partitions
			// to it. librdkafka returns no records before that answer.
			for deadline := time.Now().Add(30 * time.Second); r.Len() == 0 && time.Now().Before(deadline); m.serve(t) {
				if err := p.ReadFetchedRecords(&r, 1, 100); err != nil {
					t.Fatal(err)
				}
			}
			if r.Len() != 1 || r.Offset(0) != 0 {
				t.Errorf("got %d records of partition %d, want the one at offset 0", r.Len(), number)
			}
			p.Close()
		}
	}
}

func TestConsumer_InterruptEndsPoll(t *testing.T) {
	c := join(t, startFilledBroker(t, 1), nil)
	pollsEnd := time.Now().Add(time.Minute)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for c.Poll(time.Until(pollsEnd)) != nil && time.Now().Before(pollsEnd) {
		}
	}()

	for isPolling := true; isPolling; {
		select {
		case <-done:
			isPolling = false
		default:
			c.Interrupt()
		}
	}

	if !time.Now().Before(pollsEnd) {
		t.Error("got a poll that lasted until its timeout, want it interrupted")
	}
}

// A broker takes the offsets of a request only if they fit into one batch, of about a megabyte.
func TestCommit_SplitsManyPartitionsIntoSeveralRequests(t *testing.T) {
	const partitions, fit = 250, 140
	cluster := startBroker(t, partitions)
	tooLarge := func(r kmsg.Request) bool { return len(r.(*kmsg.OffsetCommitRequest).Topics[0].Partitions) > fit }
	cluster.Fault(kfake.Fault{
		Keys:  []kmsg.Key{kmsg.OffsetCommit},
		Err:   kerr.InvalidCommitOffsetSize,
		Count: -1,
		When:  tooLarge,
	})

	c := join(t, cluster.ListenAddrs()[0], nil)
	positions := await[rdkafka.Assigned](t, c).Places
	feeds, err := c.Assign(positions)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range feeds {
		f.Close()
	}

	commit := func(offset int64, wait bool) error {
		for i := range positions {
			positions[i].Offset = offset
		}
		if err := c.Commit(positions, wait); err != nil || wait {
			return err
		}
		return await[rdkafka.Committed](t, c).Err
	}

	for offset, wait := range []bool{true, false} {
		refusal := cluster.Fault(kfake.Fault{
			Keys:       []kmsg.Key{kmsg.OffsetCommit},
			Topic:      "products",
			Partitions: []int32{positions[partitions/2].Partition},
			Err:        kerr.OffsetMetadataTooLarge,
			Count:      -1,
		})
		if err := commit(9, wait); err == nil {
			t.Errorf("wait %t: got nil, want the error of the part in the middle", wait)
		}

		refusal.Remove()
		if err := commit(int64(offset), wait); err != nil {
			t.Fatalf("wait %t: %v", wait, err)
		}
		got, err := c.Committed(t.Context(), positions, time.Minute)
		if err != nil || len(positions) != partitions || !slices.Equal(got, positions) {
			t.Errorf("wait %t: got %v and the error %v, want all at offset %d", wait, got, err, offset)
		}
	}
}
