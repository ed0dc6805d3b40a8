package e2e_test

import (
	"fmt"
	"testing"
	"time"
)

// injectLosses causes each kind of data loss in turn, kills a node during each repair, and waits
// until the mirror equals its table again. No command is given. The lost changes never reach Kafka,
// so the ledger's load stays off and only the mirror is checked.
func (c *chaos) injectLosses() {
	c.t.Helper()
	c.store.verify() // the last round may have left its gap open

	for _, loss := range []struct {
		name  string
		cause func()
		heals time.Duration // approximate duration of the repair
	}{
		{"rows cannot be read", func() { c.db.deleteUnreadably(c.t) }, 5 * time.Second},
		{"Kafka loses a topic", func() { deleteTopic(c.t, c.brokers, c.store.cfg.Topics[0]) }, 20 * time.Second},
		{"the log is lost", c.loseLog, 70 * time.Second},
	} {
		c.stats.rounds++
		c.store.resume(true) // keep the table: the backfill of a new one would also repair the loss
		c.store.awaitWrites()

		loss.cause()
		c.t.Logf("%s  %s", time.Now().Format("15:04:05.000"), loss.name)
		sleep(c.t, randomDuration(c.rng, loss.heals)) // before, during or after the repair

		c.inject(faultsOf(c.t, "kill -9 of the leader")[0])
		c.awaitRecovered()

		c.store.stopWriting()
		c.awaitPublished()
		c.store.verify()
	}
}

// loseLog discards WAL or binlog that the pipeline has not read.
func (c *chaos) loseLog() {
	for _, id := range nodeIDs {
		c.kill(c.t, id)
	}
	c.store.awaitWrites()
	c.db.loseUnread(c.t)
	c.store.awaitWrites()
	c.start(c.t, nodeIDs...)
}

// unreadableDeleteSQL deletes rows of the mirrored table.
const unreadableDeleteSQL = "DELETE FROM store WHERE id > 200 AND id % 50 = 7"

// deleteUnreadably makes the WAL identify the deleted rows by a column other than their key.
func (p *postgresDatabase) deleteUnreadably(t testing.TB) {
	t.Helper()
	execute(t, p.url, `BEGIN;
		ALTER TABLE store ADD other BIGINT;
		UPDATE store SET other = id;
		ALTER TABLE store ALTER other SET NOT NULL;
		CREATE UNIQUE INDEX other ON store (other);
		ALTER TABLE store REPLICA IDENTITY USING INDEX other; `+unreadableDeleteSQL+`;
		ALTER TABLE store REPLICA IDENTITY DEFAULT; ALTER TABLE store DROP other; COMMIT`)
}

func (m *mysqlDatabase) deleteUnreadably(t testing.TB) {
	t.Helper()
	executeMySQL(t, m.server, m.database, "SET binlog_format = STATEMENT; "+unreadableDeleteSQL)
}

// awaitWrites waits until the application has run a few more statements.
func (s *chaosStore) awaitWrites() {
	before := s.wrote.Load()
	eventually(s.chaos.t, time.Minute, func() string {
		if n := s.wrote.Load() - before; n < 5 {
			return fmt.Sprintf("got %d statements, want 5", n)
		}
		return ""
	})
}

func (p *postgresDatabase) loseUnread(t testing.TB) {
	t.Helper()
	execute(t, p.url, "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE active",
		"SELECT pg_drop_replication_slot('"+p.slot+"')")
}

func (m *mysqlDatabase) loseUnread(t testing.TB) {
	t.Helper()
	purgeBinlog(t, m.server)
}
