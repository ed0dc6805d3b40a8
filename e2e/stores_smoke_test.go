package e2e_test

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// The short form of TestStores_MatchQueryUnderFaults, for make test: one node, one store, one
// fault.
func TestStore_CatchesUpAfterKafkasyncIsKilled(t *testing.T) {
	tier.Set(t, tier.Smoke)
	t.Parallel()

	databases := map[string]func(*testing.T) *sourceDB{
		"postgres": newPostgresDB,
		"mysql":    func(t *testing.T) *sourceDB { return newMySQLDBOn(t, devtest.MySQL(t)) },
		"mariadb":  func(t *testing.T) *sourceDB { return newMySQLDBOn(t, devtest.MariaDB(t)) },
	}
	for name, start := range databases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := start(t)
			app := &httpReceiver{docs: map[string]map[string]any{}, versions: map[string]int64{}}
			target := httptest.NewServer(app)
			t.Cleanup(target.Close)

			w := &storeCluster{t: t, db: db, r: rand.New(rand.NewPCG(tier.Seed(t), 7)), app: app}
			db.exec(storeSchema)
			if name == "postgres" {
				db.exec("ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE categories REPLICA IDENTITY FULL")
			}
			w.change(200)

			s := newSandbox(t, raceBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2),
				withBackfill(db.pipeline(fmt.Sprintf(storeRules, db.schema, devtest.Topic(t)))))
			text, err := os.ReadFile(s.file)
			must(t, err)
			s.write(t, string(text)+fmt.Sprintf("stores:\n- name: app\n  table: %s.products\n"+
				"  query: |\n%s\n  http: {url: %q}\n",
				db.schema, indent(indent(storeQuery)), target.URL))

			n := s.start(t)
			s.awaitFollowing(t)
			w.awaitReceiverEqual("the initial load")
			if name == "postgres" {
				s.awaitLagShown(t, "public.variants")
			}

			w.change(100)
			n.kill(t)
			w.change(100)
			s.start(t)
			w.awaitReceiverEqual("a kill")
		})
	}
}

// awaitLagShown waits until status and check print the measured lag of a table.
func (s *sandbox) awaitLagShown(t *testing.T, table string) {
	t.Helper()
	lag := regexp.MustCompile(regexp.QuoteMeta(table) + `(, \S+)* \((no lag|lag up to \d|changes wait for)`)
	for _, command := range []string{"status", "check"} {
		eventually(t, time.Minute, func() string {
			if out, _, _ := s.command(t, command); !lag.MatchString(oneLine(out)) {
				return fmt.Sprintf("%s lacks the lag of %s:\n%s", command, table, out)
			}
			return ""
		})
	}
}

// awaitReceiverEqual waits until the HTTP target has what the query returns.
func (c *storeCluster) awaitReceiverEqual(after string) {
	c.t.Helper()
	rows, err := c.db.rows(c.t.Context(), storeQuery)
	if err != nil || len(rows) == 0 {
		c.t.Fatalf("got %d rows and %v, want documents", len(rows), err)
	}

	want := map[string]map[string]any{}
	for id, text := range rows {
		want[strconv.FormatInt(id, 10)] = map[string]any{"id": float64(id), "text": text}
	}

	eventually(c.t, 3*time.Minute, func() string {
		got, _ := c.received(c.t.Context()) // never fails
		if problem := diffDocuments(got, want); problem != "" {
			return "after " + after + ": " + problem
		}
		return ""
	})
}
