package e2e_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// trackedTopic follows the topic of a table, which has one partition.
type trackedTopic struct {
	brokers, name string
	seen          int
}

// wantNext waits until the topic has further messages, each given as its operation, key and
// changes. A backfill is given as "sweep". The topic must have nothing else.
func (tt *trackedTopic) wantNext(t *testing.T, want ...string) {
	t.Helper()

	var got []string
	eventually(t, time.Minute, func() string {
		got = nil
		readTo(t, tt.brokers, endOffsets(t, tt.brokers, tt.name), func(r *kgo.Record) {
			switch m := parseRecord(t, r); {
			case m.Sweep > 0 && !m.Routine:
				got = append(got, "sweep")
			case m.Pos != "" || m.Changes != nil:
				got = append(got, strings.TrimSpace(fmt.Sprintf("%s %s %.100s", m.Op, m.Key, m.Changes)))
			}
		})

		if got = got[tt.seen:]; !slices.Equal(got, want) {
			return fmt.Sprintf("got the messages %q, want %q", got, want)
		}
		return ""
	})
	tt.seen += len(got)
}

// awaitUntrackedGap waits until the status has one gap, which waits for its cause to end.
func (s *sandbox) awaitUntrackedGap(t *testing.T, cause string) {
	t.Helper()

	eventually(t, time.Minute, func() string {
		gaps := s.gaps(t)
		if len(gaps) != 1 || gaps[0].Kind != source.GapUntracked || gaps[0].To != "" {
			return fmt.Sprintf("got the gaps %+v, want one without an end", gaps)
		}

		status, _, _ := s.command(t, "status")
		return missingText("the status", status, cause, "kafkasync check")
	})
}

func (s *sandbox) wantCheckFailure(t *testing.T, parts ...string) {
	t.Helper()

	out, _, code := s.command(t, "check")
	if code == 0 {
		t.Errorf("got no failure of check, want one:\n%s", out)
	}
	checkContains(t, "check", out, parts...)
}

func startTracking(t *testing.T, db *sourceDB, rule string) (*sandbox, *trackedTopic) {
	topic := &trackedTopic{brokers: devtest.Kafka(t).Brokers(), name: devtest.Topic(t)}
	rules := fmt.Sprintf("- {match: %s.orders, topic: %s, delay: 0, %s}", db.schema, topic.name, rule)

	s := newSandbox(t, raceBuild, kafkaSection(topic.brokers, 1), withBackfill(db.pipeline(rules)))
	s.start(t).awaitState(t, "streaming")
	topic.wantNext(t, "sweep")
	return s, topic
}

func TestTrack_ReportsEachChangeOrResendsOnce(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			db := start(t)
			text, large := "MEDIUMTEXT", "repeat('x', 200000)"
			unlog, log := "SET GLOBAL binlog_row_image = 'MINIMAL'", "SET GLOBAL binlog_row_image = 'FULL'"
			advice := "binlog_row_image = 'FULL'"
			if name == "postgres" {
				text = "text"
				unlog, log = "ALTER TABLE orders REPLICA IDENTITY DEFAULT", "ALTER TABLE orders REPLICA IDENTITY FULL"
				advice = "REPLICA IDENTITY FULL"
			}

			db.exec("CREATE TABLE orders (id int PRIMARY KEY, slug " + text + ", state varchar(9), views int, n int)")
			db.exec(log)
			db.exec("INSERT INTO orders VALUES (1, " + large + ", 'open', 0, 0)")
			s, topic := startTracking(t, db, "track: [slug, state], ignore: [views, state]")

			db.exec("UPDATE orders SET state = 'paid'; UPDATE orders SET views = 1; UPDATE orders SET n = 1; " +
				"INSERT INTO orders VALUES (2, 'a', NULL, 0, 0); UPDATE orders SET id = 3 WHERE id = 2; DELETE FROM orders WHERE id = 3")
			topic.wantNext(t, `u 1 {"state":["open","paid"]}`, "u 1",
				`c 2 {"slug":[null,"a"]}`, `d 2 {"slug":["a",null]}`, `c 3 {"slug":[null,"a"]}`, `d 3 {"slug":["a",null]}`)

			db.exec("UPDATE orders SET slug = 'b', state = 'sent'")
			topic.wantNext(t, `u 1 {"state":["paid","sent"]}`, "sweep")

			db.exec(unlog)
			db.exec("UPDATE orders SET state = 'lost'")
			s.awaitUntrackedGap(t, "old or new value is not in the WAL or binlog")
			s.wantCheckFailure(t, "T06", advice)

			db.exec("UPDATE orders SET state = 'found'")
			topic.wantNext(t, "u 1", "u 1")
			db.exec(log)
			topic.wantNext(t, "sweep")

			db.exec("UPDATE orders SET state = 'done'")
			topic.wantNext(t, `u 1 {"state":["found","done"]}`)

			db.exec("ALTER TABLE orders RENAME COLUMN slug TO path")
			db.exec("UPDATE orders SET path = 'c', state = 'open'")
			s.awaitUntrackedGap(t, `the tracked column "slug" is not in the WAL or binlog`)
			s.wantCheckFailure(t, "orders has no column slug")
			checkContains(t, "consume", s.mustRun(t, "consume", topic.name, "--from-beginning", "--until", "now"), `changes {"state":["done","open"]}`)
		})
	}
}

