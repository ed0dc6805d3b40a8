package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/kafkasync/kafkasync"
	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

func messages() []kafkasync.Message {
	committed := time.Date(2026, 11, 21, 10, 30, 0, 250e6, time.UTC)
	base := kafkasync.Message{
		Topic: "products", Partition: 3, Offset: 1234, Key: []byte("42"),
		Value: []byte(`{"id":42}`), Op: kafkasync.Updated,
		Pipeline: "shop", Table: "public.products", Seq: 1763721000250000, Committed: committed, Pos: "0/16B3748",
	}
	with := func(change func(*kafkasync.Message)) kafkasync.Message {
		m := base
		change(&m)
		return m
	}

	return []kafkasync.Message{
		with(func(m *kafkasync.Message) { m.Delay = 5 * time.Minute }),
		with(func(m *kafkasync.Message) { m.Delayed, m.Pos = 5*time.Minute, "" }),
		with(func(m *kafkasync.Message) {
			m.Op, m.Key, m.Value = kafkasync.Created, []byte(`["a<b",7]`), []byte(`{"tenant":"a<b","line":7}`)
		}),
		with(func(m *kafkasync.Message) { m.Op = kafkasync.Deleted }),
		with(func(m *kafkasync.Message) { m.Op, m.Value = kafkasync.Deleted, nil }),
		with(func(m *kafkasync.Message) { m.Op, m.Key, m.Value = kafkasync.Truncated, nil, []byte(`{"id":null}`) }),
		with(func(m *kafkasync.Message) { m.Op, m.Key = kafkasync.Refreshed, []byte("größe") }),
		with(func(m *kafkasync.Message) {
			m.Op, m.Pos, m.For, m.Sweep = kafkasync.Refreshed, "", "indexer", 1763721000240000
		}),
		with(func(m *kafkasync.Message) { m.Key = []byte("two\nlines\x1b[2J") }),
		with(func(m *kafkasync.Message) { m.Changes = []byte(`{"state":["open","paid"]}`) }),
		with(func(m *kafkasync.Message) { m.Changes = []byte("not JSON\n") }),
		// a record of another program
		{Topic: "products", Offset: 7, Value: []byte("not JSON\x00\xff")},
		{Topic: "products", Offset: 8, Key: []byte(""), Value: []byte("")},
	}
}

func TestConsume_OutputMatchesGoldenFiles(t *testing.T) {
	for name, write := range map[string]func(io.Writer, kafkasync.Message) error{
		"consume.txt": main.WriteMessage, "consume.jsonl": main.WriteMessageJSON,
	} {
		var out bytes.Buffer
		for _, m := range messages() {
			if err := write(&out, m); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}

		if got, want := strings.Count(out.String(), "\n"), len(messages()); got != want {
			t.Errorf("%s: got %d lines, want %d", name, got, want)
		}
		checkGolden(t, name, out.String())
	}
}

func TestConsume_EveryJSONLineIsObject(t *testing.T) {
	for _, m := range messages() {
		var out bytes.Buffer
		if err := main.WriteMessageJSON(&out, m); err != nil {
			t.Fatalf("writing %+v: %v", m, err)
		}

		var got struct {
			Topic  string
			Offset int64
			Value  any
			Seq    int64
		}
		if err := json.Unmarshal(out.Bytes(), &got); err != nil {
			t.Fatalf("reading %q: %v", out.String(), err)
		}

		if got.Topic != m.Topic || got.Offset != m.Offset || got.Seq != m.Seq ||
			(got.Value == nil) != (m.Value == nil) {
			t.Errorf("got %+v, want %+v", got, m)
		}
	}
}

func TestConsume_SucceedsWhenInterrupted(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	// With a group, the broker is not contacted before the first poll.
	got := runCommand(ctx, "consume", "products", "--brokers", devtest.FreeAddress(t), "--group", "g")
	if got.exit != 0 || got.stdout+got.stderr != "" {
		t.Errorf("got %+v, want success and nothing printed", got)
	}
}

func TestConsume_PrintsPublishedMessages(t *testing.T) {
	broker := startKafka(t)

	want := messages()[1:4]
	sink, err := kafka.Open(t.Context(), kafka.Config{Brokers: []string{broker}}, kafka.Options{})
	if err != nil {
		t.Fatalf("opening the sink: %v", err)
	}
	defer sink.Close()

	if err := sink.Publish(t.Context(), slices.Clone(want)); err != nil {
		t.Fatalf("publishing: %v", err)
	}

	var lines bytes.Buffer
	for i, m := range want {
		m.Partition, m.Offset = 0, int64(i)
		if err := main.WriteMessage(&lines, m); err != nil {
			t.Fatalf("writing %+v: %v", m, err)
		}
	}

	got := runCommand(t.Context(), "consume", "products", "--brokers", broker, "--from-beginning", "--limit", "3")
	if got.exit != 0 || got.stdout != lines.String() || got.stderr != "" {
		t.Errorf("got %+v, want %s", got, lines.String())
	}

	got = runCommand(t.Context(), "consume", "products", "-c", configFileWithBroker(t, broker),
		"--from-beginning", "--limit", "1", "--json")
	if got.exit != 0 || strings.Count(got.stdout, "\n") != 1 || !strings.Contains(got.stdout, `"offset":0,"key":"42"`) {
		t.Errorf("with the brokers of a file: got %+v, want one line of JSON", got)
	}

	got = runCommand(t.Context(), "consume", "nosuch", "--brokers", broker)
	if got.exit != 1 || !strings.Contains(got.stderr, "has no topic nosuch") ||
		!strings.Contains(got.stderr, "to fix: ") {
		t.Errorf("unknown topic: got %+v, want a failure with a fix", got)
	}
}

func TestConsume_MissingTopicNamesThoseThatExist(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1),
		kfake.SeedTopics(1, "orders", "kafkasync.store.public.film", "eu.actor", "us.actor", "__consumer_offsets"))
	if err != nil {
		t.Fatalf("starting a Kafka: %v", err)
	}
	defer cluster.Close()

	for typed, want := range map[string]string{
		"film":          "use the topic kafkasync.store.public.film;",
		"public.orders": "use the topic orders;",
		"ordres":        "use the topic orders;",
		"actor":         "use one of the topics eu.actor, us.actor;",
		"nosuch":        "use one of the topics eu.actor, kafkasync.store.public.film, orders, us.actor;",
	} {
		got := runCommand(t.Context(), "consume", typed, "--brokers", cluster.ListenAddrs()[0])
		if got.exit != 1 || !strings.Contains(strings.Join(strings.Fields(got.stderr), " "), want) {
			t.Errorf("%s: got %+v, want a failure with %q", typed, got, want)
		}
	}
}
