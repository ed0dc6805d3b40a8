package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres"
	"github.com/kafkasync/kafkasync/source/sourcetest"
)

// setCheckpoints sets the checkpoints that a running node returns, one for each call. It repeats
// the last one.
func (c *checkFixture) setCheckpoints(positions ...string) {
	c.options.Pipeline = "shop"
	c.options.Checkpoint = func(context.Context) (source.Position, error) {
		at := positions[0]
		if len(positions) > 1 {
			positions = positions[1:]
		}
		return source.Position(at), nil
	}
}

// slotPosition returns the slot's confirmed position, with timeline added to the server's timeline.
func (c *checkFixture) slotPosition(t *testing.T, timeline int) string {
	t.Helper()
	return query(t, c.adminURL, fmt.Sprintf(`SELECT system_identifier || ':' || timeline_id + %d || ':' || confirmed_flush_lsn
		FROM pg_control_system(), pg_control_checkpoint(), pg_replication_slots WHERE slot_name = '%s'`, timeline, c.cfg.Slot))
}

func (c *checkFixture) passedCheckText(t *testing.T, id string) string {
	t.Helper()
	for _, f := range c.check(t) {
		if f.ID == id && f.Severity == kafkasync.SeverityOK {
			return f.What
		}
	}
	return ""
}

func TestCheck_ComparesSlotAndServerWithCheckpoint(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.createSlot(t)

	if got := p.passedCheckText(t, "P18"); !strings.Contains(got, "available only from a running node") {
		t.Errorf("without a node: got %q, want a note that nothing was compared", got)
	}

	p.options.Checkpoint = func(context.Context) (source.Position, error) { return "", errors.New("no node answers") }
	if got := p.passedCheckText(t, "P18"); !strings.Contains(got, "no node answers") {
		t.Errorf("got %q, want why nothing was compared", got)
	}

	p.setCheckpoints("")
	if got := p.passedCheckText(t, "P18"); !strings.Contains(got, "no checkpoint yet") {
		t.Errorf("got %q, want a note that there is no checkpoint", got)
	}

	before := p.slotPosition(t, 0)
	p.setCheckpoints(before)
	p.awaitSlotReleased(t) // else the last check would be taken for the node
	p.requireNoProblems(t)
	p.awaitSlotReleased(t)

	// Another program reads the slot.
	p.runSQL(t, fmt.Sprintf(`SELECT pg_logical_emit_message(true, 'x', 'x');
		SELECT pg_replication_slot_advance('%s', pg_current_wal_lsn());`, p.cfg.Slot))
	fix := p.requireProblem(t, fails, "P18", "beyond the pipeline's checkpoint").Fix
	if !strings.HasPrefix(fix, "kafkasync recover shop --adopt-slot") {
		t.Errorf("got the fix %q, want recover --adopt-slot", fix)
	}

	// A follower learns the latest checkpoint only after the leader has stalled: 12 polls later.
	p.setCheckpoints(append(slices.Repeat([]string{before}, 12), p.slotPosition(t, 0))...)
	p.requireNoProblems(t)
	p.awaitSlotReleased(t)

	system, rest, _ := strings.Cut(before, ":")
	for name, c := range map[string]struct{ at, what, way string }{
		// As after pg_upgrade.
		"another server with the slot": {"1" + system + ":" + rest, "a different server", "--adopt-slot"},
		"a server before its failover": {p.slotPosition(t, 1), "the old primary", "--new-slot"},
		"a server restored":            {p.slotPosition(t, 0)[:strings.LastIndex(before, ":")] + ":FFFFFF/1", "restored to an earlier point", "--new-slot"},
	} {
		t.Run(name, func(t *testing.T) {
			p.setCheckpoints(c.at)
			fix := p.requireProblem(t, fails, "P19", c.what).Fix
			if !strings.Contains(fix, "kafkasync recover shop "+c.way) {
				t.Errorf("got the fix %q, want recover %s", fix, c.way)
			}
		})
	}

	last := p.slotPosition(t, 0)
	p.runSQL(t, fmt.Sprintf("SELECT pg_drop_replication_slot('%s');", p.cfg.Slot))
	p.setCheckpoints("1" + system + ":" + rest)
	fix = p.requireProblem(t, fails, "P19", "a different server").Fix
	if !strings.Contains(fix, "kafkasync recover shop --new-slot") {
		t.Errorf("got the fix %q for another server without the slot, want recover --new-slot", fix)
	}

	p.setCheckpoints(last)
	if got := p.passedCheckText(t, "P15"); got != "" {
		t.Errorf("got %q beside the error, want no passed check", got)
	}
	fix = p.requireProblem(t, fails, "P15", "no longer exists").Fix
	if !strings.HasPrefix(fix, "kafkasync recover shop --new-slot") {
		t.Errorf("got the fix %q, want recover --new-slot", fix)
	}
}

