package e2e_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// What follows from a rename is tested in simulated time. This shows that each source finds them.
func TestRenames_LoseNothingAndLeakNothing(t *testing.T) {
	tier.Set(t, tier.Migrations)

	for _, flavour := range migratedFlavours {
		t.Run(flavour, func(t *testing.T) {
			t.Parallel()
			testRenames(t, newMigratedDB(t, flavour, false))
		})
	}
}

func testRenames(t *testing.T, db *migratedDB) {
	session := db.connect()
	run := func(statements ...string) {
		t.Helper()
		for _, sql := range statements {
			_, err := session(sql)
			must(t, err)
		}
	}

	for _, table := range []string{"orders", "w_products", "w_tags", "w_drafts", "w_notes"} {
		run("CREATE TABLE "+table+" (id int PRIMARY KEY)", "INSERT INTO "+table+" VALUES (1), (2), (3), (4)")
	}
	run("CREATE TABLE items (id int, order_id int, PRIMARY KEY (id, order_id))")
	if db.flavour == "postgres" { // the WAL then has the rows of skipped tables too
		execute(t, db.adminURL, "CREATE PUBLICATION kafkasync_"+db.name+" FOR ALL TABLES WITH (publish_via_partition_root)")
	} else { // to tell which table a view reads
		run("GRANT SHOW VIEW ON " + db.schema + ".* TO " + db.name)
	}

	brokers, prefix := devtest.Kafka(t).Brokers(), devtest.Topic(t)
	topic := func(table string) string { return prefix + "-" + table }
	secret := []string{"w_sketches", "w_memos", "w_between", "w_sessions"}
	for _, table := range secret {
		createTopic(t, brokers, topic(table))
	}

	s := newSandbox(t, plainBuild, kafkaSection(brokers, 1), fmt.Sprintf(`- name: %s
  source: {%s: {url: %q}}
  tables:
    - {match: %[4]s.w_drafts, skip: true}
    - {match: %[4]s.w_notes, skip: true}
    - {match: %[4]s.items, publish: false, touches: [{%[4]s.orders: {id: order_id}}]}
    - {match: %[4]s.orders, topic: '%[5]s-{table}', delay: 0}
    - {match: %[4]s.w_*, topic: '%[5]s-{table}', delay: 0}`, db.name, db.flavour, db.url, db.schema, prefix))
	n := s.start(t)
	awaitRecords(t, 1, topic("orders"), "sweep=")
	awaitRecords(t, 1, topic("w_products"), "sweep=")

	run("ALTER TABLE w_tags RENAME TO w_labels", "CREATE VIEW w_tags AS SELECT 1 AS id")
	run("ALTER TABLE w_drafts RENAME TO w_sketches", "INSERT INTO w_sketches VALUES (5)",
		"CREATE TABLE w_sessions (session_key varchar(40) PRIMARY KEY)", "INSERT INTO w_sessions VALUES ('cookie')",
		"ALTER TABLE w_products RENAME TO w_goods", "CREATE VIEW w_products AS SELECT * FROM w_goods", "INSERT INTO w_goods VALUES (5)",
		"ALTER TABLE items RENAME TO positions")
	awaitRecords(t, 1, topic("w_products"), `{"id":5}`, "table="+db.schema+".w_products")
	s.awaitStatusText(t, "still applies to "+db.schema+".positions", "w_sessions.session_key", "w_drafts to "+db.schema+".w_sketches")

	run("INSERT INTO positions VALUES (1, 2)", "DELETE FROM w_products WHERE id = 1")
	awaitRecords(t, 1, topic("orders"), `{"id":2}`, "op=u")
	awaitRecords(t, 1, topic("w_products"), `{"id":1}`, "op=d")

	status, err := s.status(t.Context())
	must(t, err)
	if slices.Contains(status.Pipelines[0].Tables, db.schema+".w_tags") {
		t.Error("got the former name w_tags, want none for a view that does not read the table")
	}

	n.terminate(t)
	run("ALTER TABLE w_notes RENAME TO w_between", "INSERT INTO w_between VALUES (5)", "ALTER TABLE w_between RENAME TO w_memos",
		"ALTER TABLE orders RENAME TO deals", "ALTER TABLE deals RENAME TO purchases", "INSERT INTO purchases VALUES (5)")
	s.start(t)
	s.awaitStatusText(t, "still applies to "+db.schema+".purchases", "w_notes to "+db.schema+".w_memos")
	awaitRecords(t, 1, topic("orders"), `{"id":5}`, "table="+db.schema+".orders")

	run("INSERT INTO w_memos VALUES (6)", "INSERT INTO w_sessions VALUES ('another')", "INSERT INTO positions VALUES (2, 3)", "TRUNCATE w_goods")
	awaitRecords(t, 1, topic("orders"), `{"id":3}`, "op=u")
	awaitRecords(t, 1, topic("w_products"), "op=t")

	run("DROP TABLE purchases")
	s.awaitStatusText(t, "dropped table "+db.schema+".orders")
	s.mustRun(t, "table", "forget", db.name, db.schema+".orders", "--truncate", "--yes")
	awaitRecords(t, 1, topic("orders"), "op=t", "dropped=1")

	for _, table := range secret {
		if got := endOffsets(t, brokers, topic(table)).total(); got > 0 {
			t.Errorf("got %d messages of %s, want none", got, table)
		}
	}
}

