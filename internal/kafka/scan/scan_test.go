package scan_test

import (
	"slices"
	"testing"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/kafka/group"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/internal/kafka/scan"
)

// newReader returns a reader for the topics a and b, each with two partitions of 2,000 records.
func newReader(t *testing.T) (*scan.Kafka, *kfake.Cluster) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(2, "a", "b"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	var records []*kgo.Record
	for i := range int32(4000) {
		records = append(records, &kgo.Record{Topic: "a", Partition: i % 2}, &kgo.Record{Topic: "b", Partition: i % 2})
	}
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}

	reader := &scan.Kafka{Brokers: cluster.ListenAddrs(), Group: "test"}
	t.Cleanup(reader.Close)
	return reader, cluster
}

func TestRead_StopsAtTheEndOrWhenToldTo(t *testing.T) {
	t.Parallel()
	reader, _ := newReader(t)

	partitions, err := reader.Partitions(t.Context(), "a")
	if err != nil || len(partitions) != 2 || partitions[0].End != 2000 {
		t.Fatalf("got %+v and %v, want two partitions of 2000 records", partitions, err)
	}

	ranges := []scan.Range{
		{PartitionKey: rdkafka.KeyOf("a", 0), From: 0, To: 2000},
		{PartitionKey: rdkafka.KeyOf("a", 1), From: 10, To: 20},
		{PartitionKey: rdkafka.KeyOf("b", 0), From: 5, To: 2000},
		{PartitionKey: rdkafka.KeyOf("b", 1), From: 2000, To: 2000},
	}
	visited := make([]int, len(ranges))
	err = reader.Read(t.Context(), ranges, func(i int, r *group.Record) bool {
		visited[i]++
		return i != 2 || r.Offset < 7
	})

	if want := []int{2000, 10, 3, 0}; err != nil || !slices.Equal(visited, want) {
		t.Errorf("got %d records and %v, want %d", visited, err, want)
	}
	if ranges[0].From != 2000 || ranges[1].From != 20 || ranges[2].From != 8 {
		t.Errorf("got the ranges %+v, want them to begin after what was read", ranges)
	}
}

func TestRead_ContinuesBesideDeniedTopic(t *testing.T) {
	t.Parallel()
	reader, cluster := newReader(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Topic: "a", Err: kerr.TopicAuthorizationFailed, Count: -1})
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Err: kerr.GroupAuthorizationFailed, Count: -1})

	ranges := []scan.Range{
		{PartitionKey: rdkafka.KeyOf("a", 0), From: 1, To: 2000},
		{PartitionKey: rdkafka.KeyOf("b", 0), To: 2000},
	}
	err := reader.Read(t.Context(), ranges, func(int, *group.Record) bool { return true })

	if !rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed) || ranges[0].From != 1 || ranges[1].From != 2000 {
		t.Errorf("got %v and the ranges %+v, want the refusal, and all of b read", err, ranges)
	}
}

func TestDeleteRecords_MovesStartOrNamesMissingACL(t *testing.T) {
	t.Parallel()
	reader, cluster := newReader(t)

	before := []rdkafka.Position{rdkafka.KeyOf("a", 1).At(30)}
	if err := reader.DeleteRecords(t.Context(), before); err != nil {
		t.Fatal(err)
	}
	partitions, err := reader.Partitions(t.Context(), "a")
	if err != nil || len(partitions) != 2 || partitions[0].Begin != 0 || partitions[1].Begin != 30 {
		t.Errorf("got %+v and %v, want only partition 1 to begin at 30", partitions, err)
	}

	cluster.ControlKey(int16(kmsg.DeleteRecords), func(request kmsg.Request) (kmsg.Response, error, bool) {
		response := request.ResponseKind().(*kmsg.DeleteRecordsResponse)
		denied := kmsg.DeleteRecordsResponseTopicPartition{Partition: 1, ErrorCode: kerr.TopicAuthorizationFailed.Code}
		response.Topics = []kmsg.DeleteRecordsResponseTopic{{Topic: "a", Partitions: []kmsg.DeleteRecordsResponseTopicPartition{denied}}}
		return response, nil, true
	})
	if err := reader.DeleteRecords(t.Context(), before); !rdkafka.IsCode(err, ck.ErrTopicAuthorizationFailed) {
		t.Errorf("got %v, want the missing ACL", err)
	}
}
