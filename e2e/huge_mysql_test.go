package e2e_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The payload is wide, so that the smaller transaction fills all buffers, and the larger one has
// 300 MB more.
func TestHugeTransaction_MySQLMemoryDoesNotGrow(t *testing.T) {
	tier.Set(t, tier.Soak)
	const rows = 800_000

	server := startDedicatedMySQL(t, "mariadb", nil)
	executeMySQL(t, server, "",
		"CREATE DATABASE shop; CREATE TABLE shop.big (id BIGINT PRIMARY KEY, filler VARCHAR(500) NOT NULL)")
	brokers := devtest.Kafka(t).Brokers()
	rules := fmt.Sprintf("- {match: shop.big, topic: %s, payload: [id, filler], delay: 0}", devtest.Topic(t))
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", brokers), mysqlPipeline(server, rules))

	requireNoMemoryGrowth(t, rows, func(rows int) int {
		n := s.start(t)
		defer n.terminate(t)
		memory := devtest.WatchMemory(t, n.PID())
		n.awaitState(t, "streaming")

		insert := fmt.Sprintf("INSERT INTO big SELECT %d + seq, REPEAT('x', 500) FROM seq_1_to_%[1]d", rows)
		executeMySQL(t, server, "shop", insert)
		awaitDrainedMySQLWithin(t, 20*time.Minute, s, server)
		return memory.PeakMB()
	})
}

func TestHugeTransaction_MySQLUsesBoundedMemory(t *testing.T) {
	tier.Set(t, tier.Soak)
	rows := envInt(t, "E2E_ROWS", 50_000)
	for _, c := range []struct {
		flavour  string
		compress string // SQL that enables binlog compression
	}{
		{"mysql", "SET binlog_transaction_compression = ON; "},
		{"mariadb", "SET GLOBAL log_bin_compress = ON; SET GLOBAL log_bin_compress_min_len = 10; "},
	} {
		t.Run(c.flavour, func(t *testing.T) {
			// large enough to hold the table
			server := startDedicatedMySQL(t, c.flavour, map[string]string{
				"innodb_buffer_pool_size": "1G",
				"innodb_doublewrite":      "OFF",
			})
			h := newHugeTxFixture(t, server, rows)
			uncompressed := h.update(t, "")
			h.checkPublished(t)

			compressed := max(h.update(t, c.compress), h.update(t, c.compress)) // two in a row
			h.checkPublished(t)
			if compressed > uncompressed*2/3 {
				t.Errorf("got %d bytes of compressed binlog, want at most two thirds of %d, or the test proves nothing",
					compressed, uncompressed)
			}

			// Repeat the update and kill the process halfway. The transaction is resent, and
			// nothing is missing.
			start := endOffsets(t, h.brokers, h.topic).total()
			h.update(t, c.compress)
			part := start + 1 + tier.Random(t).Int64N(int64(rows)*9/10)
			eventually(t, 10*time.Minute, func() string {
				if end := endOffsets(t, h.brokers, h.topic).total(); end < part {
					return fmt.Sprintf("the topic ends at %d, want %d", end, part)
				}
				return ""
			})

			h.checkMemory(t)
			h.node.kill(t)
			h.start(t)
			h.checkPublished(t)
		})
	}
}

// hugeTxFixture is a table with many rows, and a node that publishes its changes.
type hugeTxFixture struct {
	server         *devstack.MySQL
	rows           int
	brokers, topic string
	sandbox        *sandbox
	node           *node
	memory         *devtest.Memory // of node
	committed      time.Time       // when the last transaction committed
	transactions   int             // since the last checkPublished
	counted        offsets         // end offsets at the last checkPublished
}

