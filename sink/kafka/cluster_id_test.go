package kafka_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestClusterIDFetcher_ReusesOIDCToken(t *testing.T) {
	t.Parallel()
	var tokens, logins atomic.Int32
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		tokens.Add(1)
		_, _ = io.WriteString(w, `{"access_token": "a.b.c", "expires_in": 86400}`)
	}))
	defer provider.Close()
	cluster, cfg := fake(t, kfake.ClusterID("one"))
	devaws.RequireOAuthBearerTokens(cluster, func(string) (time.Time, error) {
		logins.Add(1)
		return time.Now().Add(time.Hour), nil
	})
	cfg.Properties = map[string]string{
		"security.protocol": "sasl_plaintext", "sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.method": "oidc",
		"sasl.oauthbearer.client.id": "cdc", "sasl.oauthbearer.client.secret": secret, "sasl.oauthbearer.token.endpoint.url": provider.URL,
	}
	fetch := kafka.ClusterIDFetcher(cfg)
	for range 3 {
		if id, err := fetch(t.Context()); id != "one" || err != nil {
			t.Fatalf("got %q and %v, want the cluster's ID", id, err)
		}
	}
	if tokens.Load() != 1 || logins.Load() < 3 {
		t.Errorf("got %d tokens for %d logins, want one token, and a login for each call", tokens.Load(), logins.Load())
	}
}
