package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/consumer/opensearch"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// weekLimit is below the default delay, so that no delay message does a step's repair. For the same
// reason, each step inserts its own rows.
const weekLimit = 3 * time.Minute

// listing is a document of the marketplace. The index takes only numbers as a price.
type listing struct {
	Title string `json:"title"`
	Price string `json:"price,omitempty"`
}

// indexerRelease is how one version of the indexer makes a document.
type indexerRelease func(title, price string) listing

func naiveRelease(title, price string) listing { return listing{title, price} }

func goodRelease(title, price string) listing {
	if _, err := strconv.Atoi(price); err != nil {
		price = ""
	}
	return listing{title, price}
}

func buggyRelease(_, price string) listing { return goodRelease("", price) }

// marketplace is MariaDB, three nodes with the default settings, and an indexer of listings.
type marketplace struct {
	t       *testing.T
	db      *devstack.MySQL
	cluster *testCluster
	index   *opensearch.Index[int64, listing]
	cfg     consumer.Config

	stopIndexer func()
}

func TestOwnConsumer_IsRepairedThroughBadWeek(t *testing.T) {
	tier.Set(t, tier.Kafka)
	t.Parallel()
	m := newMarketplace(t)

	t.Log("a poison row")
	m.deploy(naiveRelease)
	m.exec("INSERT INTO listings VALUES (13, 1, 'teapot', 'on request')")
	m.insertListings(1, 14, 50)
	status := m.awaitStatus("has open dead letters for 1 row")
	if report := m.verify(); report.Wrong() != 1 || !slices.Equal(report.Missing.IDs, []int64{13}) {
		t.Fatalf("got %s, want only the poison row missing", report)
	}
	checkContains(t, "the explanation", m.run("kafkasync consumer explain "+m.cfg.Name+" shop.listings 13"), "has failed on this row")

	m.deploy(goodRelease)
	m.run(regexp.MustCompile(`kafkasync dlq redrive .*? --yes`).FindString(status))
	m.awaitHealth()

	t.Log("a buggy deploy")
	m.deploy(buggyRelease)
	m.insertListings(1, 101, 250)
	m.verify() // waits for the buggy release
	m.deploy(goodRelease)

	report := m.verify()
	if report.Wrong() != 150 || report.Different.Count != 150 {
		t.Fatalf("got %s, want 150 different rows", report)
	}
	m.run(report.RepairCommand())
	m.awaitHealth()

	t.Log("an unlogged delete")
	m.insertListings(1, 301, 310)
	m.verify()
	m.exec("SET sql_log_bin = 0; DELETE FROM listings WHERE id = 305")

	report = m.verify()
	if report.Wrong() != 1 || !slices.Equal(report.Extra.IDs, []int64{305}) {
		t.Fatalf("got %s, want only the deleted row extra", report)
	}
	m.run(report.RepairCommand())
	m.awaitHealth()

	t.Log("an erasure during a restart, which needs no command")
	m.insertListings(2, 401, 420)
	before := m.verify().Stored
	for _, id := range nodeIDs {
		m.cluster.terminate(t, id)
	}
	m.exec("DELETE FROM sellers WHERE id = 2")
	m.cluster.start(t, nodeIDs...)
	m.cluster.awaitHealthy(t)

	m.awaitHealth()
	if after := m.verify().Stored; after != before-20 {
		t.Errorf("got %d documents of %d, want the seller's 20 erased", after, before)
	}
}

func newMarketplace(t *testing.T) *marketplace {
	topic := devtest.Topic(t)
	brokers := devtest.Kafka(t).Brokers()
	m := &marketplace{t: t, db: startDedicatedMySQL(t, "mariadb", nil), stopIndexer: func() {}}
	m.cfg = consumer.Config{
		Brokers:     []string{brokers},
		Topics:      []string{topic},
		Name:        topic + "-indexer",
		DeadLetters: topic + "-dead",
		Logger:      slog.New(slog.DiscardHandler),
	}

	executeMySQL(t, m.db, "", "CREATE DATABASE shop")
	m.exec(`CREATE TABLE sellers (id bigint PRIMARY KEY);
		CREATE TABLE listings (id bigint PRIMARY KEY, seller_id bigint NOT NULL, title text NOT NULL, price text NOT NULL,
			FOREIGN KEY (seller_id) REFERENCES sellers (id) ON DELETE CASCADE);
		INSERT INTO sellers VALUES (1), (2)`)

	var err error
	m.index, err = opensearch.New[int64, listing](opensearch.Config{
		URL:      devtest.OpenSearch(t).URL(),
		Index:    topic,
		Settings: `{"mappings": {"properties": {"price": {"type": "long"}}}}`,
	})
	must(t, err)
	must(t, m.index.Truncate(t.Context(), 0)) // creates the index

	pipeline := fmt.Sprintf("- name: shop\n  source: {mariadb: {url: %q}}\n  tables: [{match: shop.listings, topic: %s}]", m.db.URL(""), topic)
	m.cluster = newTestCluster(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers), pipeline)
	m.cluster.start(t, nodeIDs...)
	m.cluster.nodes[m.cluster.awaitHealthy(t)].awaitState(t, "streaming")
	m.awaitStatus("All is well")

	t.Cleanup(func() { m.stopIndexer() })
	return m
}

