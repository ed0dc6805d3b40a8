package delayer

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"

	"github.com/kafkasync/kafkasync/internal/kafka/group/grouptest"
	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

// Seen in librdkafka after a Kafka outage: one partition stalls without an error while all others
// continue.
func TestStalledPartition_MakesDelayerRejoinGroup(t *testing.T) {
	const delay = 5 * time.Second
	tests := []struct {
		name  string
		begin func(x *grouptest.Member) // called before the first event; the memory is locked
		later func(x *grouptest.Member) // called when all partitions are read
		says  string
	}{
		{"its records are not fetched", nil, func(x *grouptest.Member) {
			x.Feeds[rdkafka.KeyOf("products", 1)].Stuck = true
		}, "the Kafka client has fetched no record"},
		{"the member does not know that it has it", func(x *grouptest.Member) {
			for i, e := range x.Events {
				if a, ok := e.(rdkafka.Assigned); ok {
					a.Places = slices.DeleteFunc(a.Places, func(p rdkafka.Position) bool { return p.Partition == 1 })
					x.Events[i] = a
				}
			}
		}, nil, "no member of the consumer group is reading the partition"},
		{
			"commits are not answered", nil, func(x *grouptest.Member) { x.Ignored = true },
			"this node has been unable to commit offsets",
		},
		{
			"its client has lost all brokers", nil, func(x *grouptest.Member) { x.Deaf = true },
			"has lost its broker connections, although Kafka responds to other clients",
		},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, w *simulation) {
				w.topic("products", 3, delay)
				n := w.node(nil)
				first := true
				n.point = func(name string) error {
					if name == "Poll, before" && first {
						first = false
						n.seats[0].WithLock(func() {
							if test.begin != nil {
								test.begin(n.seats[0])
							}
						})
					}
					return nil
				}

				r := n.run(delay)
				w.sleep(5 * time.Second)
				n.seats[0].WithLock(func() {
					if test.later != nil {
						test.later(n.seats[0])
					}
				})

				w.send("products", 1, 60, delay)
				select {
				case err := <-r.done:
					if !strings.Contains(err.Error(), test.says) {
						t.Errorf("got the error %v, want %q", err, test.says)
					}
				case <-time.After(2 * time.Minute):
					t.Fatal("got no end of the run in two minutes, want an error")
				}

				again := n.run(delay)
				w.sleep(delay)
				again.stop()
				w.audit().assertCorrect(t)
			})
		})
	}
}

// A client never reads a renewed certificate.
func TestGroupMember_StopsOnTLSErrorAfterCertificateRenewal(t *testing.T) {
	cert := filepath.Join(t.TempDir(), "cert.pem")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(cert, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write("old")
	files := rdkafka.HashCredentialFiles(map[string]string{"ssl.certificate.location": cert})
	quiet, found := slog.New(slog.DiscardHandler), make(chan offsetPoll, 1)
	m := &groupMember{log: quiet, status: newStatus(quiet), files: files}
	s := &offsetPoller{files: files, results: found, wake: func() {}}
	refused := ck.NewError(ck.ErrSsl, "certificate expired", false)

	if err := m.reportKafkaError(t.Context(), refused); err != nil {
		t.Errorf("before the renewal: got %v, want nil", err)
	}
	s.stopMemberIfClientUnusable(t.Context(), refused)
	if len(found) != 0 {
		t.Error("before the renewal: got a stop after a failed offset poll, want none")
	}

	write("new")
	if err := m.reportKafkaError(t.Context(), refused); !errors.Is(err, refused) {
		t.Errorf("after the renewal: got %v, want the TLS error", err)
	}

	s.stopMemberIfClientUnusable(t.Context(), refused)
	select {
	case got := <-found:
		if err := m.applyOffsetPoll(t.Context(), got); !errors.Is(err, refused) {
			t.Errorf("after a failed offset poll: got %v, want the TLS error", err)
		}
	default:
		t.Error("after the renewal: got no stop after a failed offset poll, want one")
	}
}

// After an authentication failure, librdkafka reports that all brokers are down.
func TestStatus_BrokersDownErrorDoesNotReplaceAuthenticationError(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	m := &groupMember{log: quiet, status: newStatus(quiet)}
	for _, code := range []ck.ErrorCode{ck.ErrAuthentication, ck.ErrAllBrokersDown} {
		if err := m.reportKafkaError(t.Context(), ck.NewError(code, "", false)); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := m.status.Snapshot(); err == nil || !strings.Contains(err.Error(), "rejects the credentials") {
		t.Errorf("got %v, want an authentication error", err)
	}
}
