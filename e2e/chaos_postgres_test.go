package e2e_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// postgresDatabase is a Postgres with a load.
type postgresDatabase struct {
	*load

	server *devstack.Postgres
	slot   string
}

func startPostgresDatabase(t testing.TB, rows int) *postgresDatabase {
	t.Helper()
	version := devtest.DefaultPostgresVersion()
	devtest.InstallComponents(t, devstack.ComponentPostgres, devstack.PostgresComponent(version))
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Version:  version,
		Settings: map[string]string{"fsync": "off", "wal_sender_timeout": "15s", "max_connections": "100"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { noError(t, server.Close()) })

	if err := server.CreateDatabase(t.Context(), chaosName); err != nil {
		t.Fatal(err)
	}

	p := &postgresDatabase{
		load:   newLoad(server.URL(chaosName), devtest.Topic(t), tier.Seed(t)),
		server: server,
		slot:   "kafkasync_" + chaosName,
	}

	execute(t, p.url, schema, "CREATE TABLE big (id int PRIMARY KEY, n int NOT NULL DEFAULT 0) WITH (fillfactor = 50)",
		fmt.Sprintf("INSERT INTO big SELECT generate_series(1, %d)", rows))
	return p
}

func (p *postgresDatabase) writers() *writerPool { return p.writerPool }

func (p *postgresDatabase) addr() string { return p.server.Addr() }

func (p *postgresDatabase) restart(ctx context.Context, crash bool) error {
	if crash {
		return p.server.Restart(ctx, devstack.Immediate)
	}
	return p.server.Restart(ctx, devstack.Fast)
}

func (p *postgresDatabase) pipeline(address string, version int) string {
	varying := [...]struct{ entries, coded, parameters string }{{"5s", "0", ""}, {"12s", "8s", streamEarly}}[version%2]
	return pipelineText(chaosName, "postgres://postgres@"+address+"/"+chaosName+varying.parameters,
		strings.NewReplacer("{entries}", varying.entries, "{coded}", varying.coded, "{p}", p.topics).Replace(`
- {match: public.Order Items, topic: '{p}-orders', delay: 8s}
- {match: Shop Floor.*, topic: '{p}-works', delay: 8s}
- {match: public.entries, key: [code, line], topic: '{p}-entries', delay: {entries}}
- {match: public.coded, key: [code], topic: '{p}-coded', delay: {coded}}
- {match: public.store*, topic: '{p}-store', delay: 2s}
- {match: public.*, topic: '{p}-{table}', delay: 8s}`))
}

func (p *postgresDatabase) access() appAccess {
	reader, writer := &pgClient{url: p.url}, &pgClient{url: p.url}
	return appAccess{schema: "public", read: reader.rows, write: func(ctx context.Context, sql string) error {
		_, err := writer.exec(ctx, sql)
		return err
	}}
}

func (p *postgresDatabase) bulkUpdate(ctx context.Context, rng *rand.Rand, begins func(int64)) (bool, error) {
	conn, err := p.connect(ctx)
	if err != nil {
		return false, err
	}
	defer func() { _ = conn.Close(ctx) }() // best effort

	return p.transact(ctx, conn, rng, func(s *step, ctx context.Context) error {
		begins(s.id)
		_, err := s.tx.Exec(ctx, "UPDATE big SET n = n + 1")
		return err
	})
}

func (p *postgresDatabase) committedAfter(t testing.TB, after int64) []int64 {
	t.Helper()
	return queryAll[int64](t, p.url, fmt.Sprintf("SELECT id FROM ledger WHERE id > %d", after))
}

func (p *postgresDatabase) position(text string) (uint64, error) { return lsnOf(text) }

func (p *postgresDatabase) endPosition(t testing.TB) uint64 {
	t.Helper()
	lsn, err := parseLSN(query[string](t, p.url, "SELECT pg_current_wal_lsn()::text"))
	if err != nil {
		t.Fatal(err)
	}
	return lsn
}

func (p *postgresDatabase) confirmedPosition() func(context.Context) (uint64, error) {
	return confirmedLSNReader(p.url, p.slot)
}

// reader identifies the WAL sender by its PID, start time and application name, which contains the
// lease.
func (p *postgresDatabase) reader(t testing.TB) func() string {
	t.Helper()
	const sql = `SELECT coalesce((SELECT format('%%s since %%s, %%s', pid, backend_start, application_name)
		FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid WHERE slot_name = '%s'), 'nobody')`
	ask := func() string { return query[string](t, p.url, fmt.Sprintf(sql, p.slot)) }

	var before string
	eventually(t, time.Minute, func() string {
		before = ask()
		if before == "nobody" {
			return "nobody reads the slot"
		}
		return ""
	})

	return func() string {
		if after := ask(); after != before {
			return fmt.Sprintf("%s reads the slot, want %s, as before", after, before)
		}
		return ""
	}
}
