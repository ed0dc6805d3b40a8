package consumer

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync/internal/kafka/group/broker"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A Kafka client reads the ssl.* files only when it is created.
func TestCertRenewal_ReplacesClientThatUsesOldCertificate(t *testing.T) {
	t.Parallel()
	cert := filepath.Join(t.TempDir(), "cert.pem")
	writeFile(t, cert, "old")
	cfg := Config{Kafka: map[string]string{"security.protocol": "SSL"}}
	m := &groupMember{
		run:    &run{Consumer: &Consumer{cfg: cfg, log: slog.New(slog.DiscardHandler), status: new(status)}},
		warned: map[string]time.Time{},
		files:  rdkafka.HashCredentialFiles(map[string]string{"ssl.certificate.location": cert}),
	}

	refused := ck.NewError(ck.ErrTransport, "Receive failed: SSL routines::tlsv13 alert certificate expired", false)
	if err := m.reportKafkaError(t.Context(), refused); err != nil {
		t.Errorf("before the renewal: got %v, want nil", err)
	}
	if err := m.status.snapshot().Err; err == nil ||
		!strings.Contains(err.Error(),
			"if Kafka rejects the client certificate, correct the ssl.* properties in Config.Kafka") {
		t.Errorf("got the status %v, want advice about the client certificate", err)
	}

	writeFile(t, cert, "new")
	if err := m.reportKafkaError(t.Context(), refused); !errors.As(err, new(*rejoinError)) || !isTransient(err) {
		t.Errorf("after the renewal: got %v, want the consumer to rejoin", err)
	}
}

func TestCertRenewal_DeadLetterProducerUsesNewCertificate(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "dead"))
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()

	keytab := filepath.Join(t.TempDir(), "keytab") // stands for any file: without TLS, librdkafka does not read it
	writeFile(t, keytab, "old")
	cfg := Config{
		Brokers: cluster.ListenAddrs(),
		Topics:  []string{"products"},
		Name:    "indexer",
		Kafka:   map[string]string{"sasl.kerberos.keytab": keytab},
	}
	opened, _, err := (&kafkaBroker{cfg}).OpenDeadLetters(t.Context(), "dead")
	if err != nil {
		t.Fatal(err)
	}
	s := opened.(*kafkaSender)
	defer s.Close()

	tooLarge := []broker.Record{{Value: make([]byte, 2<<20)}} // librdkafka refuses it at once
	first := s.producer
	if err := s.Send(t.Context(), tooLarge); err == nil || s.producer != first {
		t.Errorf("before the renewal: got %v, want an error and the same producer", err)
	}

	writeFile(t, keytab, "new")
	if err := s.Send(t.Context(), tooLarge); err == nil || s.producer == first {
		t.Errorf("after the renewal: got %v, want an error and a new producer", err)
	}

	if err := s.Send(t.Context(), []broker.Record{{Value: []byte("{}")}}); err != nil {
		t.Errorf("with the new producer: got %v, want nil", err)
	}
}

// Halfway through a renewal, a certificate does not match its key.
func TestCertRenewal_MismatchedCertAndKeyDoNotStopConsumer(t *testing.T) {
	t.Parallel()
	cert := filepath.Join(t.TempDir(), "cert.pem")
	writeFile(t, cert, "half of it")
	c, err := New(Config{
		Brokers: []string{"127.0.0.1:0"}, Topics: []string{"products"}, Name: "indexer",
		Kafka: map[string]string{"security.protocol": "ssl", "ssl.certificate.location": cert},
	})
	if err != nil {
		t.Fatal(err)
	}

	_, _, err = c.broker.Join(t.Context())
	if err == nil || c.isCertRenewalError(err) {
		t.Errorf("at the start: got %v, want an error that ends Run", err)
	}

	c.missing = []string{} // it has joined before
	if !c.isCertRenewalError(err) {
		t.Errorf("after a join: got the permanent error %v, want a renewal error", err)
	}
}
