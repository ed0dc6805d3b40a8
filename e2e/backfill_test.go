package e2e_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// sourceDB is a source database of any kind: Postgres, MySQL or MariaDB.
type sourceDB struct {
	name     string // of the pipeline
	schema   string
	url      string // of a Postgres database; "" for the others
	pipeline func(rules string) string
	exec     func(sql string)
	// runs a two-column query
	rows func(ctx context.Context, sql string) (map[int64]string, error)
	// discards the unread WAL or binlog; no node may run
	loseUnread func()
}

func newPostgresDB(t *testing.T) *sourceDB { return newPostgresDBOn(t, devtest.Postgres(t)) }

func newPostgresDBOn(t *testing.T, server *devstack.Postgres) *sourceDB {
	url := devtest.DatabaseOnPostgres(t, server)
	name := "mirror" + strconv.Itoa(int(lastID.Add(1)))
	db := &pgClient{url: url}
	return &sourceDB{
		name:       name,
		schema:     "public",
		url:        url,
		pipeline:   func(rules string) string { return pipelineText(name, url, rules) },
		exec:       func(sql string) { execute(t, url, sql) },
		rows:       db.rows,
		loseUnread: func() { dropSlot(t, url, "kafkasync_"+name) },
	}
}

// awaitSlotReleased waits until a slot has no reader. A stopping node waits only a second for the
// server to release the slot.
func awaitSlotReleased(t testing.TB, url, slot string) {
	t.Helper()
	devtest.Until(t, time.Minute, "the server has released the slot "+slot, func() bool {
		return !hasReader(t, url, slot)
	})
}

func hasReader(t testing.TB, url, slot string) bool {
	t.Helper()
	return query[bool](t, url, "SELECT active FROM pg_replication_slots WHERE slot_name = '"+slot+"'")
}

// dropSlot drops a slot once its reader has disconnected.
func dropSlot(t testing.TB, url, slot string) {
	t.Helper()
	awaitSlotReleased(t, url, slot)
	execute(t, url, "SELECT pg_drop_replication_slot('"+slot+"')")
}

// rows returns the result of a two-column query.
func (p *pgClient) rows(ctx context.Context, sql string) (map[int64]string, error) {
	found := map[int64]string{}
	err := p.use(ctx, func(conn *pgx.Conn) error {
		rows, err := conn.Query(ctx, sql)
		if err != nil {
			return err
		}
		var id int64
		var row string
		_, err = pgx.ForEachRow(rows, []any{&id, &row}, func() error {
			found[id] = row
			return nil
		})
		return err
	})
	return found, err
}

// newMySQLDB starts a dedicated server, because tests purge its binlog.
func newMySQLDB(t *testing.T, flavour string) *sourceDB {
	server := startDedicatedMySQL(t, flavour, nil)
	executeMySQL(t, server, "", "CREATE DATABASE shop")

	db := mysqlDB(t, server, "shop")
	db.loseUnread = func() { purgeBinlog(t, server) }
	return db
}

func newMySQLDBOn(t *testing.T, server *devstack.MySQL) *sourceDB {
	return mysqlDB(t, server, devtest.DatabaseOnMySQL(t, server))
}

func mysqlDB(t *testing.T, server *devstack.MySQL, database string) *sourceDB {
	return &sourceDB{
		name:     "shop",
		schema:   database,
		pipeline: func(rules string) string { return mysqlPipeline(server, rules) },
		exec:     func(sql string) { executeMySQL(t, server, database, sql) },
		rows:     mysqlRows(server, database),
	}
}

// mysqlRows returns a function that runs a two-column query.
func mysqlRows(
	server *devstack.MySQL, database string,
) func(ctx context.Context, sql string) (map[int64]string, error) {
	return func(ctx context.Context, sql string) (map[int64]string, error) {
		found := map[int64]string{}
		rows, err := server.Query(ctx, database, sql)
		for _, row := range rows {
			id, err := strconv.ParseInt(row[0], 10, 64)
			if err != nil {
				return nil, err
			}
			found[id] = row[1]
		}
		return found, err
	}
}

// permanentRows is the highest ID of the rows that are never deleted from a mirrored table.
const permanentRows = 100

// mirror is an application's copy of a table: a versioned map that a consumer maintains.
type mirror struct {
	table         string // schema-qualified
	from          string // the table or view that rows are loaded from
	permanentRows int64  // no row up to this id is ever deleted
	read          func(ctx context.Context, sql string) (map[int64]string, error)
	cfg           consumer.Config

	mu         sync.Mutex
	rows       map[int64]string
	version    map[int64]int64
	violations []string
}

