package e2e_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestAutoRepair_SendsMissedRowsBeforeWholeTable(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	// On a shared server, the transactions of other tests would make older rows count as recent.
	db := newPostgresDBOn(t, startDedicatedPostgres(t, devtest.DefaultPostgresVersion()))
	topic := devtest.Topic(t)
	brokers := devtest.Kafka(t).Brokers()
	db.exec(`CREATE TABLE items (id bigint PRIMARY KEY, name text, brand_id int); CREATE INDEX ON items (brand_id);
		CREATE TABLE brands (id int PRIMARY KEY, name text); CREATE TABLE notes (id int PRIMARY KEY, item_id bigint);
		CREATE TABLE tags (item_id bigint, name text); ALTER TABLE tags REPLICA IDENTITY FULL;
		INSERT INTO items SELECT n, 'old', n FROM generate_series(1, 500) n; 
		INSERT INTO brands SELECT n, 'old' FROM generate_series(1, 500) n`)

	target := httptest.NewServer(&httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}})
	t.Cleanup(target.Close)
	rules := fmt.Sprintf("- {match: public.items, topic: %s}\n"+
		"- {match: public.notes, publish: false, touches: [{public.items: {id: item_id}}]}", topic)
	s := newSandbox(t, hurriedBuild, kafkaSection(brokers, 1), withBackfill(db.pipeline(rules)))

	text, err := os.ReadFile(s.file)
	must(t, err)
	const documents = "SELECT i.id, b.name, (SELECT count(*) FROM tags t WHERE t.item_id = i.id) AS tags " +
		"FROM items i JOIN brands b ON b.id = i.brand_id"
	s.write(t, string(text)+fmt.Sprintf("stores:\n- {name: app, table: public.items, query: %q, http: {url: %q}}\n",
		documents, target.URL))

	cmd := s.newCmd(context.WithoutCancel(t.Context()), "run", "--log-level", "debug")
	n := &node{launch(t, "kafkasync", cmd), s}
	s.awaitFollowing(t)
	s.awaitMirrors(t)
	eventually(t, time.Minute, func() string { return missingText("the log", n.Log(), "saved the horizon") })
	s.mustRun(t, "store", "wait", "app") // moves the checkpoint past the horizon
	if code := n.terminate(t); code != 0 {
		t.Fatalf("got exit status %d after SIGTERM, want 0", code)
	}

	before := endOffsets(t, brokers, topic)
	db.exec("UPDATE items SET name = 'new' WHERE id = 401; UPDATE brands SET name = 'new' WHERE id = 402; " +
		"INSERT INTO notes VALUES (1, 403); INSERT INTO tags VALUES (404, 'new')")
	db.loseUnread()
	s.start(t).awaitAutoRecovery(t)
	s.awaitMirrors(t)

	var keys []string
	readBetween(t, brokers, before, endOffsets(t, brokers, topic), func(r *kgo.Record) {
		// A store whose target cannot be read has a backfill of its own, which does not wait.
		if m := parseRecord(t, r); m.Delayed == 0 && (m.For == "" || m.Op != kafkasync.Refreshed) {
			keys = append(keys, string(m.Key))
		}
	})

	whole := slices.Index(keys, "1")
	first := slices.Sorted(slices.Values(keys[:max(0, whole)]))
	if !slices.Equal(first, []string{"401", "402", "403", "404"}) || len(keys) < whole+500 {
		t.Errorf("got the rows %v first, and %d in all; want 401 to 404, and then the whole table", first, len(keys))
	}
}
