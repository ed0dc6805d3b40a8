package consumer

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devaws"
)

// shortDeadlineContext is a context that gives each request to Kafka half a second, and does not
// end.
type shortDeadlineContext struct {
	context.Context //nolint:containedctx // it implements a context
}

func (shortDeadlineContext) Deadline() (time.Time, bool) {
	return time.Now().Add(500 * time.Millisecond), true
}

// untilRefused calls try for up to a minute, until it returns an authentication error. On a busy
// machine an attempt may time out before the broker rejects it.
func untilRefused(try func() error) error {
	for until := time.Now().Add(time.Minute); ; {
		if err := try(); err == nil || strings.Contains(err.Error(), "rejects the credentials") ||
			time.Now().After(until) {
			return err
		}
	}
}

// A consumer first fetches its topics with an admin client, which only times out if authentication
// fails.
func TestAuthentication_FailureIsNotReportedAsOutage(t *testing.T) {
	unanswered := ck.NewError(ck.ErrTimedOut, "no broker has responded", false)
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(),
		kfake.Superuser("PLAIN", "shop", "another"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	cfg := Config{Brokers: cluster.ListenAddrs(), Topics: []string{"products"}, Name: "indexer"}
	cfg.Kafka = map[string]string{
		"security.protocol": "sasl_plaintext",
		"sasl.mechanism":    "PLAIN",
		"sasl.username":     "shop",
		"sasl.password":     "hunter2",
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	found := untilRefused(func() error {
		return c.cfg.explainKafkaError((&kafkaBroker{c.cfg}).diagnoseTimeout(t.Context(), unanswered))
	})
	if !strings.Contains(found.Error(), "rejects the credentials") ||
		!strings.Contains(found.Error(), "correct the sasl.* properties") || !isTransient(found) {
		t.Errorf("got %v, want a transient authentication error", found)
	}

	found = untilRefused(func() error {
		// What Run does first with Config.DeadLetters.
		_, _, err := (&kafkaBroker{c.cfg}).OpenDeadLetters(shortDeadlineContext{t.Context()}, "dead-letters")
		return c.cfg.explainKafkaError(err)
	})
	if !strings.Contains(found.Error(), "rejects the credentials") || !isTransient(found) {
		t.Errorf("dead-letter topic: got %v, want a transient authentication error", found)
	}

	cluster.Close()
	found = c.cfg.explainKafkaError((&kafkaBroker{c.cfg}).diagnoseTimeout(t.Context(), unanswered))
	if !strings.Contains(found.Error(), "is unreachable") || !isTransient(found) {
		t.Errorf("while Kafka is down: got %v, want a transient error that says unreachable", found)
	}
}

// Every client of the package must get tokens: the member, the admin clients, the observer and the
// producer.
func TestOAuthToken_AuthenticatesEveryKafkaClient(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products", "dead"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	expires := time.Now().Add(time.Hour)
	devaws.RequireOAuthBearerTokens(cluster, func(token string) (time.Time, error) {
		if token != "sesame" {
			return expires, errors.New("wrong token")
		}
		return expires, nil
	})

	cfg := Config{
		Brokers:     cluster.ListenAddrs(),
		Topics:      []string{"products"},
		Name:        "indexer",
		DeadLetters: "dead",
		Logger:      slog.New(slog.DiscardHandler),
		Token:       func(context.Context) (string, time.Time, error) { return "sesame", expires, nil },
	}
	if _, err := New(cfg); err == nil || !strings.Contains(err.Error(), "security.protocol must be SASL_SSL") {
		t.Errorf("without SASL: got %v, want an error that asks for SASL_SSL", err)
	}

	cfg.Kafka = map[string]string{"security.protocol": "sasl_plaintext", "sasl.mechanism": "OAUTHBEARER"}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	// A record without headers cannot be decoded, and goes to the dead-letter topic.
	if err := Redrive(ctx, cfg, []DeadLetter{{Topic: "products", Key: []byte("1")}}); err != nil {
		t.Fatal(err)
	}

	ended := make(chan error)
	go func() {
		ended <- c.Run(ctx, HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil }))
	}()
	if err := Barrier(ctx, cfg); err != nil || cluster.PartitionInfo("dead", 0).HighWatermark == 0 {
		t.Errorf("got %v, want the record in the dead-letter topic and its offset committed", err)
	}

	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("Run: got %v, want context.Canceled", err)
	}
}