func TestTrack_NeedsOnlyIdentityIndex(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	db := newPostgresDB(t)
	db.exec(`CREATE TABLE orders (id int PRIMARY KEY, slug text NOT NULL, n int); INSERT INTO orders VALUES (1, 'a');
		CREATE UNIQUE INDEX tracked ON orders (id, slug); ALTER TABLE orders REPLICA IDENTITY USING INDEX tracked`)
	s, topic := startTracking(t, db, "track: [slug]")

	db.exec("UPDATE orders SET n = 1; UPDATE orders SET slug = 'b'; DELETE FROM orders")
	topic.wantNext(t, "u 1", `u 1 {"slug":["a","b"]}`, `d 1 {"slug":["b",null]}`)

	awaitDrained(t, db.url, "kafkasync_"+db.name)
	if gaps := slices.DeleteFunc(s.gaps(t), func(g api.Gap) bool { return g.IsInitialSnapshot() }); len(gaps) > 0 {
		t.Errorf("got the gaps %+v, want none", gaps)
	}
}

// The stream is not told when a partition without further rows gets another replica identity.
func TestTrack_RecoversOnceEachPartitionLogsOldValues(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	db := newPostgresDB(t)
	db.exec(`CREATE TABLE orders (id int PRIMARY KEY, state text) PARTITION BY RANGE (id);
		CREATE TABLE orders_1 PARTITION OF orders FOR VALUES FROM (1) TO (2); ALTER TABLE orders_1 REPLICA IDENTITY FULL;
		CREATE TABLE orders_2 PARTITION OF orders DEFAULT; INSERT INTO orders VALUES (1), (2)`)
	s, topic := startTracking(t, db, "track: [state]")

	db.exec("UPDATE orders SET state = 'open' WHERE id = 1; UPDATE orders SET state = 'open' WHERE id = 2")
	topic.wantNext(t, `u 1 {"state":[null,"open"]}`, "u 2")
	s.awaitUntrackedGap(t, `"state"`)

	db.exec("ALTER TABLE orders_2 REPLICA IDENTITY FULL")
	topic.wantNext(t, "sweep")

	db.exec("UPDATE orders SET state = NULL WHERE id = 1; UPDATE orders SET state = 'paid' WHERE id = 1")
	topic.wantNext(t, `u 1 {"state":["open",null]}`, `u 1 {"state":[null,"paid"]}`)
}

func TestTrack_CascadeReportsOnlyItsOwnChange(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	db := newMySQLDB(t, "mariadb")
	db.exec(`CREATE TABLE parents (id int PRIMARY KEY); INSERT INTO parents VALUES (1), (2);
		CREATE TABLE orders (id int PRIMARY KEY, state text, listing int, buyer int,
			FOREIGN KEY (listing) REFERENCES parents (id) ON DELETE SET NULL, FOREIGN KEY (buyer) REFERENCES parents (id) ON DELETE CASCADE);
		INSERT INTO orders VALUES (1, 'open', 1, 2)`)
	_, topic := startTracking(t, db, "track: [state, listing]")

	db.exec("BEGIN; DELETE FROM parents WHERE id = 1; UPDATE orders SET state = 'paid'; COMMIT")
	topic.wantNext(t, `u 1 {"state":["open","paid"]}`, `u 1 {"listing":[1,null]}`, "u 1")

	db.exec("DELETE FROM parents WHERE id = 2")
	topic.wantNext(t, `d 1 {"state":["paid",null]}`)
}
