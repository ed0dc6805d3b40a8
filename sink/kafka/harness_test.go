package kafka_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

func TestMain(m *testing.M) { devtest.Main(m) }

func brokers(t testing.TB) []string {
	t.Helper()
	return []string{devtest.Kafka(t).Brokers()}
}

// sinkConfig returns the configuration of a sink that creates topics with 4 partitions.
func sinkConfig(t testing.TB) kafka.Config {
	t.Helper()
	return kafka.Config{Brokers: brokers(t), Topics: kafka.Topics{Create: true, Partitions: 4, Replication: 1}}
}

func open(t testing.TB, cfg kafka.Config, opts kafka.Options) *kafka.Sink {
	t.Helper()
	s, err := kafka.Open(t.Context(), cfg, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("closing: %v", err)
		}
	})
	return s
}

// record is a record as a plain consumer reads it.
type record struct {
	sinktest.Record
	headers   []ck.Header
	timestamp ck.TimestampType
}

// read returns all records of a topic once there are at least n.
func read(t testing.TB, topic string, n int) []record {
	t.Helper()
	return readFrom(t, brokers(t), topic, n)
}

func readFrom(t testing.TB, brokers []string, topic string, n int) []record {
	t.Helper()
	consumer, err := ck.NewConsumer(&ck.ConfigMap{
		"bootstrap.servers": strings.Join(brokers, ","), "group.id": "none", "enable.auto.commit": false,
		"enable.partition.eof": true,
		// With the default, a failed request for the beginning, which is possible just after
		// the topic was created, would make the consumer start at the end.
		"auto.offset.reset": "earliest",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := consumer.Close(); err != nil {
			t.Errorf("closing the reader: %v", err)
		}
	}()

	metadata, err := consumer.GetMetadata(&topic, false, 10000)
	if err != nil {
		t.Fatal(err)
	}
	var places []ck.TopicPartition
	for _, p := range metadata.Topics[topic].Partitions {
		places = append(places, ck.TopicPartition{Topic: &topic, Partition: p.ID, Offset: ck.OffsetBeginning})
	}
	if err := consumer.Assign(places); err != nil {
		t.Fatal(err)
	}

	var records []record
	ended := make(map[int32]bool)
	for deadline := time.Now().Add(time.Minute); len(ended) < len(places) || len(records) < n; {
		if time.Now().After(deadline) {
			t.Fatalf("topic %s: got %d records and the end of %d of %d partitions, want at least %d records; %s",
				topic, len(records), len(ended), len(places), n, describeMissing(consumer, topic, records))
		}

		switch e := consumer.Poll(100).(type) {
		case *ck.Message:
			if e.TopicPartition.Error != nil {
				t.Logf("reading: %v", e.TopicPartition)
				continue
			}
			records = append(records, decode(t, e))
			// A busy machine reads slowly: only a minute without a record is a failure.
			deadline = time.Now().Add(time.Minute)
		case ck.PartitionEOF:
			ended[e.Partition] = true
		case ck.Error:
			t.Logf("reading: %v", e)
		}
	}
	return records
}

// describeMissing describes whether the missing records are absent from Kafka or were only not
// read.
func describeMissing(consumer *ck.Consumer, topic string, records []record) string {
	next := make(map[int32]int64)
	var found []string
	for _, r := range records {
		if r.Offset != next[r.Partition] {
			found = append(found,
				fmt.Sprintf("partition %d skips from offset %d to %d", r.Partition, next[r.Partition], r.Offset))
		}
		next[r.Partition] = r.Offset + 1
	}

	for partition, read := range next {
		low, high, err := consumer.QueryWatermarkOffsets(topic, partition, 5000)
		found = append(found,
			fmt.Sprintf("partition %d was read up to %d and holds %d to %d (%v)", partition, read, low, high, err))
	}
	return strings.Join(found, "; ")
}

func decode(t testing.TB, e *ck.Message) record {
	t.Helper()
	r := record{headers: e.Headers, timestamp: e.TimestampType}
	r.Topic, r.Key, r.Value = *e.TopicPartition.Topic, e.Key, e.Value
	r.Partition, r.Offset = e.TopicPartition.Partition, int64(e.TopicPartition.Offset)
	for _, h := range e.Headers {
		if err := r.SetHeader(h.Key, h.Value); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

// admin returns a client for what an operator would do with Kafka's own tools.
func admin(t testing.TB) *ck.AdminClient {
	t.Helper()
	a, err := ck.NewAdminClient(&ck.ConfigMap{
		"bootstrap.servers":        strings.Join(brokers(t), ","),
		"allow.auto.create.topics": false,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.Close)
	return a
}

func createTopic(t testing.TB, name string, partitions int, config map[string]string) {
	t.Helper()
	a := admin(t)
	results, err := a.CreateTopics(t.Context(), []ck.TopicSpecification{{
		Topic: name, NumPartitions: partitions, ReplicationFactor: 1, Config: config,
	}})
	if err != nil {
		t.Fatal(err)
	}

	if code := results[0].Error.Code(); code != ck.ErrNoError {
		t.Fatal(results[0].Error)
	}
	eventually(t, "the topic is there", func() bool { return topicExists(t, a, name) })
}

func dropTopic(t *testing.T, topic string) {
	t.Helper()
	a := admin(t)
	if _, err := a.DeleteTopics(t.Context(), []string{topic}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the topic is gone", func() bool { return !topicExists(t, a, topic) })
}

func topicExists(t testing.TB, a *ck.AdminClient, name string) bool {
	t.Helper()
	result, err := a.DescribeTopics(t.Context(), ck.NewTopicCollectionOfTopicNames([]string{name}))
	if err != nil {
		t.Fatal(err)
	}
	return result.TopicDescriptions[0].Error.Code() == ck.ErrNoError
}

// eventually waits for a condition.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	devtest.Until(t, time.Minute, what, ok)
}

// silentAddr returns the address of a server that accepts connections and never answers.
func silentAddr(t testing.TB) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener.Addr().String()
}
