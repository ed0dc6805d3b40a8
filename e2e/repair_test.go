package e2e_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Each loss leaves deleted rows in the mirror until the backfill removes them.
func TestAutoRepair_ResyncsConsumerAfterDBObjectIsDropped(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	p := newPostgresDB(t)
	slot := "kafkasync_" + p.name
	p.exec("CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20)); " + insertSQL("items", 1, 2000))
	topic := devtest.Topic(t)
	rules := fmt.Sprintf("- {match: public.*, topic: '%s-{table}', delay: 2s}", topic)
	sandbox := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), withBackfill(p.pipeline(rules)))

	n := sandbox.start(t)
	items := startMirror(t, p, "items", topic)
	n.awaitState(t, "streaming")
	sandbox.awaitMirrors(t, items)

	// As with pg_dump --clean, the primary key is added last.
	p.exec("BEGIN; DROP TABLE items; CREATE TABLE items (id BIGINT NOT NULL, name VARCHAR(20)); " +
		insertSQL("items", 1, 1900) + "; ALTER TABLE items ADD PRIMARY KEY (id); COMMIT")
	sandbox.awaitMirrors(t, items)

	p.exec("DROP PUBLICATION " + slot + "; DELETE FROM items WHERE id > 1850")
	n.awaitAutoRecovery(t)
	sandbox.awaitMirrors(t, items)

	// As a failover manager does on a server that lacks the slot.
	if code := n.terminate(t); code != 0 {
		t.Fatalf("got exit status %d after SIGTERM, want 0", code)
	}
	p.loseUnread()
	p.exec("DELETE FROM items WHERE id > 1800")
	p.exec("SELECT pg_create_logical_replication_slot('" + slot + "', 'pgoutput')")
	n = sandbox.start(t)
	n.awaitAutoRecovery(t)
	sandbox.awaitMirrors(t, items)
}

// In each case rows change or disappear without a message, and no command is given. A purged binlog
// is tested in TestBackfill_SendsExistingRowsAtStartAndAgainAfterWALOrBinlogLoss.
func TestAutoRepair_ResyncsConsumerAfterChangesMissingFromBinlog(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *sourceDB{
		"mysql":   func(t *testing.T) *sourceDB { return newMySQLDB(t, "mysql") },
		"mariadb": func(t *testing.T) *sourceDB { return newMySQLDB(t, "mariadb") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			p := start(t)
			const create = "CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20))"
			p.exec(create + "; " + insertSQL("items", 1, 1000))
			topic := devtest.Topic(t)
			rules := fmt.Sprintf("- {match: %s.*, topic: '%s-{table}', delay: 0}", p.schema, topic)
			sandbox := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2),
				withBackfill(p.pipeline(rules)))

			n := sandbox.start(t)
			n.awaitState(t, "streaming")
			items := startMirrorOfView(t, p, "items", 0, "items", topic)
			sandbox.awaitMirrors(t, items)

			p.exec("SET binlog_format = STATEMENT; UPDATE items SET name = 'unlogged' WHERE id % 10 = 0; " +
				"DELETE FROM items WHERE id % 10 = 1")
			sandbox.awaitMirrors(t, items)

			// as a dump does
			p.exec("DROP TABLE IF EXISTS items; " + create + "; " + insertSQL("items", 300, 1100))
			sandbox.awaitMirrors(t, items)

			if code := n.terminate(t); code != 0 {
				t.Fatalf("got exit status %d after SIGTERM, want 0", code)
			}

			reset := map[string]string{"mysql": "RESET BINARY LOGS AND GTIDS", "mariadb": "RESET MASTER"}[name]
			p.exec("DELETE FROM items WHERE id % 10 = 2; " + reset +
				"; UPDATE items SET name = 'later' WHERE id % 10 = 3")
			n = sandbox.start(t)
			n.awaitAutoRecovery(t)
			sandbox.awaitMirrors(t, items)
		})
	}
}

