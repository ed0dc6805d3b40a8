package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const ephemeralQuery = "SELECT p.id, CONCAT(p.name, ':', (SELECT COUNT(*) FROM variants v " +
	"WHERE v.product_id = p.id)) AS text FROM products p"

// ephemeralFixture acts as an application's test suite: it recreates its tables and runs an
// ephemeral node.
type ephemeralFixture struct {
	*sandbox
	t      *testing.T
	db     *sourceDB
	search searchIndex
	tmp    string // the node's TMPDIR
}

func newEphemeralFixture(t *testing.T, db *sourceDB) *ephemeralFixture {
	s := &ephemeralFixture{t: t, db: db, tmp: t.TempDir()}
	s.search = searchIndex{devtest.OpenSearch(t).URL(), strings.ToLower(devtest.Topic(t))}
	rules := fmt.Sprintf("- match: %s.products", db.schema)
	// The pipeline has backfill: off, which an ephemeral run must override.
	s.sandbox = newSandbox(t, raceBuild, "embedded", db.pipeline(rules))
	s.write(t, s.text(t)+fmt.Sprintf("stores:\n- {name: search, table: %s.products, "+
		"query: %q, opensearch: {url: %q, index: %s}}\n",
		db.schema, ephemeralQuery, s.search.url, s.search.alias))
	s.env = []string{"TMPDIR=" + s.tmp}
	return s
}

// recreate replaces the tables, with default replica identities.
func (f *ephemeralFixture) recreate(products int) {
	if f.db.schema == "public" {
		f.db.exec("DROP TABLE IF EXISTS products, variants")
	} else {
		f.db.exec("DROP DATABASE shop; CREATE DATABASE shop")
	}

	sql := `CREATE TABLE products (id BIGINT PRIMARY KEY, name VARCHAR(20));
		CREATE TABLE variants (id BIGINT PRIMARY KEY, product_id BIGINT);
		CREATE INDEX of_product ON variants (product_id)`
	var rows []string
	for id := range products {
		rows = append(rows, fmt.Sprintf("(%d, 'of %d')", id, products))
	}
	if products > 0 {
		sql += "; INSERT INTO variants VALUES (1, 1); INSERT INTO products VALUES " + strings.Join(rows, ",")
	}
	f.db.exec(sql)
}

// awaitEqual waits for less than the minute that a normal run grants a recreated table.
func (f *ephemeralFixture) awaitEqual(after string) {
	f.t.Helper()
	began := time.Now()

	rows, err := f.db.rows(f.t.Context(), ephemeralQuery)
	must(f.t, err)
	want := map[string]map[string]any{}
	for id, text := range rows {
		want[strconv.FormatInt(id, 10)] = map[string]any{"id": float64(id), "text": text}
	}

	eventually(f.t, 50*time.Second, func() string {
		got, err := f.search.all(f.t.Context())
		if err != nil {
			return fmt.Sprintf("after %s: %v", after, err)
		}
		if problem := diffDocuments(got, want); problem != "" {
			return "after " + after + ": " + problem
		}
		return ""
	})

	f.mustRun(f.t, "store", "wait", "search")
	f.t.Logf("%s: equal after %s", after, time.Since(began))
}

// leftovers returns the number of ephemeral slots and publications on Postgres.
func (f *ephemeralFixture) leftovers() int {
	if f.db.schema != "public" {
		return 0
	}
	names, err := f.db.rows(f.t.Context(), `SELECT row_number() OVER (), name FROM (
		SELECT slot_name::text AS name FROM pg_replication_slots WHERE database = current_database()
		UNION ALL SELECT pubname::text FROM pg_publication) x WHERE name <> 'kafkasync_`+f.db.name+`'`)
	must(f.t, err)
	return len(names)
}

// interruptAndTerminate stops a node as Ctrl-C in a test run does: the terminal sends SIGINT, and
// the runner's fixture sends SIGTERM at some moment of the shutdown.
func interruptAndTerminate(t *testing.T, n *node) (code int) {
	t.Helper()
	n.signal(t, syscall.SIGINT)
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for end := time.Now().Add(time.Second); n.alive() && time.Now().Before(end); <-ticker.C {
		_ = n.Signal(syscall.SIGTERM) // the node may have just exited
	}
	return n.exit(t)
}

func TestEphemeralNode_StreamsRecreatedDatabaseAndCleansUpOnExit(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()

			s := newEphemeralFixture(t, start(t))
			normal := "kafkasync_" + s.db.name
			if name == "postgres" {
				s.db.exec("SELECT pg_create_logical_replication_slot('" + normal + "', 'pgoutput')")
				s.db.exec("CREATE PUBLICATION " + normal)
			}

			s.recreate(300)
			n := s.startEphemeral(t)
			s.awaitEqual("the first start")
			n.kill(t)

			s.recreate(200)
			n = s.startEphemeral(t)
			s.awaitEqual("a start after a kill")

			s.db.exec("DELETE FROM variants")
			s.awaitEqual("a delete in a joined table")
			for _, products := range []int{3, 0} { // a normal run would guard against both
				s.recreate(products)
				s.awaitEqual(fmt.Sprintf("recreating the tables with %d rows", products))
			}

			if code := interruptAndTerminate(t, n); code != 0 || s.leftovers() != 0 {
				t.Errorf("got exit status %d and %d slots or publications, want 0 and none", code, s.leftovers())
			}

			dirs, _ := filepath.Glob(filepath.Join(s.tmp, "*"))
			if _, err := os.Stat(filepath.Join(s.dir, "data")); len(dirs) > 0 || err == nil {
				t.Errorf("got the temporary files %q and %v for data_dir, want neither", dirs, err)
			}
			if name == "postgres" { // both fail if the node has dropped them
				s.db.exec("SELECT pg_drop_replication_slot('" + normal + "'); DROP PUBLICATION " + normal)
			}
		})
	}
}
