package main

import (
	"cmp"
	"context"
	"log/slog"
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/node"
	"github.com/kafkasync/kafkasync/internal/kafka/embedded"
)

// withEmbeddedBroker starts the embedded broker, points cfg at it, and calls run. A broker failure
// cancels run's context. The broker is closed only after run returns, because run still publishes
// during its shutdown.
func withEmbeddedBroker(ctx context.Context, cfg *config.Config, log *slog.Logger, run func(context.Context, node.Broker) error) error {
	retention := node.EmbeddedRetention(cfg)
	broker, err := embedded.Open(ctx, embedded.Config{DataDir: cfg.DataDir, Retention: retention, Logger: log})
	if err != nil {
		return err
	}
	defer broker.Close()

	cfg.Kafka.Brokers = broker.Endpoint.Brokers
	cfg.Kafka.Properties = broker.Endpoint.Properties
	cfg.BrokerID = broker.ID

	ctx, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	var failure error
	watching.Go(func() {
		failure = broker.Run(ctx)
		stop()
	})

	err = run(ctx, broker)
	stop()
	watching.Wait()
	return cmp.Or(failure, err)
}

// useEmbeddedBroker points cfg at the embedded broker of the running node.
func useEmbeddedBroker(cfg *config.Config) error {
	endpoint, err := embedded.FindEndpoint(cfg.DataDir)
	cfg.Kafka.Brokers = endpoint.Brokers
	cfg.Kafka.Properties = endpoint.Properties
	return err
}

// loadKafkaConfig loads the Kafka settings from the config file. If the file selects the embedded
// broker and brokers (the --brokers flag) is empty, it also looks up that broker's address.
func loadKafkaConfig(cmd *cobra.Command, file string, brokers []string) (*config.Config, error) {
	cfg, err := loadPartialConfig(cmd, file, "kafka.brokers", "kafka.config", "kafka.aws_iam_region")
	if err != nil || !cfg.Embedded || len(brokers) > 0 {
		return cfg, err
	}
	if cfg, err = loadPartialConfig(cmd, file, "data_dir"); err != nil {
		return nil, err
	}
	return cfg, useEmbeddedBroker(cfg)
}