// The steps are those of docs/operations/migrations.md, and the indexer is that of README.md.
func TestRenameRecipe_KeepsIndexerCurrentWithoutDeadLetter(t *testing.T) {
	tier.Set(t, tier.Migrations)

	url, topic := devtest.Database(t), devtest.Topic(t)
	brokers, search := devtest.Kafka(t).Brokers(), devtest.OpenSearch(t).URL()
	execute(t, url, "CREATE TABLE products (id bigint PRIMARY KEY)", "INSERT INTO products VALUES (1), (2)")

	kafka := kafkaSection(brokers, 1)
	oldRule := "- {match: public.products, topic: " + topic + "}"
	newRule := "- {match: public.items, topic: " + topic + "}"
	s := newSandbox(t, plainBuild, kafka, withBackfill(pipelineText("recipe", url, oldRule)))
	n := s.start(t)
	awaitRecords(t, 1, topic, "sweep=")

	awaitDocuments := func(want int) {
		t.Helper()
		eventually(t, 2*time.Minute, func() string {
			return missingText("the count", countOf(t, search, topic), fmt.Sprintf(`"count":%d,`, want))
		})
	}
	cfg := consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic, DeadLetters: topic + "-dead"}

	stop := startIndexer(t, cfg, url, search, "products", "public.products", "public.items")
	awaitDocuments(2)

	n.terminate(t)
	s.rewrite(t, kafka, withBackfill(pipelineText("recipe", url, oldRule+"\n"+newRule)))
	s.mustRun(t, "check")
	n = s.start(t)
	n.awaitState(t, "streaming")

	execute(t, url, "ALTER TABLE products RENAME TO items; CREATE VIEW products AS TABLE items", "INSERT INTO items VALUES (3)")
	awaitDocuments(3)
	awaitRecords(t, 1, topic, "table=public.items", "sweep=")
	s.mustRun(t, "check")

	stop()
	startIndexer(t, cfg, url, search, "items", "public.products", "public.items")
	execute(t, url, "DROP VIEW products")

	n.terminate(t)
	s.rewrite(t, kafka, withBackfill(pipelineText("recipe", url, newRule)))
	s.start(t)
	execute(t, url, "DELETE FROM items WHERE id < 3")
	awaitDocuments(1)

	s.awaitStatusText(t, "All is well")
	if got := countRecords(t, topic, `{"id":3}`, "op=c"); got != 1 {
		t.Errorf("got %d messages for the insert, want one", got)
	}
	if got := endOffsets(t, brokers, cfg.DeadLetters).total(); got > 0 {
		t.Errorf("got %d dead letters, want none", got)
	}
}

// startIndexer runs an indexer that reads a relation, and accepts the messages of some tables.
func startIndexer(t *testing.T, cfg consumer.Config, url, search, relation string, tables ...string) (stop func()) {
	index, err := opensearch.New[int64, json.RawMessage](opensearch.Config{URL: search, Index: cfg.Name})
	must(t, err)
	load := func(ctx context.Context, ids []int64) (found map[int64]json.RawMessage, err error) {
		db, err := pgx.Connect(ctx, url)
		if err != nil {
			return nil, err
		}
		defer func() { _ = db.Close(ctx) }()

		err = db.QueryRow(ctx, "SELECT json_object_agg(id, r) FROM "+relation+" r WHERE id = ANY($1)", ids).Scan(&found)
		return found, err
	}

	handlers := consumer.Tables{}
	for _, table := range tables {
		handlers[table] = index.Sync(table, load)
	}

	cfg.Logger = slog.New(slog.DiscardHandler)
	c, err := consumer.New(cfg)
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- c.Run(ctx, handlers) }()

	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the indexer: got %v, want it to run until it is stopped", err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// countOf returns a search engine's answer to a count of an index.
func countOf(t *testing.T, search, index string) string {
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, strings.TrimSuffix(search, "/")+"/"+index+"/_count", nil)
	must(t, err)
	response, err := http.DefaultClient.Do(request)
	must(t, err)
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	must(t, err)
	return string(body)
}
