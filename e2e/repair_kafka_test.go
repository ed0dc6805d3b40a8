package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// memoryIndex is an in-memory store that rejects older versions.
type memoryIndex struct {
	mu   sync.Mutex
	rows map[int64]memoryRow
}

type memoryRow struct {
	name    string
	version int64
	deleted bool
}

func (m *memoryIndex) put(id int64, row memoryRow) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if row.version >= m.rows[id].version {
		m.rows[id] = row
	}
}

func (m *memoryIndex) names() map[int64]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	names := map[int64]string{}
	for id, row := range m.rows {
		if !row.deleted {
			names[id] = row.name
		}
	}
	return names
}

func (m *memoryIndex) stale(_ context.Context, version int64) (ids []int64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, row := range m.rows {
		if !row.deleted && row.version < version {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// lossyKafka is a restorableKafka with a table and a consumer's copy of it.
type lossyKafka struct {
	*restorableKafka

	topic   string
	url     string
	sandbox *sandbox
	store   memoryIndex
}

// Every repair must happen without a command.
func TestAutoRepair_ResendsRowsAfterKafkaLosesMessages(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()

	url := devtest.Database(t)
	f := &lossyKafka{
		restorableKafka: startRestorableKafka(t),
		topic:           devtest.Topic(t),
		url:             url,
		store:           memoryIndex{rows: map[int64]memoryRow{}},
	}
	f.restart(t, func() { f.snapshot(t, "empty") })

	execute(t, url, "CREATE TABLE products (id bigint PRIMARY KEY, name text)",
		"INSERT INTO products SELECT i, 'product ' || i FROM generate_series(1, 300) i")

	// No delay messages: they would repair part of the loss too.
	f.sandbox = newSandbox(t, hurriedBuild, kafkaSection(f.kafka.Brokers(), 3),
		fmt.Sprintf("- name: lost\n  source: {postgres: {url: %q}}\n  tables:\n"+
			"    - {match: public.products, topic: %s, delay: 0}", url, f.topic))
	n := f.sandbox.start(t)
	n.awaitState(t, "streaming")
	f.follow(t)

	f.change(t, "empty")
	f.restart(t, func() { f.restore(t, "empty") })
	f.follow(t) // nothing is written, so only the periodic topic check can detect the loss

	f.change(t, "recreated")
	deleteTopic(t, f.kafka.Brokers(), f.topic)
	// the pipeline creates it again
	execute(t, url, "UPDATE products SET name = 'after the topic was deleted' WHERE id = 50")
	f.follow(t)

	f.restart(t, func() { f.snapshot(t, "earlier") })
	f.change(t, "cut back")
	f.restart(t, func() { f.restore(t, "earlier") })
	execute(t, url, "UPDATE products SET name = 'after the log was cut back' WHERE id = 51")
	f.follow(t)

	// A power failure: the node ends without a last checkpoint.
	f.restart(t, func() { f.snapshot(t, "synced") })
	f.change(t, "unsynced")
	n.kill(t)
	f.restart(t, func() { f.restore(t, "synced") })
	f.sandbox.start(t).awaitState(t, "streaming")
	f.follow(t)
}

// change updates and deletes rows, and waits until Kafka has acknowledged the messages. No consumer
// runs meanwhile.
func (k *lossyKafka) change(t *testing.T, what string) {
	t.Helper()
	execute(t, k.url, fmt.Sprintf("UPDATE products SET name = '%s' WHERE id %% 7 = 1", what),
		"DELETE FROM products WHERE id IN (SELECT id FROM products WHERE id > 60 ORDER BY id LIMIT 30)")
	awaitDrained(t, k.url, "kafkasync_lost")
}

// follow runs a consumer until its store equals the table and no gap is left.
func (k *lossyKafka) follow(t *testing.T) {
	t.Helper()
	c, err := consumer.New(consumer.Config{
		Brokers: []string{k.kafka.Brokers()}, Topics: []string{k.topic}, Name: k.topic + "-index",
	})
	if err != nil {
		t.Fatal(err)
	}

	ctx, end := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- c.Run(ctx, consumer.Sync[int64, string]{
			Table: "public.products",
			Load:  k.load,
			Upsert: func(_ context.Context, found []consumer.Item[int64, string]) error {
				for _, i := range found {
					k.store.put(i.ID, memoryRow{name: i.Row, version: i.Version})
				}
				return nil
			},
			Delete: func(_ context.Context, missing []consumer.Ref[int64]) error {
				for _, i := range missing {
					k.store.put(i.ID, memoryRow{version: i.Version, deleted: true})
				}
				return nil
			},
			Stale: k.store.stale,
		})
	}()

	eventually(t, 3*time.Minute, func() string {
		select {
		case err := <-ended:
			t.Fatalf("the consumer has ended: %v", err)
		default:
		}

		want, err := k.load(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if got := k.store.names(); !maps.Equal(got, want) {
			return fmt.Sprintf("got %d rows in the store, want them equal to the %d of the table", len(got), len(want))
		}
		if status, err := k.sandbox.status(t.Context()); err != nil || len(status.Gaps) > 0 {
			return fmt.Sprintf("got the gaps %+v (%v), want none once the store is equal", status.Gaps, err)
		}
		return ""
	})

	end()
	if err := <-ended; err != nil && !errors.Is(err, context.Canceled) {
		t.Errorf("ending the consumer: %v", err)
	}
}

// load returns the rows with the given IDs, or all rows if ids is nil.
func (k *lossyKafka) load(ctx context.Context, ids []int64) (map[int64]string, error) {
	conn, err := pgx.Connect(ctx, k.url)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()

	rows, err := conn.Query(ctx, "SELECT id, name FROM products WHERE $1::bigint[] IS NULL OR id = ANY($1)", ids)
	if err != nil {
		return nil, err
	}

	found := map[int64]string{}
	var id int64
	var name string
	_, err = pgx.ForEachRow(rows, []any{&id, &name}, func() error {
		found[id] = name
		return nil
	})
	return found, err
}

func deleteTopic(t testing.TB, brokers, name string) {
	t.Helper()
	client := newClient(t, brokers)
	defer client.Close()
	deleted := topicID(t, client, name)
	if deleted == [16]byte{} {
		t.Fatalf("there is no topic %s to delete", name)
	}

	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TopicNames = []string{name}
	topic := kmsg.NewDeleteTopicsRequestTopic()
	topic.Topic = new(name)
	req.Topics = append(req.Topics, topic)
	if _, err := req.RequestWith(t.Context(), client); err != nil {
		t.Fatalf("deleting topic %s: %v", name, err)
	}

	// Compare topic IDs: a node may recreate the topic before the test sees that it is gone.
	devtest.Until(t, time.Minute, "the topic "+name+" is gone", func() bool {
		return topicID(t, client, name) != deleted
	})
}

// topicID returns zero if there is no such topic.
func topicID(t testing.TB, client *kgo.Client, name string) [16]byte {
	t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation = false
	topic := kmsg.NewMetadataRequestTopic()
	topic.Topic = new(name)
	req.Topics = append(req.Topics, topic)

	resp, err := req.RequestWith(t.Context(), client)
	if err != nil {
		t.Fatalf("asking for topic %s: %v", name, err)
	}
	return resp.Topics[0].TopicID
}
