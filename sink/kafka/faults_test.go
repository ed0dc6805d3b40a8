package kafka_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/sink/sinktest"
)

// These tests need failures that a real broker does not have on demand, so they use an embedded
// fake of Kafka.

const secret = "hunter2-is-secret"

func startFake(t *testing.T, opts ...kfake.Opt) (*kfake.Cluster, kafka.Config) {
	t.Helper()
	cluster, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(1)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	return cluster, kafka.Config{
		Brokers: cluster.ListenAddrs(), Topics: kafka.Topics{Create: true, Partitions: 1, Replication: 1},
	}
}

func withCredentials(cfg kafka.Config) kafka.Config {
	cfg.Properties = map[string]string{
		"security.protocol": "sasl_plaintext",
		"sasl.mechanism":    "PLAIN",
		"sasl.username":     "cdc",
		"sasl.password":     secret,
	}
	return cfg
}

// startPublish runs Publish in a goroutine. One channel gets the arguments of Notify, the other the
// result of Publish.
func startPublish(t *testing.T, ctx context.Context, cfg kafka.Config, topic string) (notified, returned <-chan error) {
	t.Helper()
	reason := make(chan error, 100)
	var last error
	t.Cleanup(func() { // after the sink was closed
		if last != nil {
			t.Errorf("after Close: got the last notification %v, want nil", last)
		}
	})

	s := open(t, cfg, kafka.Options{Notify: func(err error) {
		last = err
		reason <- err
	}})
	return reason, inBackground(t, func() error { return s.Publish(ctx, sinktest.Messages(topic, 1, 10)) })
}

// inBackground runs publish, which must end with the test's context, in a goroutine. A test that
// fails early waits for it before closing the sink, because Close must not run beside Publish.
func inBackground(t *testing.T, publish func() error) <-chan error {
	done := make(chan error, 1)
	var running sync.WaitGroup
	running.Go(func() { done <- publish() })
	t.Cleanup(running.Wait)
	return done
}

func receive(t *testing.T, from <-chan error, what string) error {
	t.Helper()
	select {
	case err := <-from:
		return err
	case <-time.After(time.Minute):
		t.Fatalf("got nothing for a minute, want %s", what)
		return nil
	}
}

func TestPublish_WaitsAndNotifiesWhileUnreachable(t *testing.T) {
	address := devtest.FreeAddress(t)
	cfg := kafka.Config{
		Brokers:    []string{address},
		Properties: map[string]string{"reconnect.backoff.max.ms": "500"},
		Topics:     kafka.Topics{Create: true, Partitions: 1},
	}

	notified, returned := startPublish(t, t.Context(), cfg, "products")
	reason := receive(t, notified, "a notification about the silence")
	if kafkasync.ClassOf(reason) != kafkasync.Wait || !strings.Contains(reason.Error(), "is unreachable") ||
		!strings.Contains(reason.Error(), "start Kafka, correct kafka.brokers") {
		t.Errorf("got the notification %v, want an unreachable Kafka, with advice", reason)
	}

	startFake(t, kfake.Ports(int(netip.MustParseAddrPort(address).Port())))
	if err := receive(t, returned, "Publish"); err != nil {
		t.Errorf("once Kafka is there: got %v, want nil", err)
	}

	var last error
	for len(notified) > 0 {
		last = <-notified
	}
	if last != nil {
		t.Errorf("got the last notification %v, want nil", last)
	}
}

func TestPublish_ReportsStallIfKafkaSendsNoAcks(t *testing.T) {
	// A stalled machine delays the first notification of one attempt, whereas a slow sink is late
	// in every attempt.
	eventually(t, "the first notification reports 3s without an acknowledgement, with advice", func() bool {
		cluster, cfg := startFake(t)
		release := make(chan struct{})
		cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
			cluster.SleepControl(func() { <-release })
			return nil, nil, false
		})

		notified, returned := startPublish(t, t.Context(), cfg, "products")
		reason := receive(t, notified, "a notification about the silence")
		t.Logf("got the notification %v", reason)

		close(release)
		if err := receive(t, returned, "Publish"); err != nil {
			t.Errorf("once it acknowledges: got %v, want nil", err)
		}
		return strings.Contains(reason.Error(), "not acknowledged any message for 3s") &&
			strings.Contains(reason.Error(), "under-min-isr")
	})
}

