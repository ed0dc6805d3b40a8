package devstack

import (
	"context"
	"fmt"
	"os"
	"regexp"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// LogRequests starts or ends the logging of each request, which is too slow for a busy server.
func (k *Kafka) LogRequests(ctx context.Context, on bool) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(k.Brokers()))
	if err != nil {
		return fmt.Errorf("setting Kafka's log level: %w", err)
	}
	defer client.Close()

	level := "WARN"
	if on {
		level = "DEBUG"
	}

	request := kmsg.NewPtrIncrementalAlterConfigsRequest()
	request.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBrokerLogger,
		ResourceName: "1",
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "kafka.request.logger", Value: &level}},
	}}

	response, err := request.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(response.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("setting Kafka's log level: %w", err)
	}
	return nil
}

// LoggedRequests counts the requests of clients that LogRequests has logged so far, by their kind.
func (k *Kafka) LoggedRequests() (map[string]int, error) {
	log, err := os.ReadFile(k.logFile())
	if err != nil {
		return nil, fmt.Errorf("reading Kafka's log: %w", err)
	}

	// The broker's own requests go to the listener CONTROLLER.
	request := regexp.MustCompile(`"requestApiKeyName":"(\w+)".*"listener":"PLAINTEXT"`)

	counts := map[string]int{}
	for _, match := range request.FindAllSubmatch(log, -1) {
		counts[string(match[1])]++
	}
	return counts, nil
}
