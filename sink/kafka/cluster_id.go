package kafka

import (
	"context"
	"maps"
	"strings"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

// ClusterIDFetcher returns a function that fetches the ID of the cluster that a new client reaches.
// With OIDC it prefers franz-go, because each new client of librdkafka fetches a token of its own,
// and identity providers ration or bill them. The function is not safe for concurrent use.
func ClusterIDFetcher(cfg Config) func(context.Context) (string, error) {
	var shared *wide.Config
	var files rdkafka.CredentialFiles
	return func(ctx context.Context) (string, error) {
		now := rdkafka.HashCredentialFiles(cfg.Properties)
		if strings.EqualFold(cfg.Properties["sasl.oauthbearer.method"], "oidc") && (shared == nil || !maps.Equal(now, files)) {
			shared, _ = wide.Translate(cfg.Brokers, cfg.Properties, cfg.Token) // check reports why not (K10)
			files = now
		}
		if shared == nil {
			return FetchClusterID(ctx, cfg)
		}
		ctx, cancel := context.WithTimeout(ctx, maxAdminTimeout)
		defer cancel()
		return shared.ClusterID(ctx)
	}
}