func TestAuthentication_FailureHidesPassword(t *testing.T) {
	_, cfg := startFake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "cdc", "another"))
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	notified, returned := startPublish(t, ctx, withCredentials(cfg), "products")
	reason := receive(t, notified, "a notification about the login")
	// After the first second the cause may not be known yet.
	for !strings.Contains(reason.Error(), "rejects the credentials") {
		reason = receive(t, notified, "a notification about the login")
	}
	if kafkasync.ClassOf(reason) != kafkasync.Wait || !strings.Contains(reason.Error(), "sasl.*") {
		t.Errorf("got the notification %v, want a fault of class wait that names sasl.*", reason)
	}

	cancel()
	err := receive(t, returned, "Publish")
	if strings.Contains(reason.Error()+err.Error(), secret) {
		t.Error("got the password in an error, want it hidden")
	}
}

// The broker refuses the first certificate after the handshake, as TLS 1.3 does. A client reads the
// files of ssl.* only once.
func TestTLS_ReadsRenewedCertificateAfterBrokerRejectsOldOne(t *testing.T) {
	tier.Set(t, tier.Integration)
	certified := httptest.NewTLSServer(http.NotFoundHandler()) // has a certificate for this machine
	defer certified.Close()
	_, cfg := startFake(t, kfake.TLS(&tls.Config{
		Certificates: certified.TLS.Certificates, ClientAuth: tls.RequireAnyClientCert, MinVersion: tls.VersionTLS13,
		VerifyPeerCertificate: func(chain [][]byte, _ [][]*x509.Certificate) error {
			if len(chain) != 2 { // the renewed file has two
				return errors.New("this certificate has expired")
			}
			return nil
		},
	}))

	key, err := x509.MarshalPKCS8PrivateKey(certified.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	old := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw})
	certFile, keyFile := filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")

	write := func(name string, text []byte) {
		t.Helper()
		if err := os.WriteFile(name, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write(certFile, old)
	cfg.Properties = map[string]string{
		"security.protocol":                   "ssl",
		"enable.ssl.certificate.verification": "false",
		"ssl.certificate.location":            certFile,
		"ssl.key.location":                    keyFile,
	}

	write(keyFile, nil)
	if _, err := kafka.Open(t.Context(), cfg, kafka.Options{}); kafkasync.ClassOf(err) != kafkasync.Wait {
		t.Errorf("in the middle of a renewal: got %v, want a fault of class wait", err)
	}

	write(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
	notified, returned := startPublish(t, t.Context(), cfg, "products")
	for { // after the first second the cause may not be known yet
		reason := receive(t, notified, "a notification about TLS")
		if strings.Contains(reason.Error(), "correct the ssl.* properties") && kafkasync.Unreachable(reason) {
			break
		}
	}

	write(certFile, append(old, old...))
	err = receive(t, returned, "Publish")
	if kafkasync.ClassOf(err) != kafkasync.Wait ||
		!strings.Contains(err.Error(), "its certificate or key files have changed") {
		t.Errorf("once the file has changed: got %v, want a fault of class wait that names the change", err)
	}

	_, returned = startPublish(t, t.Context(), cfg, "products")
	if err := receive(t, returned, "Publish"); err != nil {
		t.Errorf("with the renewed certificate: got %v, want nil", err)
	}
}

func TestPublish_SuggestsCommandToGrantMissingACL(t *testing.T) {
	describe := allow(kmsg.ACLResourceTypeTopic, "*", kmsg.ACLOperationDescribe)
	idempotent := allow(kmsg.ACLResourceTypeCluster, "kafka-cluster", kmsg.ACLOperationIdempotentWrite)
	tests := []struct {
		name  string
		topic string
		acls  []kfake.ACL
		fix   string
	}{
		{
			"to write", "products",
			[]kfake.ACL{describe, idempotent},
			"--add --allow-principal 'User:cdc' --topic products --operation",
		},
		{
			"to create", "new",
			[]kfake.ACL{describe, idempotent},
			"--add --allow-principal 'User:cdc' --topic new --operation",
		},
		{
			"to be idempotent", "products",
			[]kfake.ACL{describe},
			"--add --allow-principal 'User:cdc' --cluster --operation IdempotentWrite",
		},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			_, cfg := startFake(t, kfake.EnableSASL(), kfake.EnableACLs(), kfake.SeedTopics(1, "products"),
				kfake.Superuser("PLAIN", "admin", "admin"), kfake.User("PLAIN", "cdc", secret, test.acls...))

			_, returned := startPublish(t, t.Context(), withCredentials(cfg), test.topic)
			err := receive(t, returned, "Publish")

			var fault *kafkasync.Fault
			if !errors.As(err, &fault) || fault.Class != kafkasync.Wait {
				t.Fatalf("got %v, want a fault of class wait", err)
			}
			if !strings.Contains(fault.Fix, test.fix) {
				t.Errorf("got fix %q, want %q in it", fault.Fix, test.fix)
			}
			if !strings.Contains(fault.Fix, " --command-config client.properties ") {
				t.Errorf("got fix %q, want a command that logs in", fault.Fix)
			}
		})
	}
}

