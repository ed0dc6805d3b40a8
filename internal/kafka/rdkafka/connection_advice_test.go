package rdkafka_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestExplainConnectionError_NamesTLSMistake(t *testing.T) {
	for want, err := range map[string]error{
		"host name": ck.NewError(ck.ErrSsl,
			"SSL handshake failed: error:0A000086:SSL routines::certificate verify failed", false),
		"client certificate": ck.NewError(ck.ErrSsl,
			"SSL handshake failed: error:0A000412:SSL routines::sslv3 alert bad certificate", false),
		"expects TLS": ck.NewError(ck.ErrTransport, "Disconnected while requesting ApiVersion", false),
	} {
		if got := (rdkafka.ClientSettings{}).ExplainConnectionError(err).Fix; !strings.Contains(got, want) {
			t.Errorf("%v: got %q, want %q in it", err, got, want)
		}
	}
}

// silentLeader names the partitions of a topic, but does not list their offsets.
type silentLeader struct{}

func (silentLeader) DescribeTopics(
	context.Context, ck.TopicCollection, ...ck.DescribeTopicsAdminOption,
) (ck.DescribeTopicsResult, error) {
	topic := ck.TopicDescription{Name: "t", Partitions: []ck.TopicPartitionInfo{{Leader: &ck.Node{}}}}
	return ck.DescribeTopicsResult{TopicDescriptions: []ck.TopicDescription{topic}}, nil
}

func (silentLeader) ListOffsets(
	context.Context, map[ck.TopicPartition]ck.OffsetSpec, ...ck.ListOffsetsAdminOption,
) (ck.ListOffsetsResult, error) {
	return ck.ListOffsetsResult{}, ck.NewError(ck.ErrTimedOut, "", false)
}

func TestExplainConnectionError_BlamesAllOfKafkaOnlyIfNoBrokerResponds(t *testing.T) {
	timeout := ck.NewError(ck.ErrTimedOut, "", false)
	_, unlisted := (&rdkafka.Offsets{Admin: silentLeader{}}).FetchEndOffsets(t.Context(), []string{"t"})

	for want, err := range map[string]error{
		"is unreachable":        fmt.Errorf("fetching topic metadata: %w", timeout),
		"coordinator":           fmt.Errorf("%w: %w", rdkafka.ErrFetchCommitted, timeout),
		"leader of a partition": unlisted,
	} {
		got := (rdkafka.ClientSettings{}).ExplainConnectionError(err)
		if down := want == "is unreachable"; !strings.Contains(got.What, want) || got.Unreachable != down ||
			strings.Contains(got.Fix, "start Kafka") != down {
			t.Errorf("%v: got %+v, want %q", err, got, want)
		}
	}
}
