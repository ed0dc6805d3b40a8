package postgres_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// syncFixture streams from its own server, as a role that cannot see other sessions' details.
type syncFixture struct {
	server server
	db     *database // its commits wait for no standby
	source *postgres.Source
	stream *streamRecorder
}

func newSyncFixture(t *testing.T, s server) *syncFixture {
	t.Helper()
	f := &syncFixture{server: s}
	f.db = connectTo(t, f.server.url("postgres"), "SET synchronous_commit = local",
		"CREATE ROLE cdc LOGIN REPLICATION", "GRANT CREATE ON DATABASE postgres TO cdc",
		"CREATE TABLE t (id int PRIMARY KEY)", "ALTER TABLE t OWNER TO cdc")

	f.source, _ = sourceWithLog(t, strings.Replace(f.db.url, "postgres@", "cdc@", 1), "shop", columns{"public.t": nil})
	memory := sourcetest.NewState()
	head, err := f.source.PrepareFirstStart(t.Context(), memory)
	must(t, err)

	f.stream = openRecorder(t, f.source, head, memory.AfterPipelineRestart())
	f.await(t, "SELECT count(*) = 1 "+monitorSessions+" AND state = 'idle' AND query LIKE '%pg_current_wal%'")
	return f
}

const (
	monitorSessions = "FROM pg_stat_activity WHERE usename = 'cdc' AND backend_type = 'client backend'"
	waitingCommits  = "FROM pg_stat_activity WHERE usename <> 'cdc' AND wait_event = 'SyncRep'"
)

func (f *syncFixture) await(t *testing.T, sql string) {
	t.Helper()
	eventually(t, func() bool { return query(t, f.db.url, sql) == "t" })
}

func (f *syncFixture) setStandbys(t *testing.T, names string) {
	t.Helper()
	f.db.run(t, "ALTER SYSTEM SET synchronous_standby_names = '"+names+"'", "SELECT pg_reload_conf()")
	f.await(t, "SELECT current_setting('synchronous_standby_names') = '"+names+"'")
	f.db.run(t, "CHECKPOINT") // the checkpointer tells the other processes about the setting
}

// confirm confirms all that was read, and returns that LSN as an SQL literal.
func (f *syncFixture) confirm(t *testing.T) string {
	t.Helper()
	must(t, f.stream.stream.Confirm(t.Context(), f.stream.pos))
	return "'" + strings.Split(string(f.stream.pos), ":")[2] + "'"
}

// requireCommitKeepsWaiting confirms a commit for which there is no standby, and then cancels the
// commit's wait. It returns the confirmed LSN.
func (f *syncFixture) requireCommitKeepsWaiting(t *testing.T) string {
	t.Helper()
	application, err := pgx.Connect(t.Context(), f.db.url)
	must(t, err)
	defer func() { _ = application.Close(context.WithoutCancel(t.Context())) }()

	committed := make(chan error, 1)
	go func() {
		_, err := application.Exec(t.Context(), "INSERT INTO t VALUES (1)")
		committed <- err
	}()
	f.stream.wantLines(t, "public.t c id=1")
	f.await(t, "SELECT count(*) = 1 "+waitingCommits) // the backend wakes the walsender before it begins to wait

	lsn := f.confirm(t)
	f.await(t, "SELECT replay_lsn >= "+lsn+" AND flush_lsn IS NULL FROM pg_stat_replication")
	state := "SELECT (SELECT count(*) " + waitingCommits + ") || ' ' || " +
		"(confirmed_flush_lsn >= " + lsn + ") FROM pg_replication_slots"
	if got := query(t, f.db.url, state); got != "1 false" {
		t.Errorf("got %q for the waiting commits and whether the slot has passed them, want one that waits, and false", got)
	}

	f.db.run(t, "SELECT pg_cancel_backend(pid) "+waitingCommits)
	must(t, <-committed)
	return lsn
}

func TestConfirm_AcknowledgesNoCommitUnderWildcard(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServer(t, nil))
	f.setStandbys(t, "*")

	lsn := f.requireCommitKeepsWaiting(t)

	f.await(t, "SELECT confirmed_flush_lsn >= "+lsn+" FROM pg_replication_slots")
	f.await(t, "SELECT sync_state = 'async' FROM pg_stat_replication")
}

