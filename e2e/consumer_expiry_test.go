package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestExpiredOffsets_AreReportedUntilRebuildOrForget(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	devtest.InstallComponents(t, devstack.ComponentKafka)
	kafka, err := devstack.StartKafka(t.Context(), devstack.KafkaConfig{
		Settings: map[string]string{"offsets.retention.minutes": "1", "offsets.retention.check.interval.ms": "1000"},
	})
	must(t, err)
	t.Cleanup(func() { noError(t, kafka.Close()) })

	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)", "INSERT INTO products SELECT generate_series(1, 10)")
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", kafka.Brokers()),
		pipelineText("expiry", url, "- {match: public.products, topic: products, delay: 0}"))
	s.start(t).awaitState(t, "streaming")

	awaitStatus := func(t *testing.T, parts ...string) {
		t.Helper()
		eventually(t, 3*time.Minute, func() string {
			out, _, _ := s.command(t, "status")
			for _, part := range parts {
				if !strings.Contains(out, part) {
					return fmt.Sprintf("got the status %q, want %q", out, part)
				}
			}
			return ""
		})
	}
	run := func(args ...string) {
		if out, errs, code := s.command(t, args...); code != 0 {
			t.Fatalf("%s: got exit status %d, want 0:\n%s%s", args, code, out, errs)
		}
	}
	config := func(name string) consumer.Config {
		return consumer.Config{Brokers: []string{kafka.Brokers()}, Topics: []string{"products"}, Name: name}
	}

	t.Run("consumers run, and then stop", func(t *testing.T) {
		startConsumer(t, config("indexer"), func([]kafkasync.Message) {})
		startConsumer(t, config("retired"), func([]kafkasync.Message) {})
		awaitStatus(t, "indexer", "retired")
	})
	awaitStatus(t, "kafkasync consumer rebuild indexer", "kafkasync consumer forget retired")

	startConsumer(t, config("indexer"), func([]kafkasync.Message) {})
	awaitStatus(t, "Consumer indexer may have missed changes")

	run("consumer", "forget", "retired")
	run("consumer", "rebuild", "indexer")
	awaitStatus(t, "All is well")
}
