package consumer_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/consumertest"
)

// truncatingSync is sync with a Truncate.
func (v *versioned) truncatingSync() consumer.Sync[int64, string] {
	s := v.sync()
	s.Truncate = func(_ context.Context, version int64) error {
		maps.DeleteFunc(v.rows, func(id int64, _ string) bool { return v.version[id] < version })
		return nil
	}
	return s
}

// fromPipeline returns a message of a pipeline. All messages go to partition 1, so none run
// concurrently.
func fromPipeline(pipeline string, m kafkasync.Message) kafkasync.Message {
	m.Topic, m.Partition, m.Pipeline = "products", 1, pipeline
	return m
}

func TestPipelines_TruncateAndSweepConcernOnlyTheirShard(t *testing.T) {
	for name, tt := range map[string]struct {
		last    kafkasync.Message
		between func(k *consumertest.Kafka)
	}{
		"truncate":                 {change(kafkasync.Truncated, 0, 100), func(*consumertest.Kafka) {}},
		"sweep":                    {sweep(9, 100), func(*consumertest.Kafka) {}},
		"truncate after a restart": {change(kafkasync.Truncated, 0, 100), (*consumertest.Kafka).Restart},
		"sweep after a rebalance": {sweep(9, 100), func(k *consumertest.Kafka) {
			k.Revoke("products", 1)
			k.Pass(time.Minute)
			k.Assign("products", 1)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			eu, us := newVersioned(), newVersioned()
			eu.primary[1], us.primary[1] = "of eu", "of us"
			shards := consumer.Pipelines{
				"eu": eu.truncatingSync(),
				"us": consumer.Tables{"public.products": us.truncatingSync()},
			}

			consumertest.Run(t, consumer.Config{Topics: []string{"products"}}, shards, func(k *consumertest.Kafka) {
				k.Publish(fromPipeline("eu", change(kafkasync.Created, 1, 20)),
					fromPipeline("us", change(kafkasync.Created, 1, 10)))
				if eu.rows[1] != "of eu" || us.rows[1] != "of us" {
					t.Fatalf("got %v and %v, want each shard's own row", eu.rows, us.rows)
				}

				clear(eu.primary)
				k.Pass(time.Minute)
				tt.between(k)
				k.Publish(fromPipeline("eu", tt.last))
				k.Pass(time.Minute)
				k.WantCommitted("products", 1, 3)
			})

			if len(eu.rows) > 0 || us.rows[1] != "of us" {
				t.Errorf("got %v and %v, want only the row of us", eu.rows, us.rows)
			}
		})
	}
}

func TestPipelines_FailsMessageOfUnknownPipeline(t *testing.T) {
	eu := newVersioned()
	eu.primary[1] = "of eu"
	cfg := consumer.Config{Topics: []string{"products"}, DeadLetters: "dead"}

	consumertest.Run(t, cfg, consumer.Pipelines{"eu": eu.truncatingSync()}, func(k *consumertest.Kafka) {
		k.Publish(fromPipeline("eu", change(kafkasync.Created, 1, 10)),
			fromPipeline("us", change(kafkasync.Truncated, 0, 20)))
		k.Pass(5 * time.Minute)

		dead := k.DeadLetters()
		if len(eu.rows) != 1 || len(dead) != 1 ||
			!strings.Contains(dead[0].Headers["dead-error"], "no handler for the pipeline us") {
			t.Errorf("got the rows %v and the dead letters %v, want the row kept, and the truncate as a dead letter",
				eu.rows, dead)
		}
	})
}

func TestPipelines_InvalidOnesAreRefused(t *testing.T) {
	valid := consumer.Pipelines{"eu": newVersioned().sync()}
	offsets := func(context.Context, string, int32) (consumer.StoredOffset, error) {
		return consumer.StoredOffset{}, nil
	}

	for want, tt := range map[string]struct {
		cfg consumer.Config
		h   consumer.Pipelines
	}{
		"Pipelines is empty":                        {},
		"the handler of pipeline eu is nil":         {h: consumer.Pipelines{"eu": nil}},
		"pipeline eu: consumer: Tables is empty":    {h: consumer.Pipelines{"eu": consumer.Tables{}}},
		"Pipelines cannot be used with Config.Load": {consumer.Config{LoadOffset: offsets}, valid},
	} {
		tt.cfg.Brokers, tt.cfg.Topics, tt.cfg.Name = []string{"127.0.0.1:1"}, []string{"products"}, "test"
		c, err := consumer.New(tt.cfg)
		if err == nil {
			err = c.Run(t.Context(), tt.h)
		}

		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

// Isolate tells a bad row from an outage by loading a row that it has seen. The rows of a busy
// shard must not displace those of a quiet one.
func TestPipelines_IsolateKeepsWitnessesOfEachShard(t *testing.T) {
	const bad = 2
	quiet, busy := newVersioned(), newVersioned()
	ofQuiet, ofBusy := quiet.sync(), busy.sync()
	ofQuiet.Isolate, ofBusy.Isolate = true, true

	ofQuiet.Load = func(_ context.Context, ids []int64) (map[int64]string, error) {
		switch {
		case slices.Contains(ids, bad):
			return nil, errors.New("cannot scan NULL")
		case slices.Contains(ids, 1):
			return map[int64]string{1: "good"}, nil
		}
		return map[int64]string{}, nil
	}

	cfg := consumer.Config{Topics: []string{"products"}, DeadLetters: "dead"}
	consumertest.Run(t, cfg, consumer.Pipelines{"quiet": ofQuiet, "busy": ofBusy}, func(k *consumertest.Kafka) {
		k.Publish(fromPipeline("quiet", change(kafkasync.Created, 1, 1)))
		for id := int64(100); id < 120; id++ {
			busy.primary[id] = "good"
			k.Publish(fromPipeline("busy", change(kafkasync.Created, id, id)))
		}

		k.Publish(fromPipeline("quiet", change(kafkasync.Created, bad, 2)))
		k.Pass(5 * time.Minute)
		if got := len(k.DeadLetters()); got != 1 {
			t.Errorf("got %d dead letters, want the bad row", got)
		}
	})
}

func TestSync_FollowsRenamedPipelineAndWarnsOnceOfMixedBatch(t *testing.T) {
	v, log := newVersioned(), &syncBuffer{}
	v.primary[1], v.primary[2] = "one", "two"
	cfg := consumer.Config{Topics: []string{"products"}, Logger: slog.New(slog.NewTextHandler(log, nil))}

	consumertest.Run(t, cfg, v.truncatingSync(), func(k *consumertest.Kafka) {
		for range 2 {
			k.Publish(fromPipeline("old", change(kafkasync.Created, 1, 10)),
				fromPipeline("new", change(kafkasync.Created, 2, 20)))
		}
		if len(v.rows) != 2 {
			t.Errorf("got %v, want the rows of both names", v.rows)
		}

		k.Publish(fromPipeline("new", change(kafkasync.Truncated, 0, 30)))
	})

	if n := strings.Count(log.String(), "consumer.Pipelines"); n != 1 || len(v.rows) > 0 {
		t.Errorf("got the rows %v and %d warnings, want no rows and one warning:\n%s", v.rows, n, log)
	}
}
