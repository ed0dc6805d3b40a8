package tail

import (
	"fmt"
	"maps"
	"slices"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Topics returns the sorted names of the topics that a client with these options may see.
func Topics(opts Options) ([]string, error) {
	consumer, err := ck.NewConsumer(consumerConfig(opts))
	if err != nil {
		return nil, fmt.Errorf("opening a consumer: %w", err)
	}
	defer func() { _ = consumer.Close() }() // it has read nothing
	defer rdkafka.RenewTokens(consumer, opts.Token)()

	metadata, err := consumer.GetMetadata(nil, true, int(metadataTimeout.Milliseconds()))
	if err != nil {
		return nil, fmt.Errorf("listing the topics: %w", err)
	}
	return slices.Sorted(maps.Keys(metadata.Topics)), nil
}