// Every repair must happen without a command.
func TestAutoRepair_ResyncsConsumerAfterSeriesOfFaults(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	onEachDatabase(t, "", func(t *testing.T, flavour string, l *failoverDB) {
		l.exec("CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20) NOT NULL); " + insertSQL("items", 1, 1000) +
			"; UPDATE items SET name = concat('item ', id)")

		// the binlog then lacks the message key
		unreadable := "SET binlog_row_image = MINIMAL; DELETE FROM items WHERE id % 10 = 1"
		if flavour == "postgres" {
			l.exec("ALTER TABLE items REPLICA IDENTITY FULL")
			unreadable = "BEGIN; ALTER TABLE items REPLICA IDENTITY DEFAULT; " +
				"DELETE FROM items WHERE id % 10 = 1; ALTER TABLE items REPLICA IDENTITY FULL; COMMIT"
		}

		topic := devtest.Topic(t)
		sandbox := l.sandbox(t, hurriedBuild, topic, ", key: [name]")
		n := sandbox.start(t)
		n.awaitState(t, "streaming")
		sandbox.awaitMirrors(t)

		t.Log("Kafka loses the initial snapshot before a consumer has read it")
		deleteTopic(t, devtest.Kafka(t).Brokers(), topic+"-items")
		l.exec("INSERT INTO items VALUES (1001, 'item 1001')")
		items := startMirrorOfView(t, l.sourceDB, "items", 0, "items", topic)
		sandbox.awaitMirrors(t, items)

		t.Log("rows cannot be read")
		l.exec(unreadable)
		sandbox.awaitMirrors(t, items)

		t.Log("a failover to a server that lacks the last transactions, and the slot")
		standby := l.standby()
		standby.catchUp()
		standby.promote()
		l.exec("DELETE FROM items WHERE id % 10 = 2; INSERT INTO items VALUES (1002, 'item 1002')")
		sandbox.awaitMirrors(t, items)
		standby.takeOver()
		l.exec("DELETE FROM items WHERE id % 10 = 3")
		sandbox.awaitMirrors(t, items)

		if flavour == "mysql" {
			return
		}

		t.Log("the slot is invalidated, or a domain of GTIDs deleted")
		if flavour == "mariadb" {
			l.exec("SET gtid_domain_id = 9; DELETE FROM items WHERE id % 10 = 4")
			sandbox.awaitMirrors(t, items)
		}

		if code := n.terminate(t); code != 0 {
			t.Fatalf("got exit status %d after SIGTERM, want 0", code)
		}
		l.exec("DELETE FROM items WHERE id % 10 = 5")
		if flavour == "mariadb" {
			l.loseUnread()
			l.exec("FLUSH BINARY LOGS DELETE_DOMAIN_ID = (9)")
		} else {
			invalidateSlot(t, l.sourceDB)
		}

		sandbox.start(t).awaitAutoRecovery(t)
		sandbox.awaitMirrors(t, items)
	})
}

// invalidateSlot makes Postgres remove WAL that the slot needs.
func invalidateSlot(t *testing.T, p *sourceDB) {
	t.Helper()
	p.exec("ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'")
	p.exec("SELECT pg_reload_conf()")
	eventually(t, time.Minute, func() string {
		p.exec("SELECT pg_logical_emit_message(false, 'log', 'that goes on'), pg_switch_wal()")
		p.exec("CHECKPOINT")
		slots, err := p.rows(t.Context(), "SELECT 1, wal_status FROM pg_replication_slots WHERE slot_type = 'logical'")
		if err != nil || slots[1] != "lost" {
			return fmt.Sprintf("got %v and %v, want a slot that is lost", slots, err)
		}
		return ""
	})

	p.exec("ALTER SYSTEM RESET max_slot_wal_keep_size")
	p.exec("SELECT pg_reload_conf()")
}

// A standby that was promoted for a trial accepts writes, and has the identity of its former
// primary.
func TestFailover_RejectsStalePromotedStandby(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	onEachDatabase(t, "", func(t *testing.T, flavour string, l *failoverDB) {
		l.exec("CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20)); " + insertSQL("items", 1, 900))

		forgotten := l.standby()
		forgotten.catchUp()
		forgotten.promote()
		l.exec(insertSQL("items", 901, 1000))

		topic := devtest.Topic(t)
		sandbox := l.sandbox(t, hurriedBuild, topic, "")
		n := sandbox.start(t)
		n.awaitState(t, "streaming")
		items := startMirror(t, l.sourceDB, "items", topic)
		sandbox.awaitMirrors(t, items)
		before := items.all()

		forgotten.takeOver()
		l.exec("UPDATE items SET name = 'of a test'")
		eventually(t, 5*time.Minute, func() string {
			if p, err := sandbox.pipeline(t.Context()); err != nil || p.State != "stopped" {
				return fmt.Sprintf("got %+v and %v, want a pipeline that has stopped", p, err)
			}
			return ""
		})
		reason := "lacks transactions"
		if flavour == "postgres" {
			reason = "never received the WAL"
		}
		n.awaitState(t, "stopped", reason)

		if gaps := sandbox.gaps(t); len(gaps) > 0 || !maps.Equal(items.all(), before) {
			t.Errorf("got the gaps %+v and %d rows in the store, want no gap, and the store as it was",
				gaps, len(items.all()))
		}
		if flavour == "postgres" {
			slots, err := l.rows(t.Context(), "SELECT 1, slot_name::text FROM pg_replication_slots")
			if err != nil || len(slots) > 0 {
				t.Errorf("got the slots %v and %v, want none", slots, err)
			}
		}
	})
}
