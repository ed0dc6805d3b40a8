package kafka_test

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/kafka/wide"
)

func TestShareOIDCTokens_FetchesOneTokenForAllClients(t *testing.T) {
	t.Parallel()
	var tokens, logins atomic.Int32
	expires := time.Now().Add(time.Hour)
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		tokens.Add(1)
		claims := base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, `{"exp":%d}`, expires.Unix()))
		_, _ = fmt.Fprintf(w, `{"access_token": "e30.%s.c2ln"}`, claims) // expires_in is optional
	}))
	defer provider.Close()

	cluster, cfg := startFake(t, kfake.ClusterID("one"))
	cluster.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
		if got := string(r.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes); strings.Contains(got, "\x01pool=b\x01") {
			logins.Add(1)
		}
		return nil, nil, false
	})
	devaws.RequireOAuthBearerTokens(cluster, func(string) (time.Time, error) { return expires, nil })

	cfg.Properties = map[string]string{
		"security.protocol":                   "sasl_plaintext",
		"sasl.mechanism":                      "OAUTHBEARER",
		"sasl.oauthbearer.method":             "oidc",
		"sasl.oauthbearer.extensions":         "cluster=a, pool=b",
		"sasl.oauthbearer.client.id":          "cdc",
		"sasl.oauthbearer.client.secret":      secret,
		"sasl.oauthbearer.token.endpoint.url": provider.URL,
	}
	cfg.ShareOIDCTokens()

	for range 3 {
		if id, err := kafka.FetchClusterID(t.Context(), cfg); id != "one" || err != nil {
			t.Fatalf("got %q and %v, want the cluster's ID", id, err)
		}
	}
	if logins.Load() < 3 {
		t.Errorf("got %d logins with the extensions, want one for each client", logins.Load())
	}

	if found := kafka.Check(t.Context(), cfg, nil); len(found) != 1 || found[0].Fix != "" {
		t.Errorf("got %+v, want only that the brokers respond", found)
	}
	if _, err := wide.Translate(cfg.Brokers, cfg.Properties, cfg.Token); err != nil || tokens.Load() != 1 {
		t.Errorf("got %d tokens and %v, want one token, and settings that franz-go supports", tokens.Load(), err)
	}
}

func TestShareOIDCTokens_ReplacesTokenThatBrokersRefuse(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	var tokens atomic.Int32
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"access_token": "token%d", "expires_in": 3600}`, tokens.Add(1))
	}))
	defer provider.Close()

	cluster, cfg := startFake(t)
	devaws.RequireOAuthBearerTokens(cluster, func(token string) (time.Time, error) {
		if token == "token1" {
			return time.Time{}, errors.New("the signing key was revoked")
		}
		return time.Now().Add(time.Hour), nil
	})

	cfg.Properties = map[string]string{
		"security.protocol":                   "sasl_plaintext",
		"sasl.mechanism":                      "OAUTHBEARER",
		"sasl.oauthbearer.method":             "oidc",
		"sasl.oauthbearer.client.id":          "cdc",
		"sasl.oauthbearer.client.secret":      secret,
		"sasl.oauthbearer.token.endpoint.url": provider.URL,
	}
	cfg.ShareOIDCTokens()

	_, returned := startPublish(t, t.Context(), cfg, "products")
	if err := receive(t, returned, "Publish"); err != nil {
		t.Errorf("got %v, want the messages published with a new token", err)
	}
}

func TestShareOIDCTokens_LeavesAssertionsToLibrdkafka(t *testing.T) {
	cfg := kafka.Config{Properties: map[string]string{
		"security.protocol":                   "sasl_ssl",
		"sasl.mechanism":                      "OAUTHBEARER",
		"sasl.oauthbearer.method":             "oidc",
		"sasl.oauthbearer.assertion.file":     "jwt",
		"sasl.oauthbearer.client.id":          "cdc",
		"sasl.oauthbearer.client.secret":      secret,
		"sasl.oauthbearer.token.endpoint.url": "https://idp.invalid",
	}}

	cfg.ShareOIDCTokens()
	if cfg.Token != nil || cfg.Properties["sasl.oauthbearer.method"] != "oidc" {
		t.Error("got a shared token, want librdkafka's own OIDC")
	}
}
