package wide

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// ClusterID returns the ID of the cluster that a new client reaches. The clients of one Config
// share their OIDC token.
func (c *Config) ClusterID(ctx context.Context) (string, error) {
	client, err := kgo.NewClient(c.options...)
	if err != nil {
		return "", fmt.Errorf("opening franz-go: %w", err)
	}
	defer rdkafka.CloseWithTimeout(client.Close)
	request := kmsg.NewPtrMetadataRequest()
	request.Topics = []kmsg.MetadataRequestTopic{} // nil would list all topics
	response, err := request.RequestWith(ctx, client)
	if err != nil {
		return "", fmt.Errorf("waiting for a response from Kafka: %w", err)
	}
	if response.ClusterID == nil {
		return "", nil
	}
	return *response.ClusterID, nil
}
