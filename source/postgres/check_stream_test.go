package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

// createSlot creates the publication and the slot, as the first start does.
func (c *checkFixture) createSlot(t *testing.T) {
	t.Helper()
	c.runSQL(t, fmt.Sprintf(`CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);
		SELECT pg_create_logical_replication_slot('%s', 'pgoutput');`, c.cfg.Slot))
}

// walsenderSetting returns the value of a setting in a walsender's session.
func walsenderSetting(t *testing.T, url, setting string) string {
	t.Helper()
	cfg, err := pgconn.ParseConfig(url)
	if err != nil {
		t.Fatal(err)
	}

	cfg.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()

	result, err := conn.Exec(t.Context(), "SHOW "+setting).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return string(result[0].Rows[0][0])
}

func TestCheck_SuggestedFixStopsDecodingSpillToDisk(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.createSlot(t)
	p.requireNoProblems(t)
	p.awaitSlotReleased(t)

	p.runSQL(t, fmt.Sprintf(`INSERT INTO products SELECT i, repeat('x', 100) FROM generate_series(1, 5000) i;
		SET logical_decoding_work_mem = '64kB';
		SELECT count(*) FROM pg_logical_slot_get_binary_changes('%s', NULL, NULL,
			'proto_version', '1', 'publication_names', 'shop');`, p.cfg.Slot))
	// Postgres 14 collects its statistics in another process.
	eventually(t, func() bool { return len(p.problems(t)) > 0 })

	fix := p.requireProblem(t, warns, "P25", "spilled 1 transaction to the server's disk").Fix
	p.runSQL(t, "SET ROLE "+p.role+"; "+fix) // it needs no superuser
	p.requireNoProblems(t)

	const (
		setting = "logical_decoding_work_mem"
		want    = "256MB"
	)
	if got := walsenderSetting(t, p.cfg.URL, setting); got != want {
		t.Errorf("by the role: got %s, want %s", got, want)
	}

	p.runSQL(t, fmt.Sprintf("ALTER ROLE %s IN DATABASE %s RESET logical_decoding_work_mem;", p.role, p.database))
	_, option, _ := strings.Cut(fix, "source.postgres.url: ")
	p.cfg.URL += "?" + option
	if got := walsenderSetting(t, p.cfg.URL, setting); got != want {
		t.Errorf("by %s in the URL: got %s, want %s", option, got, want)
	}
	p.requireNoProblems(t)
}

func TestCheck_ReportsUnreadableSlotAfterPublicationIsDroppedAndRecreated(t *testing.T) {
	tier.Set(t, tier.Integration)
	p := newCheckFixture(t, sharedDatabase(t))
	p.createSlot(t)

	p.runSQL(t, "DROP PUBLICATION shop; INSERT INTO products VALUES (1, 'a');")
	p.requireProblem(t, fails, "P07", "the publication shop no longer exists")

	p.runSQL(t, "CREATE PUBLICATION shop FOR TABLE products WITH (publish_via_partition_root = true);")
	before := p.slotPosition(t, 0)
	p.options.Pipeline = "shop"
	fix := p.requireProblem(t, fails, "P26", "the publication did not exist when the change was written").Fix
	if !strings.HasPrefix(fix, "kafkasync recover shop --new-slot") {
		t.Errorf("got the fix %q, want recover --new-slot", fix)
	}

	if after := p.slotPosition(t, 0); after != before {
		t.Errorf("got the slot at %s after the check, want still %s", after, before)
	}
}

func TestCheck_WarnsIfPipelineDoesNotConfirmHeartbeat(t *testing.T) {
	tier.Set(t, tier.Postgres)
	p := newCheckFixture(t, sharedDatabase(t))
	p.createSlot(t)
	p.options.Checkpoint = func(context.Context) (source.Position, error) {
		system, _, _ := strings.Cut(p.slotPosition(t, 0), ":")
		return source.Position(system + ":1:" + query(t, p.adminURL, "SELECT pg_current_wal_flush_lsn()")), nil
	}

	stop := p.startSlotReader(t, true)
	if got := p.passedCheckText(t, "P26"); !strings.Contains(got, "the running node confirmed a heartbeat") {
		t.Errorf("got %q, want a heartbeat confirmed by the node", got)
	}
	stop()

	stop = p.startSlotReader(t, false)
	defer stop()
	p.requireProblem(t, warns, "P26", "has not confirmed a heartbeat")
}

// startSlotReader reads the slot like a node, and confirms either everything or nothing.
func (c *checkFixture) startSlotReader(t *testing.T, confirms bool) (stop func()) {
	t.Helper()
	cfg, err := pgconn.ParseConfig(c.cfg.URL)
	if err != nil {
		t.Fatal(err)
	}

	cfg.RuntimeParams["replication"] = "database"
	cfg.RuntimeParams["application_name"] = "kafkasync shop"
	conn, err := pgconn.ConnectConfig(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}

	err = pglogrepl.StartReplication(t.Context(), conn, c.cfg.Slot, 0, pglogrepl.StartReplicationOptions{
		PluginArgs: []string{"proto_version '1'", "publication_names 'shop'", "messages 'true'"},
	})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- confirm(ctx, conn, confirms) }()
	return func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("reading the slot: %v", err)
		}
		_ = conn.Close(context.WithoutCancel(t.Context()))
		c.awaitSlotReleased(t)
	}
}

func confirm(ctx context.Context, conn *pgconn.PgConn, all bool) error {
	for {
		m, err := conn.ReceiveMessage(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			return err
		}

		data, ok := m.(*pgproto3.CopyData)
		if !ok || !all {
			continue
		}

		var end pglogrepl.LSN
		if data.Data[0] == pglogrepl.PrimaryKeepaliveMessageByteID {
			alive, err := pglogrepl.ParsePrimaryKeepaliveMessage(data.Data[1:])
			if err != nil {
				return err
			}
			end = alive.ServerWALEnd
		} else {
			log, err := pglogrepl.ParseXLogData(data.Data[1:])
			if err != nil {
				return err
			}
			end = log.ServerWALEnd
		}

		status := pglogrepl.StandbyStatusUpdate{WALWritePosition: end, ReplyRequested: true, ClientTime: time.Now()}
		if err := pglogrepl.SendStandbyStatusUpdate(ctx, conn, status); err != nil {
			return err
		}
	}
}