func TestPublish_ExplainsBrokerRejections(t *testing.T) {
	for _, tt := range []struct {
		answer *kerr.Error
		class  kafkasync.Class
		fix    string
	}{
		{kerr.PolicyViolation, kafkasync.Retry, "lower the pipeline's backfill_rate"}, // Event Hubs throttles
		// Kafka 4, and a clock that is an hour ahead.
		{kerr.InvalidTimestamp, kafkasync.Wait, "synchronize the clock of this node"},
	} {
		t.Run(tt.answer.Message, func(t *testing.T) {
			cluster, cfg := startFake(t)
			cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: tt.answer, Count: -1})

			_, returned := startPublish(t, t.Context(), cfg, "products")
			_, got := kafkasync.FaultOf(receive(t, returned, "Publish"))
			if got.Class != tt.class || !strings.Contains(got.Fix, tt.fix) {
				t.Errorf("got %v of class %s, want class %s and the fix %q", &got, got.Class, tt.class, tt.fix)
			}
		})
	}
}

func TestPublish_ErrorOnOldBrokerNamesMinimumKafkaVersion(t *testing.T) {
	_, cfg := startFake(t, kfake.MaxVersions(kversion.V2_3_0()))
	cfg.Topics.Replication = -1
	_, returned := startPublish(t, t.Context(), cfg, "products")
	if err := receive(t, returned, "Publish"); err == nil || !strings.Contains(err.Error(), "use Kafka 2.4 or later") {
		t.Errorf("got %v, want the oldest Kafka that works", err)
	}
}

func TestAuthentication_OAuthBearerWithoutTokenProviderFails(t *testing.T) {
	_, cfg := startFake(t)
	cfg.Properties = map[string]string{"security.protocol": "sasl_plaintext", "sasl.mechanism": "OAUTHBEARER"}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	notified, returned := startPublish(t, ctx, cfg, "products")
	reason := receive(t, notified, "a notification about the login")
	for !strings.Contains(reason.Error(), "OAUTHBEARER") { // after the first second the cause may not be known yet
		reason = receive(t, notified, "a notification about the login")
	}
	if !strings.Contains(reason.Error(), "kafka.aws_iam_region") ||
		!strings.Contains(reason.Error(), "correct the sasl.* properties") {
		t.Errorf("got the notification %v, want the supported alternatives", reason)
	}

	cancel()
	_ = receive(t, returned, "Publish")
}
