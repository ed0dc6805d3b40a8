package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// migrations returns routine DDL and maintenance statements, none of which loses a change.
func migrations(flavour string) []string {
	common := []string{
		"ALTER TABLE items ADD extra int DEFAULT 7",
		"ALTER TABLE items RENAME COLUMN extra TO more",
		"ALTER TABLE items DROP more",
		"TRUNCATE logs", "INSERT INTO logs VALUES (2)", "DROP TABLE old",
	}

	if flavour == "postgres" {
		return append(common,
			"ALTER TABLE items ALTER name TYPE varchar(40)",
			"ALTER TABLE items ALTER name TYPE text",
			"CREATE INDEX CONCURRENTLY by_name ON items (name)",
			"REINDEX TABLE CONCURRENTLY items",
			"DROP INDEX by_name",
			"VACUUM FULL items",
			"CLUSTER items USING items_pkey")
	}
	common = append(common, "ALTER TABLE items MODIFY name varchar(300), MODIFY id bigint",
		"CREATE INDEX by_name ON items (name)", "DROP INDEX by_name ON items", "OPTIMIZE TABLE items")

	// The second run of each tool reuses the table names of the first. Every run widens the column,
	// because a copy with INSERT IGNORE into a narrower one would cut its values.
	return slices.Concat(common,
		ghostStatements(400), perconaStatements(400, 500),
		ghostStatements(600), perconaStatements(600, 700))
}

// ghostStatements returns the statements with which gh-ost changes the length of items.name.
func ghostStatements(length int) []string {
	return []string{
		"CREATE TABLE _items_ghc (id bigint AUTO_INCREMENT, hint varchar(64) NOT NULL, " +
			"PRIMARY KEY (id), UNIQUE KEY (hint))",
		"create /* gh-ost */ table _items_gho like items",
		fmt.Sprintf("alter /* gh-ost */ table _items_gho MODIFY name varchar(%d)", length),
		"INSERT INTO _items_ghc (hint) VALUES ('heartbeat')",
		"INSERT IGNORE INTO _items_gho (id, name) SELECT id, name FROM items",
		"CREATE TABLE _items_del (id int AUTO_INCREMENT PRIMARY KEY)",
		"DROP TABLE IF EXISTS _items_del",
		"rename /* gh-ost */ table items to _items_del, _items_gho to items",
		"DROP TABLE IF EXISTS _items_ghc",
		"DROP TABLE IF EXISTS _items_del",
	}
}

// perconaStatements is like ghostStatements, for pt-online-schema-change.
func perconaStatements(from, to int) []string {
	return []string{
		fmt.Sprintf("CREATE TABLE _items_new (id bigint NOT NULL, name varchar(%d), PRIMARY KEY (id))", from),
		fmt.Sprintf("ALTER TABLE _items_new MODIFY name varchar(%d)", to),
		"CREATE TRIGGER pt_osc_shop_items_del AFTER DELETE ON items FOR EACH ROW " +
			"DELETE IGNORE FROM _items_new WHERE _items_new.id <=> OLD.id",
		"CREATE TRIGGER pt_osc_shop_items_ins AFTER INSERT ON items FOR EACH ROW " +
			"REPLACE INTO _items_new (id, name) VALUES (NEW.id, NEW.name)",
		"CREATE TRIGGER pt_osc_shop_items_upd AFTER UPDATE ON items FOR EACH ROW " +
			"REPLACE INTO _items_new (id, name) VALUES (NEW.id, NEW.name)",
		"UPDATE items SET name = 'while it is copied' WHERE id = 500",
		"INSERT LOW_PRIORITY IGNORE INTO _items_new (id, name) SELECT id, name FROM items LOCK IN SHARE MODE",
		"ANALYZE TABLE _items_new",
		"RENAME TABLE items TO _items_old, _items_new TO items",
		"DROP TABLE IF EXISTS _items_old",
		"DROP TRIGGER IF EXISTS pt_osc_shop_items_upd",
	}
}

