package kafka_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/awsiam"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

// mutualTLS returns a broker's option and a client's properties.
func mutualTLS(t *testing.T) (kfake.Opt, map[string]string) {
	t.Helper()
	certified := httptest.NewTLSServer(http.NotFoundHandler()) // has a certificate for this machine
	defer certified.Close()
	key, err := x509.MarshalPKCS8PrivateKey(certified.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	cert := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw}))

	broker := kfake.TLS(&tls.Config{Certificates: certified.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert})
	return broker, map[string]string{
		"security.protocol": "SSL", "ssl.ca.pem": cert, "ssl.certificate.pem": cert,
		"ssl.key.pem": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})),
	}
}

func TestWide_SupportsEachAuthentication(t *testing.T) {
	secure, properties := mutualTLS(t)
	fixture := func(t *testing.T, more map[string]string, opts ...kfake.Opt) *wideFixture {
		f := newWideFixture(t, 1, append(opts, secure)...)
		maps.Copy(f.cfg.Properties, properties)
		maps.Copy(f.cfg.Properties, more)
		return f
	}

	t.Run("mutual TLS", func(t *testing.T) { fixture(t, nil).start(t).assertNote(t, "") })

	for _, mechanism := range []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"} {
		t.Run(mechanism, func(t *testing.T) {
			login := map[string]string{
				"security.protocol": "sasl_ssl",
				"sasl.mechanisms":   mechanism,
				"sasl.username":     "cdc",
				"sasl.password":     secret,
			}
			f := fixture(t, login, kfake.EnableSASL(), kfake.Superuser(mechanism, "cdc", secret))

			f.start(t).assertNote(t, "")
		})
	}

	t.Run("IAM", func(t *testing.T) {
		account := devaws.NewAccount(t, time.Hour)
		f := fixture(t, map[string]string{"security.protocol": "SASL_SSL"})
		account.Setenv(t)
		devaws.RequireOAuthBearerTokens(f.cluster, account.VerifyKafkaToken)
		if err := f.cfg.UseIAM(devaws.Region, awsiam.New(devaws.Region).KafkaToken); err != nil {
			t.Fatal(err)
		}

		f.start(t).assertNote(t, "")
	})

	t.Run("OIDC", func(t *testing.T) {
		expires := time.Now().Add(time.Hour)
		encode := base64.RawURLEncoding.EncodeToString
		claims := fmt.Appendf(nil, `{"sub":"cdc","exp":%d}`, expires.Unix())
		jwt := encode([]byte(`{"alg":"none"}`)) + "." + encode(claims) + ".c2ln"
		provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			id, password, _ := r.BasicAuth()
			if id == "cdc" && password == "a+b/c" && r.FormValue("scope") == "read write" {
				w.Header().Set("Content-Type", "application/json")
				_, _ = fmt.Fprintf(w, `{"access_token":%q,"expires_in":"3600"}`, jwt)
			}
		}))
		t.Cleanup(provider.Close)

		f := fixture(t, map[string]string{
			"security.protocol":                   "SASL_SSL",
			"sasl.mechanism":                      "OAUTHBEARER",
			"sasl.oauthbearer.method":             "OIDC",
			"sasl.oauthbearer.client.id":          "cdc",
			"sasl.oauthbearer.client.secret":      "a+b/c",
			"sasl.oauthbearer.scope":              "read write",
			"sasl.oauthbearer.token.endpoint.url": provider.URL,
			"sasl.oauthbearer.extensions":         "logicalCluster=a,identityPoolId=b",
		})

		f.cluster.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
			got := string(r.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes)
			if !strings.Contains(got, "\x01identityPoolId=b\x01") {
				t.Errorf("got %q, want the extensions in it", got)
			}
			return nil, nil, false
		})
		devaws.RequireOAuthBearerTokens(f.cluster, func(token string) (time.Time, error) {
			if token != jwt {
				return expires, errors.New("unknown token")
			}
			return expires, nil
		})

		f.start(t).assertNote(t, "")
	})
}

func TestWide_UnsupportedPropertySelectsLibrdkafka(t *testing.T) {
	const property = "ssl.cipher.suites"
	secure, properties := mutualTLS(t)
	f := newWideFixture(t, 1, secure)
	properties[property] = "HIGH"
	f.cfg.Properties = properties
	f.Sink = open(t, f.cfg, f.opts)

	if slices.ContainsFunc(f.publish(t, f.changes(100)), fromFranz) {
		t.Error("got a request of franz-go, want only librdkafka's")
	}
	f.assertNote(t, property)

	found := kafka.Check(t.Context(), f.cfg, nil)
	namesProperty := func(f kafkasync.Finding) bool { return f.ID == "K10" && strings.Contains(f.What, property) }
	if !slices.ContainsFunc(found, namesProperty) {
		t.Errorf("got %+v, want K10 with the property", found)
	}
}

func TestWide_LibrdkafkaPublishesUntilFranzGoConnects(t *testing.T) {
	tier.Set(t, tier.Integration)
	f := newWideFixture(t, 1)
	allowed := make(chan struct{}, 1)
	f.cluster.ControlKey(int16(kmsg.InitProducerID), func(r kmsg.Request) (kmsg.Response, error, bool) {
		f.cluster.KeepControl()
		response := r.ResponseKind().(*kmsg.InitProducerIDResponse)
		response.ErrorCode = kerr.InvalidRequest.Code
		return response, nil, r.GetVersion() > 4 && len(allowed) == 0 // librdkafka uses version 4
	})

	f.Sink = open(t, f.cfg, f.opts)
	eventually(t, "the fallback is reported", func() bool {
		f.publish(t, f.changes(100))
		return len(f.opts.Health.Notes()) > 0
	})
	f.assertNote(t, "INVALID_REQUEST")

	allowed <- struct{}{}
	eventually(t, "franz-go publishes", func() bool { return fromFranz(f.publish(t, f.changes(100))[0]) })
	f.assertNote(t, "")
	f.assertOrdered(t)
}
