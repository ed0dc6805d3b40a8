package e2e_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A failed restore leaves empty tables, and perhaps a server whose WAL or binlog no longer reaches
// back to the checkpoint.
func TestBackfill_HoldsBackMassDeleteUntilConfirmedOrTableIsRefilled(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			if name == "mariadb" { // its row estimate is queried like that of MySQL
				// in simulated time:
				// TestStore_KeepsDocumentsOfEmptiedSourceTableUntilOperatorConfirmsDeletes
				tier.Set(t, tier.Soak)
			}
			// each subtest waits for the slot to be recreated, and for the next check of the table
			t.Parallel()

			const rows = 1500
			p := start(t)
			topic := devtest.Topic(t)
			for _, table := range []string{"items", "parts"} {
				p.exec(fmt.Sprintf("CREATE TABLE %s (id BIGINT PRIMARY KEY, name VARCHAR(20)); %s",
					table, insertSQL(table, 1, rows)))
			}

			rules := fmt.Sprintf("- {match: %s.*, topic: '%s-{table}', delay: 0}", p.schema, topic)
			sandbox := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2),
				withBackfill(p.pipeline(rules)))

			n := sandbox.start(t)
			n.awaitState(t, "streaming")

			items := startMirrorOfView(t, p, "items", -1, "items", topic)
			parts := startMirrorOfView(t, p, "parts", -1, "parts", topic)
			sandbox.awaitMirrors(t, items, parts)

			if code := n.terminate(t); code != 0 {
				t.Fatalf("got exit status %d after SIGTERM, want 0", code)
			}
			p.exec("TRUNCATE items; DELETE FROM parts WHERE id <= 1400")
			p.loseUnread()
			sandbox.start(t).awaitAutoRecovery(t)
			sandbox.awaitBackfillError(t, p.schema+".items has shrunk from 1,500 to 0 rows; ")
			sandbox.awaitBackfillError(t, p.schema+".parts has shrunk from 1,500 to 100 rows; ")

			if have := len(items.all()) + len(parts.all()); have != 2*rows {
				t.Fatalf("got %d rows in the mirrors, want all %d", have, 2*rows)
			}

			listed, errs, code := sandbox.command(t, "deletes")
			approval := regexp.MustCompile(`1,500 of 1,500 rows of \S+items, (?s:.*?)--approve (\S+)`).FindStringSubmatch(listed)
			if code != 0 || approval == nil {
				t.Fatalf("listing the deletes: got exit status %d, want 0 and those of items:\n%s%s", code, listed, errs)
			}
			sandbox.mustRun(t, "deletes", "--approve", approval[1])

			p.exec("DELETE FROM parts; " + insertSQL("parts", 2, rows))
			if p.schema == "public" {
				p.exec("ANALYZE parts") // as autovacuum would within minutes
			}

			sandbox.awaitMirrors(t, items, parts)
			sandbox.awaitStatus(t, "both tables as healed", func(s *api.Status) bool {
				return len(s.Repairs) == 2 && s.Repairs[0].State == api.Healed && s.Repairs[1].State == api.Healed
			})
		})
	}
}

// awaitBackfillError waits until a backfill reports an error that starts with why.
func (s *sandbox) awaitBackfillError(t *testing.T, why string) {
	t.Helper()
	s.awaitStatus(t, "a backfill that waits: "+why, func(s *api.Status) bool {
		return slices.ContainsFunc(s.Backfills, func(b api.Backfill) bool { return strings.HasPrefix(b.Error, why) })
	})
}

// awaitStatus waits until the status satisfies the condition.
func (s *sandbox) awaitStatus(t *testing.T, what string, condition func(*api.Status) bool) {
	t.Helper()
	// A repair counts as healed after two checks of the consumers, which are up to a minute apart
	// if Kafka was slow.
	eventually(t, 3*time.Minute, func() string {
		status, err := s.fullStatus(t.Context())
		switch {
		case err != nil:
			return err.Error()
		case !condition(&status):
			return fmt.Sprintf("the status has the backfills %+v and the repairs %+v, want %s",
				status.Backfills, status.Repairs, what)
		}
		return ""
	})
}

func (m *mirror) all() map[int64]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.rows)
}
