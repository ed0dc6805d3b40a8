package kafka

import (
	"log/slog"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka/rdkafkatest"
)

// InjectFatal makes librdkafka raise the idempotent producer's fatal error for a sequence number
// out of order.
func (s *Sink) InjectFatal(t *testing.T) {
	t.Helper()
	rdkafkatest.RaiseFatal(s.producer, ck.ErrOutOfOrderSequenceNumber)
}

// ForgetPartitions makes the sink use a topic whose partitions librdkafka does not know, as after
// an outage of more than metadata.max.age.ms.
func (s *Sink) ForgetPartitions(t *testing.T, name string) {
	t.Helper()
	topic, err := s.producer.Topic(name)
	if err != nil {
		t.Fatal(err)
	}
	s.topics[name] = topic
}

// ReconnectAdmin makes the admin client log in again, as after its connections were idle. The
// producer keeps its connections.
func (s *Sink) ReconnectAdmin(t *testing.T) {
	t.Helper()
	admin, err := s.cfg.openAdmin()
	if err != nil {
		t.Fatal(err)
	}
	s.admin.Close()
	s.admin.Admin = admin
}

// BytesInFlight returns the size of the unacknowledged records.
func (s *Sink) BytesInFlight() int64 { return s.window.held.Load() }

// ForwardLogs logs lines of librdkafka as the watcher of one sink does.
func ForwardLogs(log *slog.Logger, lines []ck.LogEvent) {
	j := logForwarder{log: log}
	for _, line := range lines {
		j.forward(line)
	}
}

// Producer returns librdkafka's properties.
func (c Config) Producer() map[string]string { return c.producerProperties(DefaultInFlight) }

// FindMissingACL exports findMissingACL, because the tests' broker has no authorizer.
func FindMissingACL(allowed []ck.ACLOperation, t Topic) (what, why string) {
	return findMissingACL(allowed, t)
}

// SameHeadersExceptSeq exports sameHeadersExceptSeq.
func SameHeadersExceptSeq(m, before *kafkasync.Message) bool { return sameHeadersExceptSeq(m, before) }

// ExpireClockSample makes the next wide batch sample the brokers' clock.
func (s *Sink) ExpireClockSample() { s.wide.sampled = time.Time{} }