func TestCheck_WarnsOfOpenTransactionThatWouldBlockSlotCreation(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, map[string]string{"max_prepared_transactions": "4"})
	p := newCheckFixture(t, s.url("postgres"))

	write := func(conn *pgx.Conn, sql string) {
		t.Helper()
		if _, err := conn.Exec(t.Context(), sql, pgx.QueryExecModeSimpleProtocol); err != nil {
			t.Fatal(err)
		}
	}

	conn, err := pgx.Connect(t.Context(), p.adminURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()

	write(conn, "BEGIN; INSERT INTO products VALUES (1, 'a'); PREPARE TRANSACTION 'it''s mine';")
	fix := statementInComment(t, p.requireProblem(t, warns, "P27", "prepared as 'it''s mine'").Fix)
	p.runSQL(t, fix)
	p.requireNoProblems(t)

	// A transaction that only reads does not hold up the creation of a slot.
	write(conn, "BEGIN; SELECT count(*) FROM products;")
	p.requireNoProblems(t)
	write(conn, "SAVEPOINT s; INSERT INTO products VALUES (1, 'a');")
	fix = statementInComment(t, p.requireProblem(t, warns, "P27", fmt.Sprintf("process %d", conn.PgConn().PID())).Fix)

	p.runSQL(t, fmt.Sprintf("CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);"+
		"SELECT pg_create_physical_replication_slot('%s');", p.cfg.Slot))
	for _, f := range p.check(t) {
		if f.ID == "P27" {
			t.Errorf("got %+v although the slot exists, want no P27", f)
		}
	}

	p.runSQL(t, fmt.Sprintf("SELECT pg_drop_replication_slot('%s');", p.cfg.Slot))
	p.runSQL(t, fix)
	eventually(t, func() bool { return len(p.problems(t)) == 0 })
}

func TestCheck_WarnsBeforeSlotIsInvalidated(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	s := startServer(t, map[string]string{
		"max_slot_wal_keep_size": "1GB",
		"checkpoint_timeout":     "1d",
		"max_wal_size":           "10GB",
	})
	p := newCheckFixture(t, s.url("postgres"))
	p.createSlot(t)
	p.requireNoProblems(t)

	const lowLimit = "ALTER SYSTEM SET max_slot_wal_keep_size = '100MB'; SELECT pg_reload_conf();"
	const tinyLimit = "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'; SELECT pg_reload_conf();"
	// pg_switch_wal starts a new segment of 16 MB only if something was written to the present one.
	const write = "SELECT pg_logical_emit_message(false, 'x', 'x'); SELECT pg_switch_wal();\n"
	p.runSQL(t, lowLimit+strings.Repeat(write, 6))
	warning := p.requireProblem(t, warns, "P20", "will be invalidated if the lag grows")
	p.runSQL(t, warning.Fix+"\nALTER SYSTEM SET max_slot_wal_keep_size = '1GB'; SELECT pg_reload_conf();")
	eventually(t, func() bool { return len(p.problems(t)) == 0 })

	p.runSQL(t, tinyLimit+strings.Repeat(write, 5))
	fix := p.requireProblem(t, warns, "P16", "which exceeds max_slot_wal_keep_size").Fix
	p.runSQL(t, fix)
	eventually(t, func() bool { return len(p.problems(t)) == 0 })

	p.runSQL(t, tinyLimit+strings.Repeat(write, 5))
	eventually(t, func() bool { // the checkpointer learns of the limit some time after the reload
		p.runSQL(t, "CHECKPOINT;")
		return query(t, p.adminURL, "SELECT wal_status FROM pg_replication_slots") == "lost"
	})

	p.runSQL(t, "ALTER SYSTEM SET max_slot_wal_keep_size = '1GB'; SELECT pg_reload_conf();")
	fix = p.requireProblem(t, fails, "P16", "was invalidated").Fix
	if !strings.Contains(fix, "--new-slot") {
		t.Errorf("got the fix %q, want recover --new-slot", fix)
	}
}