// E2E_RESTARTS and E2E_FAILOVERS set the number of restarts and failovers.
func TestRepair_NotTriggeredByMigrationsRestartsOrFailovers(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	onEachDatabase(t, "18", func(t *testing.T, flavour string, l *failoverDB) {
		l.exec("CREATE TABLE items (id int PRIMARY KEY, name varchar(20)); " + insertSQL("items", 1, 500))
		l.exec("CREATE TABLE logs (id int PRIMARY KEY); INSERT INTO logs VALUES (1); " +
			"CREATE TABLE old (id int PRIMARY KEY); INSERT INTO old VALUES (1)")

		topic := devtest.Topic(t)
		s := l.sandbox(t, raceBuild, topic, "")
		n := s.start(t)
		n.awaitState(t, "streaming")
		items := startMirrorOfView(t, l.sourceDB, "items", 500, "items", topic)
		s.awaitMirrors(t, items)

		brokers := devtest.Kafka(t).Brokers()
		topics := []string{topic + "-items", topic + "-logs", topic + "-old"}
		filled := endOffsets(t, brokers, topics...)

		changes := 0
		awaitChange := func() { // also proves that all earlier changes were read
			t.Helper()
			changes++
			l.exec(fmt.Sprintf("UPDATE items SET name = 'change %d' WHERE id = 1", changes))
			eventually(t, 5*time.Minute, func() string { return items.diff(t.Context()) })
		}

		requireNoRepair := func(after string) {
			t.Helper()
			s.createCoveredTable(t, l.sourceDB, "after_"+after)
			awaitChange()
			status, err := s.fullStatus(t.Context())
			if err != nil || len(status.Gaps)+len(status.Repairs)+len(status.Backfills) > 0 {
				t.Fatalf("after the %s: got the gaps %+v, the repairs %+v, the backfills %+v and %v, want none:\n%s",
					after, status.Gaps, status.Repairs, status.Backfills, err, n.Tail(30))
			}
		}

		for _, statement := range migrations(flavour) {
			l.exec(statement)
			// A node that sees a rewritten table with an altered column reads a row to compare. If
			// CLUSTER has locked the table by then, the node must assume a gap.
			if strings.HasPrefix(statement, "VACUUM") {
				s.createCoveredTable(t, l.sourceDB, "after_vacuum")
			}
		}
		requireNoRepair("migrations")

		// Messages run ahead of a checkpoint that waits for the next save of the definitions. Even
		// a clean stop could leave it within the last migration, whose table would then be resent.
		l.awaitDrained(s)

		for round := range envInt(t, "E2E_RESTARTS", 4) {
			if round%2 == 1 {
				n.kill(t)
			} else if code := n.terminate(t); code != 0 {
				t.Errorf("got exit status %d after SIGTERM, want 0", code)
			}
			n = s.start(t)
			awaitChange()
		}
		requireNoRepair("restarts")

		for range envInt(t, "E2E_FAILOVERS", 2) {
			standby := l.standby()
			standby.catchUp()
			standby.takeOver()
			standby.promote()
			awaitChange()
		}
		requireNoRepair("failovers")

		readBetween(t, brokers, filled, endOffsets(t, brokers, topics...), func(r *kgo.Record) {
			if m := parseRecord(t, r); m.Op == kafkasync.Refreshed {
				t.Fatalf("%s: got a row again, want only changes after the initial snapshot", locationOf(&m))
			}
		})
	})
}

// createCoveredTable creates a table and waits until it is captured, which shows that the node has
// noticed all earlier DDL. It then inserts a row.
func (s *sandbox) createCoveredTable(t *testing.T, p *sourceDB, table string) {
	t.Helper()
	p.exec("CREATE TABLE " + table + " (id int PRIMARY KEY)")
	eventually(t, time.Minute, func() string {
		shown, err := s.pipeline(t.Context())
		if err != nil || !slices.Contains(shown.Tables, p.schema+"."+table) {
			return fmt.Sprintf("got the tables %v (%v), want %s", shown.Tables, err, table)
		}
		return ""
	})
	p.exec("INSERT INTO " + table + " VALUES (1)")
}
