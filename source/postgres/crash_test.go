package postgres_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// crashable makes a source's later connections end when the returned function is called, as if its
// process were killed: no cancel request follows.
func crashable(s *postgres.Source) (crash func()) {
	var mu sync.Mutex
	var open []net.Conn
	crashed := false

	settings := postgres.Dialer(s).Settings
	dial := settings.DialFunc
	settings.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		mu.Lock()
		defer mu.Unlock()

		if crashed {
			return nil, errors.New("the process has crashed")
		}
		conn, err := dial(ctx, network, address)
		if err == nil {
			open = append(open, conn)
		}
		return conn, err
	}

	return func() {
		mu.Lock()
		defer mu.Unlock()

		crashed = true
		for _, conn := range open {
			_ = conn.Close() // it may be closed already
		}
	}
}

func TestCrash_LeavesNoSessionOnServer(t *testing.T) {
	tier.Set(t, tier.Postgres)
	for _, c := range []struct {
		name      string
		obstacle  []string // in another session
		work      func(context.Context, *postgres.Source) error
		waitEvent string
	}{
		{
			name:      "a commit that waits for a standby",
			work:      postgres.AwaitStandbys,
			waitEvent: "SyncRep",
		},
		{
			name:     "the creation of a slot",
			obstacle: []string{"BEGIN", "SELECT pg_current_xact_id()"},
			work: func(ctx context.Context, s *postgres.Source) error {
				_, err := s.PrepareFirstStart(ctx, sourcetest.NewState())
				return err
			},
			waitEvent: "transactionid",
		},
		{
			name: "a long query",
			work: func(ctx context.Context, s *postgres.Source) error {
				conn, err := postgres.Dialer(s).Connect(ctx)
				if err == nil {
					_, err = conn.Exec(ctx, "SELECT pg_sleep(3600)")
				}
				return err
			},
			waitEvent: "PgSleep",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			url := startServer(t, map[string]string{"synchronous_standby_names": "absent"}).url("postgres")
			connectTo(t, url, "SET synchronous_commit = local", "CREATE TABLE t (id int PRIMARY KEY)").run(t, c.obstacle...)
			s, _ := sourceWithLog(t, url, "shop", columns{"public.t": nil})
			crash := crashable(s)

			const sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name ^@ 'kafkasync'"
			ended := make(chan error, 1)
			go func() { ended <- c.work(t.Context(), s) }()
			eventually(t, func() bool { return query(t, url, sessions+" AND wait_event = '"+c.waitEvent+"'") == "1" })

			crash()
			if err := <-ended; err == nil {
				t.Error("got no error, want one of the closed connection")
			}
			eventually(t, func() bool { return query(t, url, sessions) == "0" })
		})
	}
}

func TestCrash_NextRunCancelsOnlyItsOwnAbandonedCommit(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServer(t, nil))
	f.db.run(t, "CREATE ROLE other LOGIN", "GRANT other TO cdc", "CREATE DATABASE elsewhere")
	f.setStandbys(t, "absent")

	const heartbeatOfV090 = "SET synchronous_commit = remote_apply; SELECT pg_logical_emit_message(true, 'kafkasync', ''::text)"
	var commits sync.WaitGroup
	t.Cleanup(commits.Wait)

	for _, session := range []struct{ role, database, application string }{
		{"cdc", "postgres", "kafkasync%20test"},
		{"cdc", "postgres", "shop"},
		{"cdc", "elsewhere", "kafkasync%20test"},
		{"other", "postgres", "kafkasync%20test"},
	} {
		url := strings.Replace(f.server.url(session.database), "postgres@", session.role+"@", 1)
		conn, err := pgx.Connect(t.Context(), url+"?application_name="+session.application)
		must(t, err)
		commits.Go(func() { _, _ = conn.Exec(t.Context(), heartbeatOfV090) }) // the test's end interrupts it
	}

	const abandoned = "FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ^@ 'SET' AND xact_start < now() - '5s'::interval"
	f.await(t, "SELECT count(*) = 4 "+abandoned)

	f.db.run(t, "INSERT INTO t VALUES (1)")
	f.stream.wantLines(t, "public.t c id=1")
	f.confirm(t)
	f.await(t, "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ^@ 'DO'") // the run's own heartbeat follows

	const want = "cdc elsewhere kafkasync test, cdc postgres shop, other postgres kafkasync test"
	const who = "concat_ws(' ', usename, datname, application_name)"
	if got := query(t, f.db.url, "SELECT string_agg("+who+", ', ' ORDER BY "+who+") "+abandoned); got != want {
		t.Errorf("got the waiting commits %q, want %q", got, want)
	}
}
