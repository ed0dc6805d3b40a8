package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Both tables have left the size of their initial snapshot far behind when the log is lost.
func TestDeleteGuard_FollowsGrowthAndPurges(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := start(t)

			create := "CREATE TABLE %s (id BIGINT PRIMARY KEY, name VARCHAR(20))"
			if name == "mariadb" { // which logs a delete as an update, and an insert for each update
				create += " WITH SYSTEM VERSIONING"
			}
			p.exec(fmt.Sprintf(create, "grown") + "; " + insertSQL("grown", 1, 10))
			p.exec(fmt.Sprintf(create, "purged") + "; " + insertSQL("purged", 1, 1000))

			topic := devtest.Topic(t)
			rules := fmt.Sprintf("- {match: %s.*, topic: '%s-{table}', delay: 0}", p.schema, topic)
			sandbox := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), withBackfill(p.pipeline(rules)))
			n := sandbox.start(t)
			n.awaitState(t, "streaming")

			grown := startMirrorOfView(t, p, "grown", -1, "grown", topic)
			purged := startMirrorOfView(t, p, "purged", -1, "purged", topic)
			sandbox.awaitMirrors(t, grown, purged)

			p.exec(insertSQL("grown", 11, 2000) + "; UPDATE grown SET name = 'new'")
			p.exec("DELETE FROM purged WHERE id > 400; UPDATE purged SET name = 'new'")
			sandbox.awaitMirrors(t, grown, purged)

			if code := n.terminate(t); code != 0 {
				t.Fatalf("got exit status %d after SIGTERM, want 0", code)
			}
			p.exec("DELETE FROM grown WHERE id > 20; DELETE FROM purged WHERE id <= 5")
			p.loseUnread()
			sandbox.start(t).awaitAutoRecovery(t)

			shrunk := p.schema + ".grown has shrunk from 2,000 to 20 rows; "
			sandbox.awaitBackfillError(t, shrunk)
			purged.awaitEqual(t, time.Minute)

			sandbox.mustSay(t, "keeps the missing ones", "consumer", "rebuild", topic, "--topic", topic+"-grown")
			sandbox.awaitStatus(t, "a rebuild that withholds its sweep", func(s *api.Status) bool {
				return slices.ContainsFunc(s.Backfills, func(b api.Backfill) bool { return b.For == topic && strings.HasPrefix(b.Error, shrunk) })
			})
			if got := len(grown.all()); got != 2000 {
				t.Fatalf("got %d rows in the mirror, want all 2000", got)
			}

			sandbox.mustSay(t, "This approves the deletes", "backfill", "start", p.name, "--table", p.schema+".grown", "--watch")
			sandbox.awaitMirrors(t, grown, purged)
		})
	}
}

// With "notices: off", a dropped partition leaves neither messages nor a gap.
func TestDeleteGuard_LetsRefreshSweepDroppedPartition(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := start(t)

			create := "CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20)) PARTITION BY RANGE (id)"
			partitions := " (PARTITION early VALUES LESS THAN (90), PARTITION late VALUES LESS THAN MAXVALUE)"
			drop := "ALTER TABLE items DROP PARTITION early"
			if name == "postgres" {
				partitions = "; CREATE TABLE early PARTITION OF items FOR VALUES FROM (0) TO (90); CREATE TABLE late PARTITION OF items DEFAULT"
				drop = "DROP TABLE early"
			}
			p.exec(create + partitions + "; " + insertSQL("items", 1, 100))

			topic := devtest.Topic(t)
			rules := fmt.Sprintf("- {match: %s.items, topic: '%s-{table}', delay: 0, notices: off, refresh: 1m}", p.schema, topic)
			sandbox := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), withBackfill(p.pipeline(rules)))
			sandbox.start(t).awaitState(t, "streaming")

			items := startMirrorOfView(t, p, "items", -1, "items", topic)
			sandbox.awaitMirrors(t, items)

			p.exec(drop)
			items.awaitEqual(t, 3*time.Minute)
		})
	}
}

// mustSay runs a command that has to succeed, and to print a text, however it is wrapped.
func (s *sandbox) mustSay(t *testing.T, want string, args ...string) {
	t.Helper()
	out, errs, code := s.command(t, args...)

	if got := strings.Join(strings.Fields(out+errs), " "); code != 0 || !strings.Contains(got, want) {
		t.Fatalf("%q: got exit status %d and %q, want 0 and %q", args, code, got, want)
	}
}