func TestConfirm_AcknowledgesNoCommitWithoutMonitor(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServer(t, nil))
	f.db.run(t, "ALTER ROLE cdc CONNECTION LIMIT 0", "SELECT pg_terminate_backend(pid) "+monitorSessions)
	eventually(t, func() bool {
		problems, _ := f.source.Warnings()
		return slices.ContainsFunc(problems, func(p kafkasync.Fault) bool {
			return strings.Contains(p.What, "the slot does not advance")
		})
	})
	f.setStandbys(t, "*")

	lsn := f.requireCommitKeepsWaiting(t)

	f.db.run(t, "ALTER ROLE cdc CONNECTION LIMIT -1")
	f.await(t, "SELECT confirmed_flush_lsn >= "+lsn+" FROM pg_replication_slots")
}

func TestConfirm_CanceledHeartbeatReleasesNoCommit(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServer(t, nil))
	f.setStandbys(t, "absent")

	answered := make(chan error, 1)
	go func() { answered <- postgres.AwaitStandbys(t.Context(), f.source) }()
	f.await(t, "SELECT count(pg_cancel_backend(pid)) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")

	if err := <-answered; err == nil {
		t.Error("got no error, want one because no standby has answered")
	}
}

func TestConfirm_SlotPassesOpenTransactionOnceStandbyHasTheWAL(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServer(t, nil))
	standby, err := f.server.StartStandby(t.Context(), devstack.PostgresConfig{})
	must(t, err)
	closeAfter(t, standby)
	f.await(t, "SELECT count(*) = 1 FROM pg_stat_replication WHERE usename <> 'cdc'")
	f.setStandbys(t,
		query(t, f.db.url, "SELECT quote_ident(application_name) FROM pg_stat_replication WHERE usename <> 'cdc'"))

	f.db.run(t, "CREATE UNLOGGED TABLE staging (id int)")
	connectTo(t, f.db.url, "BEGIN", "INSERT INTO staging VALUES (1)")
	f.db.run(t, "INSERT INTO t VALUES (1)")
	f.stream.wantLines(t, "public.t c id=1")

	f.await(t, "SELECT confirmed_flush_lsn >= "+f.confirm(t)+" FROM pg_replication_slots WHERE slot_name = 'shop'")
}

// A WAL archiver flushes WAL, but never applies any.
func TestConfirm_SlotPassesOpenTransactionOnceArchiverHasTheWAL(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServer(t, nil))

	// The server's user must be able to write to the folder.
	folder := filepath.Join(query(t, f.db.url, "SHOW data_directory"), "pg_wal", "archive_status")
	archiver := f.server.Command(t.Context(), "pg_receivewal", "-d", f.db.url+"?application_name=archiver", "-D",
		folder, "--synchronous")
	must(t, archiver.Start())
	t.Cleanup(func() { _ = archiver.Wait() }) // it is killed
	f.await(t, "SELECT count(flush_lsn) = 1 FROM pg_stat_replication WHERE application_name = 'archiver'")
	f.setStandbys(t, "archiver")

	connectTo(t, f.db.url, "BEGIN", "SELECT pg_current_xact_id()")
	f.db.run(t, "INSERT INTO t VALUES (1)")
	f.stream.wantLines(t, "public.t c id=1")

	f.await(t, "SELECT confirmed_flush_lsn >= "+f.confirm(t)+" FROM pg_replication_slots")
}

// pg_upgrade requires a slot to have no unread changes. Before Postgres 17, it copies no slots, and
// a shutdown does not save a slot's position.
func TestConfirm_SlotCatchesUpAtShutdown(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	f := newSyncFixture(t, startServerOfVersion(t, newest, nil))
	f.db.run(t, "INSERT INTO t VALUES (1)")
	f.stream.wantLines(t, "public.t c id=1")

	// The pipeline confirms only after the shutdown has ended the monitor's session.
	stopped := make(chan error, 1)
	go func() { stopped <- f.server.Stop() }()
	eventually(t, func() bool { return f.db.conn.Ping(t.Context()) != nil })
	f.confirm(t)
	for b := new(source.Batch); f.stream.stream.Next(t.Context(), b) == nil; {
		if b.Pos != "" {
			must(t, f.stream.stream.Confirm(t.Context(), b.Pos))
		}
	}
	must(t, <-stopped)

	f.server.start(t)
	const unread = "SELECT count(*) FROM pg_logical_slot_peek_binary_changes('shop', NULL, NULL, 'proto_version', '1', 'publication_names', 'shop')"
	if got := query(t, f.db.url, unread); got != "0" {
		t.Errorf("got %s unread changes in the slot, want none", got)
	}
}
