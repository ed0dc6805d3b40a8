package consumer_test

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestConfig_InvalidSettingsAreExplained(t *testing.T) {
	tests := []struct {
		name string
		cfg  consumer.Config
		want []string
	}{
		{"nothing", consumer.Config{}, []string{"Name is empty", "Topics is []"}},
		{"no brokers", consumer.Config{Name: "a", Topics: []string{"b"}}, []string{`addresses such as "kafka1:9092"`}},
		{
			"a pattern",
			consumer.Config{Name: "a", Topics: []string{"^b.*"}},
			[]string{`regular expression "^b.*", but only literal topic names`},
		},
		{
			"sizes",
			consumer.Config{Name: "a", Topics: []string{"b"}, BatchSize: -1, Memory: 5},
			[]string{"BatchSize is -1", "Memory is 5 bytes, but must be at least 1048576"},
		},
		{
			"times",
			consumer.Config{Name: "a", Topics: []string{"b"}, RetryMin: 2, RetryMax: 1, Drain: -1},
			[]string{"RetryMin is 2ns and RetryMax is 1ns", "Drain is -1ns"},
		},
		{
			"properties that are ours",
			consumer.Config{Name: "a", Topics: []string{"b"}, Kafka: map[string]string{
				"group.id": "x", "enable.auto.commit": "true", "client.id": "fine",
			}},
			[]string{
				"Config.Kafka must not set group.id: set Config.Name instead",
				"Config.Kafka must not set enable.auto.commit, because the consumer's delivery guarantees",
			},
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := consumer.New(tt.cfg)
			if err == nil {
				t.Fatal("got no error, want an invalid config")
			}
			for _, want := range tt.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("got %q, want it to say %q", err, want)
				}
			}
		})
	}
}

func TestRun_FailsOnUnknownKafkaProperty(t *testing.T) {
	c, err := consumer.New(consumer.Config{
		Brokers: []string{"127.0.0.1:1"},
		Topics:  []string{"b"},
		Name:    "a",
		Kafka:   map[string]string{"no.such.thing": "1"},
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := c.Run(t.Context(), &recorder{}); kafkasync.ClassOf(err) != kafkasync.Stop ||
		!strings.Contains(err.Error(), "no.such.thing") {
		t.Errorf("got %v, want an error that names the property", err)
	}
}

// The library must not make an application compile packages that it does not need.
func TestImports_ExcludeRaftAndDatabaseDrivers(t *testing.T) {
	// Without consumer/metrics, which only applications with Prometheus import.
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", ".", "./consumertest").Output()
	if err != nil {
		t.Fatal(err)
	}

	deps := strings.Fields(string(out))
	if len(deps) < 50 {
		t.Fatalf("got %d packages from go list, want at least 50", len(deps))
	}

	for _, d := range deps {
		for _, bad := range []string{
			"hashicorp", "bbolt", "jackc", "go-mysql", "database/sql", "prometheus", "spf13", "franz-go", "goccy",
			"kafkasync/kafkasync/raftstate", "kafkasync/kafkasync/source",
			"kafkasync/kafkasync/internal/control/node", "kafkasync/kafkasync/internal/dev/devstack",
		} {
			if strings.Contains(d, bad) {
				t.Errorf("got the dependency %s, want consumer to build without it", d)
			}
		}
	}
}

func TestRun_StartsWhileKafkaIsDown(t *testing.T) {
	tier.Set(t, tier.Kafka)
	cfg := consumer.Config{
		Brokers: []string{"127.0.0.1:1"},
		Topics:  []string{"b"},
		Name:    "a",
		Kafka:   map[string]string{"socket.timeout.ms": "1000"},
	}
	c := run(t, cfg, &recorder{})
	eventually(t, "the status shows the outage", func() bool {
		err := c.Status().Err
		return err != nil && strings.Contains(err.Error(), "Kafka at 127.0.0.1:1 is unreachable")
	})

	began := time.Now()
	_ = c.end(t)
	if d := time.Since(began); d > 30*time.Second {
		t.Errorf("got a shutdown of %s, want at most 30 s", d)
	}
}
