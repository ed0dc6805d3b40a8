package postgres_test

import (
	"context"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestConfirm_AcknowledgesNoCommitUnderWildcard(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := ownServer(t, nil)
	url := s.url("postgres")
	db := connectTo(t, url, "SET synchronous_commit = local", "CREATE TABLE t (id int PRIMARY KEY)")
	p := db.begin(t, columns{"public.t": nil})
	confirm := func() (lsn string) {
		if err := p.stream.Confirm(t.Context(), p.pos); err != nil {
			t.Fatal(err)
		}
		return "'" + strings.Split(string(p.pos), ":")[2] + "'"
	}
	await := func(sql string) {
		t.Helper()
		eventually(t, func() bool { return query(t, url, sql) == "t" })
	}
	db.run(t, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
	await("SELECT current_setting('synchronous_standby_names') = '*'")
	db.run(t, "CHECKPOINT") // the checkpointer tells the other processes about the setting

	application, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = application.Close(context.WithoutCancel(t.Context())) }()
	committed := make(chan error, 1)
	go func() {
		_, err := application.Exec(t.Context(), "INSERT INTO t VALUES (1)")
		committed <- err
	}()
	p.wants(t, "public.t c id=1")
	// The backend wakes the walsender before it begins to wait.
	await("SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	lsn := confirm()
	await("SELECT write_lsn >= " + lsn + " AND flush_lsn IS NULL FROM pg_stat_replication")
	const state = "SELECT (SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep') || ' ' || (confirmed_flush_lsn >= %s) FROM pg_replication_slots"
	if got := query(t, url, strings.Replace(state, "%s", lsn, 1)); got != "1 false" {
		t.Errorf("got %q for the waiting commits and whether the slot has passed them, want one that waits, and false", got)
	}

	db.run(t, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	if err := <-committed; err != nil {
		t.Fatal(err)
	}
	await("SELECT confirmed_flush_lsn >= " + lsn + " FROM pg_replication_slots")
	await("SELECT sync_state = 'async' FROM pg_stat_replication")
}