func TestCheck_ReportsSlotInUseByAnotherClient(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.createSlot(t)

	read := func(application string) *pgconn.PgConn {
		t.Helper()
		cfg, err := pgconn.ParseConfig(p.cfg.URL)
		if err != nil {
			t.Fatal(err)
		}
		cfg.RuntimeParams["replication"] = "database"
		cfg.RuntimeParams["application_name"] = application
		conn, err := pgconn.ConnectConfig(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		err = pglogrepl.StartReplication(t.Context(), conn, p.cfg.Slot, 0, pglogrepl.StartReplicationOptions{
			PluginArgs: []string{"proto_version '1'", "publication_names 'shop'"},
		})
		if err != nil {
			t.Fatal(err)
		}
		return conn
	}

	conn := read("another")
	p.runSQL(t, p.requireProblem(t, fails, "P17", fmt.Sprintf("process %d (another", conn.PID())).Fix)
	_ = conn.Close(t.Context())
	eventually(t, func() bool { return len(p.problems(t)) == 0 })

	conn = read("kafkasync a 7.1")
	p.requireNoProblems(t)
	_ = conn.Close(t.Context())
	p.awaitSlotReleased(t)
}

// A temporary slot always has a reader: the session that made it.
func TestCheck_NamesProcessThatHoldsTemporarySlot(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	conn, err := pgx.Connect(t.Context(), p.adminURL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(context.WithoutCancel(t.Context())) }()

	p.runSQL(t, "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);")
	_, err = conn.Exec(t.Context(), "SELECT pg_create_logical_replication_slot($1, 'pgoutput', true)", p.cfg.Slot)
	if err != nil {
		t.Fatal(err)
	}

	fix := p.requireProblem(t, fails, "P17", fmt.Sprintf("process %d", conn.PgConn().PID())).Fix
	p.runSQL(t, statementInComment(t, fix))
	eventually(t, func() bool { return len(p.problems(t)) == 0 })
}

func TestCheck_RejectsSlotOfOtherDatabase(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	other := newCheckFixture(t, sharedDatabase(t))
	publication := "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);"
	p.runSQL(t, publication)
	other.runSQL(t, fmt.Sprintf("SELECT pg_create_logical_replication_slot('%s', 'pgoutput');", other.cfg.Slot))
	p.cfg.Slot = other.cfg.Slot

	fix := p.requireProblem(t, fails, "P15", "belongs to database "+other.database).Fix
	if all := p.problems(t); len(all) != 1 || strings.Contains(fix, "drop") ||
		!strings.Contains(fix, "names that are not in use") {
		t.Errorf("got %+v, want the one finding to choose another name", all)
	}

	p.runSQL(t, "DROP PUBLICATION shop;") // as before the first start of a pipeline
	if all := p.problems(t); len(all) != 1 {
		t.Errorf("without a publication: got %+v, want the one finding to choose another name", all)
	}

	s, err := postgres.New(p.cfg, postgres.Options{
		Pipeline: "shop", Selector: p.rules, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.PrepareFirstStart(t.Context(), sourcetest.NewState())
	if kafkasync.ClassOf(err) != kafkasync.Stop || strings.Contains(err.Error(), "drop") ||
		!strings.Contains(err.Error(), "names that are not in use") {
		t.Errorf("got %v, want a stop with the way to choose another name", err)
	}

	p.cfg.Slot += "_2"
	p.requireNoProblems(t)
}

// statementInComment returns the statement of a fix that may destroy what is another program's.
// Pasting such a fix must have no effect.
func statementInComment(t *testing.T, fix string) string {
	t.Helper()
	if !strings.HasPrefix(fix, "-- ") || strings.Contains(fix, "\n") {
		t.Fatalf("got the fix %q, want a comment", fix)
	}
	return fix[strings.LastIndex(fix, ": ")+2:]
}

func TestCheck_WarnsOfSlotThatGetsHeartbeats(t *testing.T) {
	tier.Set(t, tier.Postgres)
	t.Parallel()
	p := newCheckFixture(t, sharedDatabase(t))

	p.runSQL(t, "SELECT pg_create_logical_replication_slot('"+p.database+"_other', 'test_decoding');")
	p.requireProblem(t, kafkasync.SeverityWarning, "P26", "test_decoding: "+p.database+"_other")
}
