package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// mysqlDatabase is a MySQL or a MariaDB with a load.
type mysqlDatabase struct{ *mysqlLoad }

// startMySQLDatabase starts a server that syncs its binlog before sending it. Without that, a crash
// could lose published transactions.
func startMySQLDatabase(t testing.TB, flavour string, rows int) *mysqlDatabase {
	t.Helper()
	settings := map[string]string{"sync_binlog": "1", "innodb_flush_log_at_trx_commit": "1"}
	if flavour == "mariadb" {
		// compresses long events; on MySQL, some writers compress whole transactions
		settings["log_bin_compress"] = "ON"
	}

	server := startDedicatedMySQL(t, flavour, settings)
	if err := server.CreateDatabase(t.Context(), chaosName); err != nil {
		t.Fatal(err)
	}

	executeMySQL(t, server, chaosName, mysqlSchema+
		"; CREATE TABLE big (id INT PRIMARY KEY, n INT NOT NULL DEFAULT 0); INSERT INTO big (id) VALUES (1)")
	for n := 1; n < rows; n *= 2 {
		executeMySQL(t, server, chaosName,
			fmt.Sprintf("INSERT INTO big (id) SELECT id + %d FROM big WHERE id <= %d", n, rows-n))
	}
	return &mysqlDatabase{newMySQLLoad(server, chaosName, devtest.Topic(t), tier.Seed(t))}
}

func (m *mysqlDatabase) writers() *writerPool { return m.writerPool }

func (m *mysqlDatabase) addr() string { return m.server.Addr() }

func (m *mysqlDatabase) restart(ctx context.Context, crash bool) error {
	if !crash {
		return m.server.Restart(ctx)
	}
	if err := m.server.Kill(); err != nil {
		return err
	}
	return m.server.Start(ctx)
}

func (m *mysqlDatabase) pipeline(address string, version int) string {
	delays := [...]struct{ items, pairs string }{{"3s", "0"}, {"6s", "4s"}}[version%2]
	url := strings.Replace(m.server.URL(""), m.server.Addr(), address, 1)
	fill := strings.NewReplacer("{items}", delays.items, "{pairs}", delays.pairs, "{p}", m.topics, "{db}", chaosName)

	return mysqlPipelineAt(chaosName, m.server.Flavour(), url, fill.Replace(`
- {match: {db}.items, topic: '{p}-items', delay: {items}}
- {match: {db}.pairs, topic: '{p}-pairs', delay: {pairs}}
- {match: {db}.draft, skip: true}
- {match: {db}.store*, topic: '{p}-store', delay: 2s}
- {match: {db}.*, topic: '{p}-{table}', delay: 4s}`))
}

func (m *mysqlDatabase) access() appAccess {
	return appAccess{
		schema: m.database,
		read:   mysqlRows(m.server, m.database),
		write:  func(ctx context.Context, sql string) error { return m.server.Exec(ctx, m.database, sql) },
	}
}

func (m *mysqlDatabase) bulkUpdate(ctx context.Context, rng *rand.Rand, begins func(int64)) (bool, error) {
	// an ID that no writer has; odd IDs compress their transactions
	s, err := m.join(ctx, -1-rng.IntN(2))
	if err != nil {
		return false, err
	}
	defer s.close(ctx)

	return s.attempt(rng, func(s *mysqlStep) error {
		begins(s.id)
		return s.run("UPDATE big SET n = n + 1")
	})
}

func (m *mysqlDatabase) committedAfter(t testing.TB, after int64) []int64 {
	t.Helper()
	return ledgerIDsAfter(t, m.server, m.database, after)
}

// position returns the sequence number of a GTID. A checkpoint includes its last GTID, so it gets
// the next number.
func (m *mysqlDatabase) position(text string) (uint64, error) {
	n, err := gtidNumber(text)
	if strings.HasPrefix(text, m.server.Flavour()+":") {
		n++
	}
	return n, err
}

func (m *mysqlDatabase) endPosition(t testing.TB) uint64 {
	t.Helper()
	executed, err := m.server.ExecutedGTIDs(t.Context())
	var n uint64
	if err == nil {
		n, err = gtidNumber(executed)
	}
	if err != nil {
		t.Fatal(err)
	}
	return n + 1
}

func (m *mysqlDatabase) confirmedPosition() func(context.Context) (uint64, error) { return nil }

// reader watches the newest binlog dump thread, because the server may not have noticed yet that an
// older client has disconnected.
func (m *mysqlDatabase) reader(t testing.TB) func() string {
	t.Helper()
	ask := func() (ids []string) {
		const sql = "SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%' ORDER BY id"
		for _, row := range queryMySQL(t, m.server, sql) {
			ids = append(ids, row[0])
		}
		return ids
	}

	var newest string
	eventually(t, time.Minute, func() string {
		ids := ask()
		if len(ids) == 0 {
			return "nobody reads the log"
		}
		newest = ids[len(ids)-1]
		return ""
	})

	return func() string {
		if ids := ask(); !slices.Contains(ids, newest) {
			return fmt.Sprintf("the connections %v read the log, want %s among them, as before", ids, newest)
		}
		return ""
	}
}
