package main_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devfake"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func TestConsumerCommand_ShowsLagAndResetsOffsets(t *testing.T) {
	t.Parallel()

	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "products", "other"))
	if err != nil {
		t.Fatalf("starting a Kafka: %v", err)
	}
	t.Cleanup(cluster.Close)
	devfake.MakePartitionsLeaderless(t, cluster, "other", 0) // which the consumer does not read
	broker := cluster.ListenAddrs()[0]

	got := runCommand(t.Context(), "consumer", "lag", "indexer", "--brokers", broker)
	if got.exit != 1 || !strings.Contains(got.stderr, "the consumer group indexer has no committed offsets") {
		t.Errorf("unknown consumer: got %+v, want a failure that says so", got)
	}

	publish(t, broker, messages()[:4])
	run, cancel := context.WithCancel(t.Context())
	c, err := consumer.New(consumer.Config{Brokers: []string{broker}, Topics: []string{"products"}, Name: "indexer"})
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		ended <- c.Run(run, consumer.HandlerFunc(func(context.Context, []kafkasync.Message) error { return nil }))
	}()

	for done := false; !done; {
		p := c.Status().Partitions
		done = len(p) == 1 && p[0].Done == 4
		select {
		case <-time.After(10 * time.Millisecond):
		case err := <-ended:
			t.Fatalf("the consumer has ended: %v", err)
		}
	}

	got = runCommand(t.Context(), "consumer", "reset", "indexer", "--brokers", broker, "--to", "earliest", "--yes")
	if got.exit != 1 || !strings.Contains(got.stderr, "stop all of the consumer's processes") {
		t.Errorf("reset of a running consumer: got %+v, want a failure with a fix", got)
	}

	cancel()
	_ = <-ended
	publish(t, broker, messages()[4:6])

	got = runCommand(t.Context(), "consumer", "lag", "indexer", "-c", configFileWithBroker(t, broker))
	want := "TOPIC     PARTITION  DONE  END  BEHIND\nproducts  0          4     6    2\n\n" +
		"Total lag: 2 messages in 1 partition.\n"
	if got.exit != 0 || got.stdout != want {
		t.Errorf("got %+v, want\n%s", got, want)
	}

	got = runCommand(t.Context(), "consumer", "reset", "indexer", "--brokers", broker, "--to", "earliest")
	if got.exit != 1 || !strings.Contains(got.stdout, "Total lag: 2 messages") ||
		!strings.Contains(got.stderr, "Nothing was changed") {
		t.Errorf("without --yes: got %+v, want the current lag and exit status 1", got)
	}

	got = runCommand(t.Context(), "consumer", "reset", "indexer",
		"--brokers", broker, "--to", "earliest", "--yes", "--json")
	var lines []map[string]any
	err = json.Unmarshal([]byte(got.stdout), &lines)
	if got.exit != 0 || err != nil || len(lines) != 1 || lines[0]["behind"] != 6.0 || lines[0]["done"] != 0.0 {
		t.Errorf("got %+v, want one partition with 6 behind", got)
	}

	got = runCommand(t.Context(), "consumer", "reset", "indexer", "--brokers", broker,
		"--to", "2100-01-01T00:00:00Z", "--topic", "products", "--yes")
	if got.exit != 0 || !strings.Contains(got.stdout, "Total lag: 0 messages") {
		t.Errorf("reset to a future time: got %+v, want no lag", got)
	}

	devfake.MakePartitionsLeaderless(t, cluster, "products", 0)
	got = runCommand(t.Context(), "consumer", "lag", "indexer", "--brokers", broker)
	want = "products  0          6     no leader  not known\n\n" +
		"Total lag: at least 0 messages; the lag is unknown in 1 partition without a leader.\n"
	if got.exit != 1 || !strings.HasSuffix(got.stdout, want) {
		t.Errorf("without a leader: got %+v, want exit status 1 and\n%s", got, want)
	}

	got = runCommand(t.Context(), "consumer", "lag", "indexer", "--brokers", broker, "--json")
	err = json.Unmarshal([]byte(got.stdout), &lines)
	if got.exit != 1 || err != nil || lines[0]["behind"] != 0.0 || lines[0]["end"] != -1.0 {
		t.Errorf("without a leader: got %+v, want exit status 1, behind 0 and end -1", got)
	}

	for _, to := range []string{"yesterday", "", "1960-01-01T00:00:00Z"} {
		got := runCommand(t.Context(), "consumer", "reset", "indexer", "--brokers", broker, "--to", to)
		if got.exit != 2 || !strings.Contains(got.stderr, "--to must be earliest, latest, or a time") {
			t.Errorf("--to %q: got %+v, want wrong usage", to, got)
		}
	}
}

func TestKafka_RejectedCredentialsAreNotReportedAsOutage(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.EnableSASL(),
		kfake.Superuser("PLAIN", "shop", "another"))
	if err != nil {
		t.Fatalf("starting a Kafka: %v", err)
	}
	t.Cleanup(cluster.Close)

	path := writeTempFile(t, "kafkasync.yaml", `
kafka:
  brokers: ['`+cluster.ListenAddrs()[0]+`']
  config: {security.protocol: sasl_plaintext, sasl.mechanism: PLAIN, sasl.username: shop, sasl.password: hunter2}
pipelines:
  - {name: shop, source: {postgres: {url: 'postgres://cdc@127.0.0.1/shop'}}, tables: [{match: public.products}]}
`)
	cfg, err := config.Load(path)
	if err != nil {
		t.Fatal(err)
	}

	said := make(chan string, 2)
	ask := func(question func(context.Context) string) {
		// On a busy machine, an attempt may time out before the broker rejects it.
		var got string
		end := time.Now().Add(time.Minute)
		for !strings.Contains(got, "rejects the credentials") && time.Now().Before(end) {
			// Long enough for the rejection. Without a timeout, the call takes 10 seconds.
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			got = question(ctx)
			cancel()
		}
		said <- got
	}

	go ask(func(ctx context.Context) string {
		return "consumer lag: " + runCommand(ctx, "consumer", "lag", "indexer", "-c", path).stderr
	})
	go ask(func(ctx context.Context) string {
		unanswered := ck.NewError(ck.ErrTimedOut, "no broker has responded", false)
		options := tail.Options{Brokers: cfg.Kafka.Brokers, Properties: cfg.Kafka.Properties}
		return "consume: " + main.ExplainReadError(ctx, options, unanswered).Error()
	})

	for range 2 {
		got := <-said
		if !strings.Contains(got, "rejects the credentials") ||
			!strings.Contains(got, "correct the sasl.* properties") {
			t.Errorf("got %q, want the rejected login and its fix", got)
		}
	}
}

func publish(t *testing.T, broker string, msgs []kafkasync.Message) {
	t.Helper()
	sink, err := kafka.Open(t.Context(), kafka.Config{Brokers: []string{broker}}, kafka.Options{})
	if err != nil {
		t.Fatalf("opening the sink: %v", err)
	}
	defer sink.Close()
	if err := sink.Publish(t.Context(), msgs); err != nil {
		t.Fatalf("publishing: %v", err)
	}
}