// newHugeTxFixture fills the table without writing the binlog, and starts a node. The filler is a
// hex hash, which compresses to about half.
func newHugeTxFixture(t *testing.T, server *devstack.MySQL, rows int) *hugeTxFixture {
	t.Helper()
	h := &hugeTxFixture{
		server:  server,
		rows:    rows,
		counted: offsets{},
		brokers: devtest.Kafka(t).Brokers(),
		topic:   devtest.Topic(t),
	}

	executeMySQL(t, server, "", "CREATE DATABASE shop")
	executeMySQL(t, server, "shop", `CREATE TABLE big (id BIGINT PRIMARY KEY, 
			n INT NOT NULL DEFAULT 0, filler CHAR(64) CHARACTER SET ascii NOT NULL);
		CREATE TABLE digits (d INT PRIMARY KEY); 
		INSERT INTO digits VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)`)
	executeMySQL(t, server, "shop", fmt.Sprintf(`SET sql_log_bin = 0; 
		INSERT INTO big (id, filler) SELECT id, SHA2(id, 256)
		FROM (SELECT 1 + a.d + 10 * b.d + 100 * c.d + 1000 * d.d + 10000 * e.d + 100000 * f.d + 1000000 * g.d AS id
			FROM digits g JOIN digits f JOIN digits e JOIN digits d JOIN digits c JOIN digits b JOIN digits a) AS ids 
		WHERE id <= %d`, rows))

	h.sandbox = newSandbox(t, plainBuild, kafkaSection(h.brokers, partitions),
		// the delayer holds these messages and never sends them
		mysqlPipeline(server, fmt.Sprintf("- {match: shop.big, topic: %s, delay: 1h}", h.topic)))
	h.start(t)
	h.node.awaitState(t, "streaming")
	return h
}

func (h *hugeTxFixture) start(t *testing.T) {
	t.Helper()
	h.node = h.sandbox.start(t)
	h.memory = devtest.WatchMemory(t, h.node.PID())
}

// update changes every row in one transaction, and returns the bytes of binlog written.
func (h *hugeTxFixture) update(t *testing.T, before string) int {
	t.Helper()
	size := h.binlogSize(t)
	began := time.Now()
	executeMySQL(t, h.server, "shop", before+"UPDATE big SET n = n + 1")
	h.committed = time.Now()
	h.transactions++
	logged := h.binlogSize(t) - size
	t.Logf("the UPDATE of %d rows took %s, and %d bytes of log",
		h.rows, h.committed.Sub(began).Round(time.Millisecond), logged)
	return logged
}

// binlogSize returns the total size of the server's binlog files.
func (h *hugeTxFixture) binlogSize(t *testing.T) int {
	t.Helper()
	total := 0
	for _, file := range queryMySQL(t, h.server, "SHOW BINARY LOGS") {
		size, err := strconv.Atoi(file[1])
		if err != nil {
			t.Fatal(err)
		}
		total += size
	}
	return total
}

// checkPublished waits until everything is published, checks the peak memory, and counts the
// messages. It then restarts the node, which resets the peak.
func (h *hugeTxFixture) checkPublished(t *testing.T) {
	t.Helper()
	awaitDrainedMySQLWithin(t, 20*time.Minute, h.sandbox, h.server)
	t.Logf("drained %s after the last commit", time.Since(h.committed).Round(time.Millisecond))
	h.checkMemory(t)

	to := endOffsets(t, h.brokers, h.topic)
	found := countKeysBetween(t, h.brokers, h.counted, to, h.rows)
	if len(found) != h.transactions {
		t.Errorf("got messages at %d positions, want %d", len(found), h.transactions)
	}

	h.counted, h.transactions = to, 0
	repeats := 0
	for pos, seen := range found {
		if seen.distinct != h.rows {
			t.Errorf("at %s: got messages about %d rows, want all %d", pos, seen.distinct, h.rows)
		}
		repeats += seen.messages - h.rows
	}
	t.Logf("%d transactions, %d messages came twice", len(found), repeats)

	if code := h.node.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
	h.start(t)
	h.node.awaitState(t, "streaming")
}

// checkMemory checks the node's peak memory.
func (h *hugeTxFixture) checkMemory(t *testing.T) {
	t.Helper()
	mb := h.memory.PeakMB()
	t.Logf("the process had at most %d MB", mb)
	if mb > maxMemoryMB {
		t.Errorf("got %d MB of peak memory, want at most %d", mb, maxMemoryMB)
	}
}
