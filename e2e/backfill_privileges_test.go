package e2e_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestBackfill_WaitsForSelectPrivilege(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()

	p := newMySQLDB(t, "mariadb")
	p.exec("CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20)); " +
		"INSERT INTO items VALUES (1, 'old'), (2, 'old'); " +
		"CREATE USER cdc; GRANT REPLICATION SLAVE, BINLOG MONITOR ON *.* TO cdc; GRANT INSERT ON items TO cdc")

	topic := devtest.Topic(t)
	pipeline := p.pipeline(fmt.Sprintf("- {match: shop.items, topic: '%s-{table}', delay: 0}", topic))
	pipeline = strings.ReplaceAll(pipeline, "root", "cdc")
	sandbox := newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2), withBackfill(pipeline))

	sandbox.start(t).awaitState(t, "streaming")
	sandbox.awaitMetrics(t, `kafkasync_pipeline_backfills{pipeline="shop",state="waiting"} 1`,
		`kafkasync_pipeline_backfills{pipeline="shop",state="running"} 0`)

	status, err := sandbox.fullStatus(t.Context())
	if err != nil || len(status.Gaps) != 1 {
		t.Fatalf("got the gaps %+v, %v, want one", status.Gaps, err)
	}

	_, grant, found := strings.Cut(status.Gaps[0].Fix, "to fix: ")
	if !found {
		t.Fatalf("got %q, want a fix", status.Gaps[0].Fix)
	}

	if out, _, _ := sandbox.command(t, "check"); missingText("check", oneLine(out), "M34", grant) != "" {
		t.Errorf("check: got %s, want the finding M34 with the fix %q", out, grant)
	}

	p.exec(grant)
	sandbox.awaitMirrors(t, startMirror(t, p, "items", topic))
	// Two rows and the sweep make three messages.
	sandbox.awaitMetrics(t, `kafkasync_pipeline_backfills{pipeline="shop",state="waiting"} 0`,
		`kafkasync_pipeline_changes_total{op="r",pipeline="shop",table="shop.items"} 3`)
}

// awaitMetrics waits until /metrics has the given lines.
func (s *sandbox) awaitMetrics(t testing.TB, lines ...string) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		_, body, err := s.get(t.Context(), "/metrics")
		if err != nil {
			return err.Error()
		}

		for _, line := range lines {
			name, _, _ := strings.Cut(line, "{")
			if !strings.Contains(string(body), "\n"+line+"\n") {
				return fmt.Sprintf("got %s, want %s", strings.Join(linesWith(string(body), name+"{"), "\n"), line)
			}
		}
		return ""
	})
}