// startMirror keeps a mirror equal to its table until the test ends.
func startMirror(t *testing.T, p *sourceDB, table, topic string) *mirror {
	t.Helper()
	return startMirrorOfView(t, p, table, permanentRows, table, topic)
}

// startMirrorOfView keeps a mirror equal to a view that has the IDs of a table.
func startMirrorOfView(t *testing.T, p *sourceDB, from string, kept int64, table, topic string) *mirror {
	t.Helper()
	m := &mirror{table: p.schema + "." + table, from: from, permanentRows: kept, read: p.rows, cfg: consumer.Config{
		Brokers:  []string{devtest.Kafka(t).Brokers()},
		Topics:   []string{topic + "-" + table},
		Name:     topic,
		RetryMin: 10 * time.Millisecond,
	}}
	m.begin(t)
	return m
}

// begin starts the consumer, which runs until the test ends.
func (m *mirror) begin(t testing.TB) {
	t.Helper()
	m.rows, m.version = map[int64]string{}, map[int64]int64{}

	c, err := consumer.New(m.cfg)
	if err != nil {
		t.Fatal(err)
	}

	ctx, stop := context.WithCancel(t.Context())
	var done sync.WaitGroup
	done.Go(func() {
		err := c.Run(ctx, consumer.Sync[int64, string]{
			Table:  m.table,
			Load:   m.load,
			Upsert: m.upsert,
			Delete: m.remove,
			Stale:  m.stale,
		})
		if ctx.Err() == nil {
			t.Errorf("the consumer of %s has ended: %v", m.table, err)
		}
	})

	t.Cleanup(func() {
		stop()
		done.Wait()
	})
}

func (m *mirror) load(ctx context.Context, ids []int64) (map[int64]string, error) {
	list := make([]string, len(ids))
	for i, id := range ids {
		list[i] = strconv.FormatInt(id, 10)
	}
	return m.read(ctx, fmt.Sprintf("SELECT id, name FROM %s WHERE id IN (%s)", m.from, strings.Join(list, ", ")))
}

func (m *mirror) upsert(_ context.Context, found []consumer.Item[int64, string]) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, f := range found {
		if f.Version >= m.version[f.ID] {
			m.rows[f.ID], m.version[f.ID] = f.Row, f.Version
		}
	}
	return nil
}

func (m *mirror) remove(_ context.Context, missing []consumer.Ref[int64]) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range missing {
		if r.ID <= m.permanentRows {
			m.violations = append(m.violations, fmt.Sprintf("the row %d exists and was deleted for %+v",
				r.ID, r.Message))
		}
		if r.Version >= m.version[r.ID] {
			delete(m.rows, r.ID)
			m.version[r.ID] = r.Version
		}
	}
	return nil
}

