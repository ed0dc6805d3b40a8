package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// pickyIndex is a destination that refuses the row 13 until it is fixed.
type pickyIndex struct {
	fixed  atomic.Bool
	stored sync.Map
}

func (x *pickyIndex) count() (rows int) {
	for range x.stored.Range {
		rows++
	}
	return rows
}

func (x *pickyIndex) handler() consumer.Handler {
	return consumer.Sync[int, bool]{
		Table:     "public.products",
		KeepStale: true,
		Load: func(_ context.Context, ids []int) (map[int]bool, error) {
			rows := map[int]bool{}
			for _, id := range ids {
				rows[id] = true
			}
			return rows, nil
		},
		Upsert: func(_ context.Context, found []consumer.Item[int, bool]) (err error) {
			for _, row := range found {
				if row.ID == 13 && !x.fixed.Load() {
					err = errors.Join(err, consumer.Rejected(row.Message, errors.New("the mapping refuses it")))
				} else {
					x.stored.Store(row.ID, true)
				}
			}
			return err
		},
		Delete: func(context.Context, []consumer.Ref[int]) error { return nil },
	}
}

// run runs a consumer until the test ends.
func (x *pickyIndex) run(t *testing.T, cfg consumer.Config) {
	cfg.Logger = slog.New(slog.DiscardHandler)
	c, err := consumer.New(cfg)
	must(t, err)

	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		if err := c.Run(t.Context(), x.handler()); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v from the consumer, want it to run", err)
		}
	})
}

// deleteAllRecords does what a topic's retention does.
func deleteAllRecords(t *testing.T, brokers string, partitions []consumer.PartitionLag) {
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers))
	must(t, err)
	defer client.Close()

	request := kmsg.NewPtrDeleteRecordsRequest()
	request.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: partitions[0].Topic}}
	for _, p := range partitions {
		one := kmsg.DeleteRecordsRequestTopicPartition{Partition: p.Partition, Offset: p.End}
		request.Topics[0].Partitions = append(request.Topics[0].Partitions, one)
	}

	_, err = request.RequestWith(t.Context(), client)
	must(t, err)
}

// defaultProductsPipeline returns a pipeline with one rule. more holds further keys of that rule.
func defaultProductsPipeline(name, url, topic, more string) string {
	return fmt.Sprintf("- name: %s\n  source: {postgres: {url: %q}}\n  tables:\n    - {match: public.products, topic: %s%s}\n",
		name, url, topic, more)
}

func TestLateConsumer_IsRebuiltAndItsBadRowIsReported(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	brokers := devtest.Kafka(t).Brokers()
	topic := devtest.Topic(t)
	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)", "INSERT INTO products SELECT generate_series(1, 50)")

	// Unlike a retention, the test deletes records within seconds. If the delayer had not fetched
	// them by then, the status would rightly report their delay messages as lost.
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers),
		defaultProductsPipeline("late", url, topic, ", delay: 0"))
	s.start(t).awaitState(t, "streaming")

	awaitStatus := func(parts ...string) {
		t.Helper()
		eventually(t, 2*time.Minute, func() string {
			out, _, _ := s.command(t, "status")
			return missingText("the status", out, parts...)
		})
	}
	awaitStatus("All is well")

	cfg := consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic + "-indexer", DeadLetters: topic + "-dead"}
	partitions, err := consumer.Lag(t.Context(), cfg)
	must(t, err)
	deleteAllRecords(t, brokers, partitions)

	var index pickyIndex
	index.run(t, cfg)
	awaitStatus("has open dead letters for 1 row", "kafkasync dlq redrive "+cfg.DeadLetters)

	index.fixed.Store(true)
	s.mustRun(t, "dlq", "redrive", cfg.DeadLetters, "--consumer", cfg.Name, "--yes")
	awaitStatus("All is well", "is caught up")
	if got := index.count(); got != 50 {
		t.Errorf("got %d rows, want 50", got)
	}
}

func TestStoppedConsumer_LagsByTheAgeOfItsOldestChange(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	brokers := devtest.Kafka(t).Brokers()
	topic := devtest.Topic(t)
	url := devtest.Database(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)", "INSERT INTO products VALUES (1)")

	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers),
		defaultProductsPipeline("stopped", url, topic, ""))
	s.start(t).awaitState(t, "streaming")

	cfg := consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic + "-indexer"}
	_, err := consumer.Reset(t.Context(), cfg, consumer.Earliest())
	must(t, err)

	eventually(t, 2*time.Minute, func() string {
		out, _, _ := s.command(t, "status", "--json")

		var status api.Status
		must(t, json.Unmarshal([]byte(out), &status))
		for _, c := range status.Consumers {
			if c.Group == cfg.Name && c.LagSeconds != nil && *c.LagSeconds > 0 && c.Stalled != nil && c.Stalled.Key == "1" {
				return ""
			}
		}
		return fmt.Sprintf("got the consumers %+v, want a lag, and the row 1", status.Consumers)
	})
}
