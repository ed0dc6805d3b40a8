package e2e_test

import (
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestInheritance_ConsumerOfParentEqualsItsQuery(t *testing.T) {
	tier.Set(t, tier.Migrations)
	t.Parallel()

	for name, match := range map[string]string{"a rule for the parent": "public.events", "a wildcard": "public.*"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			followInheritance(t, match)
		})
	}
}

func followInheritance(t *testing.T, match string) {
	db := newMigratedDB(t, "postgres", false)
	session := db.connect()
	run := func(sql string) {
		t.Helper()
		_, err := session(sql)
		must(t, err)
	}

	run(`CREATE TABLE events (id int PRIMARY KEY, n int); INSERT INTO events VALUES (1, 0);
		CREATE TABLE first (PRIMARY KEY (id)) INHERITS (events); INSERT INTO first VALUES (11, 0), (12, 0), (13, 0);
		CREATE TABLE skipped (PRIMARY KEY (id)) INHERITS (events); INSERT INTO skipped VALUES (-1, 0)`)

	brokers := devtest.Kafka(t).Brokers()
	topic := devtest.Topic(t)
	cluster := newTestCluster(t, alwaysHurriedBuild, kafkaSection(brokers, 2), fmt.Sprintf(`- name: %s
  source: {postgres: {url: %q}}
  tables:
  - {match: public.skipped, skip: true}
  - {match: %q, topic: %s, delay: 0}`, db.name, db.url, match, topic))
	cluster.start(t, nodeIDs...)
	cluster.leader(t)

	copied := newTableCopy("SELECT id, n FROM events")
	wanted := newTableCopy("SELECT id, n FROM events WHERE id > 0")
	startCopying(t, consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic},
		db.connect(), map[string]*tableCopy{"public.events": copied})

	awaitEqual := func(after string) {
		t.Helper()
		eventually(t, settleLimit, func() string {
			rows, err := wanted.read(session)
			must(t, err)

			if diff := copied.diff(rows); diff != "" {
				return fmt.Sprintf("after %s: %s", after, diff)
			}
			out, errs, _ := cluster.anyNode().command(t, "status")
			return missingText("the status after "+after, out+errs, "All is well")
		})
	}
	awaitEqual("the first start")

	for _, sql := range []string{
		"UPDATE events SET n = 1; DELETE FROM first WHERE id = 11; INSERT INTO first VALUES (14, 0)",
		"CREATE TABLE second (PRIMARY KEY (id)) INHERITS (first); INSERT INTO second VALUES (21, 0), (22, 0)",
		"UPDATE second SET id = 23 WHERE id = 21",
		"CREATE TABLE third (LIKE events INCLUDING ALL); INSERT INTO third VALUES (31, 0)",
		"ALTER TABLE third INHERIT events",
		"ALTER TABLE events ALTER n TYPE int USING n + 1",
		"TRUNCATE ONLY events",
		"TRUNCATE ONLY first",
		"ALTER TABLE third NO INHERIT events",
		"INSERT INTO first VALUES (15, 0); DROP TABLE second",
	} {
		copied.loading.RLock()
		run(sql)
		copied.loading.RUnlock()

		awaitEqual(sql)
	}
}
