package e2e_test

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestPeriodicBackfill_RepairsChangesMissingFromBinlog(t *testing.T) {
	tier.Set(t, tier.Soak) // in simulated time: TestRecurringBackfill_PublishesChangesThatBypassedTheReplicationLog
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *sourceDB{
		"mysql":   func(t *testing.T) *sourceDB { return newMySQLDB(t, "mysql") },
		"mariadb": func(t *testing.T) *sourceDB { return newMySQLDB(t, "mariadb") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // each subtest waits a minute for the refresh
			p := start(t)

			p.exec(`CREATE TABLE owners (id BIGINT PRIMARY KEY);
				CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20), owner BIGINT, 
					FOREIGN KEY (owner) REFERENCES owners (id) ON DELETE CASCADE);
				INSERT INTO owners VALUES (1), (2);
				INSERT INTO items VALUES (1, 'old', 1), (2, 'old', 1),
					(101, 'old', 1), (102, 'old', 2), (103, 'old', 2)`)

			topic := devtest.Topic(t)
			brokers := devtest.Kafka(t).Brokers()
			rules := fmt.Sprintf("- {match: shop.items, topic: '%s-{table}', delay: 0, refresh: 1m}", topic)
			sandbox := newSandbox(t, raceBuild, kafkaSection(brokers, 2), withBackfill(p.pipeline(rules))+"\n  cascades: off")

			sandbox.start(t).awaitState(t, "streaming")
			items := startMirror(t, p, "items", topic)
			sandbox.awaitMirrors(t, items)

			hidden := map[string]bool{"2": true, "101": true, "104": true}
			p.exec("SET sql_log_bin = 0; UPDATE items SET name = 'new' WHERE id = 2; " +
				"DELETE FROM items WHERE id = 101; INSERT INTO items VALUES (104, 'new', 1)")
			if name == "mariadb" { // MySQL 9.6 and later log cascading deletes
				hidden["102"], hidden["103"] = true, true
			}
			p.exec("DELETE FROM owners WHERE id = 2")
			sandbox.awaitMirrors(t, items)

			readTo(t, brokers, endOffsets(t, brokers, topic+"-items"), func(r *kgo.Record) {
				if m := parseRecord(t, r); hidden[string(m.Key)] && m.Op != kafkasync.Refreshed {
					t.Errorf("got the row %s with op=%s, want only a refresh of a change that the binlog lacks",
						m.Key, m.Op)
				}
			})
		})
	}
}