func (m *mirror) stale(_ context.Context, version int64) (ids []int64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range m.rows {
		if m.version[id] < version {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// diff describes how the mirror differs from its table, or returns "".
func (m *mirror) diff(ctx context.Context) string {
	want, err := m.read(ctx, "SELECT id, name FROM "+m.from)
	if err != nil {
		return err.Error()
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if maps.Equal(m.rows, want) {
		return ""
	}

	var lacks, old, extra []int64
	for id, row := range want {
		if is, has := m.rows[id]; !has {
			lacks = append(lacks, id)
		} else if is != row {
			old = append(old, id)
		}
	}
	for id := range m.rows {
		if _, is := want[id]; !is {
			extra = append(extra, id)
		}
	}

	show := func(ids []int64) string { return fmt.Sprintf("%d (%v)", len(ids), ids[:min(5, len(ids))]) }
	slices.Sort(lacks)
	return fmt.Sprintf("of %d rows, the mirror of %s lacks %s, has %s that are stale, and %s that do not exist",
		len(want), m.table, show(lacks), show(old), show(extra))
}

// writeRandomRows deletes, updates and inserts some rows. It deletes no permanent row.
func writeRandomRows(p *sourceDB, r *rand.Rand, table string, round int) {
	first := permanentRows + 1 + r.IntN(3000)
	p.exec(fmt.Sprintf("DELETE FROM %s WHERE id BETWEEN %d AND %d", table, first, first+r.IntN(50)))
	p.exec(fmt.Sprintf("UPDATE %s SET name = 'round %d' WHERE id %% 50 = %d", table, round, r.IntN(50)))
	p.exec(fmt.Sprintf("INSERT INTO %s VALUES (%d, 'new')", table, 1_000_000_000+round))
}

func insertSQL(table string, first, last int) string {
	values := make([]string, 0, last-first+1)
	for id := first; id <= last; id++ {
		values = append(values, fmt.Sprintf("(%d, 'old')", id))
	}
	return "INSERT INTO " + table + " VALUES " + strings.Join(values, ", ")
}

func TestBackfill_SendsExistingRowsAtStartAndAgainAfterWALOrBinlogLoss(t *testing.T) {
	tier.Set(t, tier.Repair)
	t.Parallel()
	for name, start := range sourceDBs() {
		t.Run(name, func(t *testing.T) {
			p := start(t)
			r := rand.New(rand.NewPCG(tier.Seed(t), 1))
			p.exec("CREATE TABLE items (id BIGINT PRIMARY KEY, name VARCHAR(20))")
			rows := envInt(t, "E2E_ROWS", 5000)
			for first := 1; first <= rows; first += 10_000 {
				p.exec(insertSQL("items", first, min(rows, first+9999)))
			}

			topic := devtest.Topic(t)
			rules := fmt.Sprintf("- {match: %s.*, topic: '%s-{table}', delay: 2s}", p.schema, topic)
			sandbox := newSandbox(t, hurriedBuild, kafkaSection(devtest.Kafka(t).Brokers(), 2),
				withBackfill(p.pipeline(rules)))

			n := sandbox.start(t)
			items := startMirror(t, p, "items", topic)
			for round := range 20 {
				writeRandomRows(p, r, "items", round)
			}
			n.awaitState(t, "streaming")
			sandbox.awaitMirrors(t, items) // backfilled during writes

			if code := n.terminate(t); code != 0 {
				t.Fatalf("got exit status %d after SIGTERM, want 0", code)
			}

			for round := range 20 {
				writeRandomRows(p, r, "items", 100+round)
				if round == 10 {
					p.loseUnread()
				}
			}

			n = sandbox.start(t)
			n.awaitAutoRecovery(t)
			sandbox.awaitMirrors(t, items) // repaired without a command

			p.exec("CREATE TABLE late (id BIGINT PRIMARY KEY, name VARCHAR(20)); " + insertSQL("late", 1, 500))
			sandbox.awaitMirrors(t, items, startMirror(t, p, "late", topic)) // created while the pipeline ran
		})
	}
}

// awaitAutoRecovery waits until the node has resumed by itself after a loss of WAL or binlog.
func (n *node) awaitAutoRecovery(t testing.TB) {
	t.Helper()
	eventually(t, 3*time.Minute, func() string {
		return missingText("the log", n.Log(), "resuming the pipeline after a loss of WAL or binlog")
	})
	n.awaitState(t, "streaming")
}

// awaitMirrors waits until the mirrors equal their tables and no gap is open.
func (s *sandbox) awaitMirrors(t *testing.T, mirrors ...*mirror) {
	t.Helper()
	for _, m := range mirrors {
		m.awaitEqual(t, 10*time.Minute)
	}

	// The sweep of a reloaded table waits for a minute without new rows.
	eventually(t, 4*time.Minute, func() string {
		status, err := s.fullStatus(t.Context())
		if err == nil && len(status.Gaps) > 0 {
			err = fmt.Errorf("open gaps: %+v; backfills: %+v", status.Gaps, status.Backfills)
		}
		if err != nil {
			return err.Error()
		}
		return ""
	})

	for _, m := range mirrors { // a gap closes once its sweep is in Kafka, not once it is handled
		m.awaitEqual(t, 10*time.Minute)
	}
}

// awaitEqual waits until the mirror equals its table. It fails the test if a permanent row was ever
// deleted from the mirror.
func (m *mirror) awaitEqual(t testing.TB, limit time.Duration) {
	t.Helper()
	eventually(t, limit, func() string {
		// The comparison occupies the connection that the consumer loads rows with, so let the
		// consumer catch up first.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := consumer.Barrier(ctx, m.cfg); err != nil {
			return err.Error()
		}
		return m.diff(t.Context())
	})

	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.violations) > 0 {
		t.Errorf("%d rows were missing for a moment, the first: %s", len(m.violations), m.violations[0])
		m.violations = nil
	}
}

// sourceDBs returns the constructor of each of the three databases, by name.
func sourceDBs() map[string]func(*testing.T) *sourceDB {
	return map[string]func(*testing.T) *sourceDB{
		"postgres": newPostgresDB,
		"mysql":    func(t *testing.T) *sourceDB { return newMySQLDB(t, "mysql") },
		"mariadb":  func(t *testing.T) *sourceDB { return newMySQLDB(t, "mariadb") },
	}
}