func (m *marketplace) exec(sql string) { executeMySQL(m.t, m.db, "shop", sql) }

func (m *marketplace) insertListings(seller, first, last int) {
	m.exec(fmt.Sprintf("INSERT INTO listings SELECT seq, %d, concat('listing ', seq), seq FROM seq_%d_to_%d", seller, first, last))
}

func (m *marketplace) handler(render indexerRelease) consumer.Sync[int64, listing] {
	return m.index.Sync("shop.listings", func(ctx context.Context, ids []int64) (map[int64]listing, error) {
		list := strings.Join(slicesx.Map(ids, func(id int64) string { return strconv.FormatInt(id, 10) }), ", ")
		rows, err := m.db.Query(ctx, "shop", "SELECT id, title, price FROM listings WHERE id IN ("+list+")")

		found := map[int64]listing{}
		for _, row := range rows {
			id, parseErr := strconv.ParseInt(row[0], 10, 64)
			found[id], err = render(row[1], row[2]), errors.Join(err, parseErr)
		}
		return found, err
	})
}

// deploy replaces the running indexer.
func (m *marketplace) deploy(render indexerRelease) {
	m.stopIndexer()
	c, err := consumer.New(m.cfg)
	must(m.t, err)

	ctx, stop := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := c.Run(ctx, m.handler(render)); !errors.Is(err, context.Canceled) {
			m.t.Errorf("got %v from the indexer, want it to run", err)
		}
	})

	m.stopIndexer = func() {
		stop()
		running.Wait()
	}
}

// verify compares the index with what the good release would write.
func (m *marketplace) verify() consumer.Report[int64] {
	m.t.Helper()
	nodes := slicesx.Map(nodeIDs, func(id string) string { return m.cluster.sandboxes[id].http })

	report, err := consumer.Verify(m.t.Context(), m.handler(goodRelease), m.index, consumer.Verification[int64]{
		IDs:       m.listIDs,
		Consumer:  m.cfg,
		Publisher: consumer.Publisher{Nodes: nodes, Pipeline: "shop"},
		Timeout:   weekLimit,
		Position: func(ctx context.Context) (string, error) {
			rows, err := m.db.Query(ctx, "", "SELECT @@GLOBAL.gtid_binlog_pos")
			if err != nil {
				return "", err
			}
			return rows[0][0], nil
		},
	})
	must(m.t, err)
	return report
}

func (m *marketplace) listIDs(ctx context.Context, after *int64) (ids []int64, _ error) {
	if after == nil {
		after = new(int64(math.MinInt32))
	}

	rows, err := m.db.Query(ctx, "shop", fmt.Sprintf("SELECT id FROM listings WHERE id > %d ORDER BY id LIMIT 100", *after))
	for _, row := range rows {
		id, parseErr := strconv.ParseInt(row[0], 10, 64)
		ids, err = append(ids, id), errors.Join(err, parseErr)
	}
	return ids, err
}

// run runs a printed command, whose words need no quotes.
func (m *marketplace) run(line string) string {
	m.t.Helper()
	args, ok := strings.CutPrefix(line, "kafkasync ")
	if !ok {
		m.t.Fatalf("got %q, want a command", line)
	}
	return m.cluster.anyNode().mustRun(m.t, strings.Fields(args)...)
}

// awaitStatus returns the status as one line, once it has the text.
func (m *marketplace) awaitStatus(text string) (status string) {
	m.t.Helper()
	eventually(m.t, weekLimit, func() string {
		out, _, _ := m.cluster.anyNode().command(m.t, "status")
		status = strings.Join(strings.Fields(out), " ")
		return missingText("the status", status, text)
	})
	return status
}

// awaitHealth waits until the index equals the table, and the status has no problem.
func (m *marketplace) awaitHealth() {
	m.t.Helper()
	eventually(m.t, weekLimit, func() string {
		if report := m.verify(); report.Wrong() > 0 {
			return fmt.Sprintf("got %s, want no difference", report)
		}
		return ""
	})
	m.awaitStatus("All is well")
}
