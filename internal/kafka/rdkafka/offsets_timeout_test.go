package rdkafka_test

import (
	"context"
	"slices"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// optionRecorder keeps the options of a ListOffsets request.
type optionRecorder struct {
	rdkafka.TopicAdmin

	options []ck.ListOffsetsAdminOption
}

func (r *optionRecorder) ListOffsets(
	ctx context.Context, _ map[ck.TopicPartition]ck.OffsetSpec, options ...ck.ListOffsetsAdminOption,
) (ck.ListOffsetsResult, error) {
	r.options = options
	return ck.ListOffsetsResult{}, ctx.Err()
}

func TestListOffsets_EnforcesMinimumRequestTimeout(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	admin := &optionRecorder{}

	partitions := []rdkafka.PartitionOffsets{{Topic: "products"}}
	_, err := (&rdkafka.Offsets{Admin: admin}).List(ctx, partitions, ck.LatestOffsetSpec)

	want := ck.ListOffsetsAdminOption(ck.SetAdminRequestTimeout(5 * time.Second))
	if err == nil || !slices.Contains(admin.options, want) {
		t.Errorf("got %v and the options %v, want the context's error and a request timeout of 5 s", err, admin.options)
	}
}
