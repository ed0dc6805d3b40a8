package consumer

import (
	"context"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"
)

// hurried is a context that gives each request to Kafka half a second, and does not end.
type hurried struct {
	context.Context //nolint:containedctx // it implements a context
}

func (hurried) Deadline() (time.Time, bool) { return time.Now().Add(500 * time.Millisecond), true }

// untilRefused calls try until its error is a refused login, at most for a minute. On a busy machine a try may be over before the broker has refused.
func untilRefused(try func() error) error {
	for until := time.Now().Add(time.Minute); ; {
		if err := try(); err == nil || strings.Contains(err.Error(), "refuses the login") || time.Now().After(until) {
			return err
		}
	}
}

// An admin client, with which a consumer first asks for its topics, gets no answer if the login is refused.
func TestARefusedLoginIsNotCalledAnOutage(t *testing.T) {
	unanswered := ck.NewError(ck.ErrTimedOut, "no broker has answered", false)
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(), kfake.Superuser("PLAIN", "shop", "another"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	c, err := New(Config{Brokers: cluster.ListenAddrs(), Topics: []string{"products"}, Name: "indexer", Kafka: map[string]string{
		"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN", "sasl.username": "shop", "sasl.password": "hunter2",
	}})
	if err != nil {
		t.Fatal(err)
	}
	found := untilRefused(func() error { return c.cfg.explain((&kafka{c.cfg}).cause(t.Context(), unanswered)) })
	if !strings.Contains(found.Error(), "refuses the login") || !strings.Contains(found.Error(), "correct sasl.*") || !isTransient(found) {
		t.Errorf("got %v, want that the login is refused, and that Run goes on trying", found)
	}
	found = untilRefused(func() error {
		_, err := (&kafka{c.cfg}).OpenSender(hurried{t.Context()}, "dead-letters") // what Run does first with Config.DeadLetters
		return c.cfg.explain(err)
	})
	if !strings.Contains(found.Error(), "refuses the login") || !isTransient(found) {
		t.Errorf("got %v for the dead-letter topic, want that the login is refused, and that Run goes on trying", found)
	}
	cluster.Close()
	found = c.cfg.explain((&kafka{c.cfg}).cause(t.Context(), unanswered))
	if !strings.Contains(found.Error(), "is unreachable") || !isTransient(found) {
		t.Errorf("got %v once Kafka is away, want that it is unreachable", found)
	}
}
