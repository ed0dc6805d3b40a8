package check

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/findings"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/postgres/slot"
)

const (
	// probeWait is how long `kafkasync check` waits for the slot to deliver a test heartbeat.
	probeWait = 10 * time.Second
	// probeMaxLag is the largest slot lag, in bytes, at which `kafkasync check` tests the slot with
	// a heartbeat. The test must read all the WAL before the heartbeat.
	probeMaxLag = 64 << 20
)

const spillSQL = `SELECT coalesce(sum(spill_txns), 0)::bigint, coalesce(sum(spill_bytes), 0)::bigint, coalesce(sum(total_bytes), 0)::bigint,
		current_setting('logical_decoding_work_mem'), pg_size_bytes(current_setting('logical_decoding_work_mem')) >= 256 << 20
	FROM pg_stat_replication_slots WHERE slot_name = $1`

// checkDecodingSpill checks how much of the decoded changes the server has spilled to disk, because
// logical_decoding_work_mem was too small.
func checkDecodingSpill(ctx context.Context, c *checker) {
	if c.slot == nil {
		return
	}

	var transactions, spilled, total int64
	var memory string
	var raised bool
	err := c.conn.QueryRow(ctx, spillSQL, c.slot.Name).Scan(&transactions, &spilled, &total, &memory, &raised)
	if c.failed(finding.DecodingSpill, server.Classify(err, "reading the slot's decoding statistics")) {
		return
	}

	if spilled > total/10 && !raised {
		// Warn only while logical_decoding_work_mem is below the recommended value. The spill
		// counters are cumulative and only a superuser can reset them, so the warning would
		// otherwise remain after the operator has raised the setting.
		//
		// The advice puts the setting inside the URL's options parameter. kafkasync would also
		// accept ?logical_decoding_work_mem=256MB, but other Postgres clients that use the same URL
		// may not.
		c.Warnf(finding.DecodingSpill,
			"large transactions are decoded more slowly, and fill the server's disk while they are read",
			fmt.Sprintf("ALTER ROLE %s IN DATABASE %s SET logical_decoding_work_mem = '256MB'; -- then restart kafkasync; or, "+
				"instead of altering the role, add to source.postgres.url: options=-c%%20logical_decoding_work_mem%%3D256MB",
				server.QuoteName(c.server.Role), server.QuoteName(c.server.Database)),
			"logical decoding for slot %s spilled %s to the server's disk (%s of %s decoded): logical_decoding_work_mem is only %s",
			c.slot.Name, human.PluralizeWithoutCommas(int(transactions), "transaction"), slot.FormatBytes(spilled), slot.FormatBytes(total), memory)
	}

	c.Okf(finding.DecodingSpill,
		"logical decoding for slot %s spilled %s of %s to the server's disk", c.slot.Name, slot.FormatBytes(spilled), slot.FormatBytes(total))
}

// checkOtherReadersOfHeartbeats warns of the slots that PGSync may read. test_decoding sends every
// logical message, whereas the readers of pgoutput have to ask for them.
func checkOtherReadersOfHeartbeats(ctx context.Context, c *checker) {
	names, err := server.Collect(ctx, c.conn, pgx.RowTo[string],
		"SELECT slot_name FROM pg_replication_slots WHERE plugin = 'test_decoding' AND database = current_database() ORDER BY 1")
	if c.failed(finding.Heartbeat, server.Classify(err, "listing the slots of other programs")) || len(names) == 0 {
		return
	}

	c.Warnf(finding.Heartbeat, "PGSync before 7.1 crashes at the first heartbeat, and again at each start, even after kafkasync has stopped",
		"if PGSync reads such a slot, upgrade it to 7.1 or later before you start kafkasync; another reader must ignore logical messages",
		"kafkasync's heartbeats also reach the slots with the plugin test_decoding: %s", findings.JoinNames(names))
}

const missingEmitPrivilegeSQL = `SELECT p.oid::regprocedure::text FROM pg_proc p
	WHERE p.proname = 'pg_logical_emit_message' AND p.pronamespace = 'pg_catalog'::regnamespace
	  AND p.proargtypes[2] = 'text'::regtype AND NOT has_function_privilege(p.oid, 'EXECUTE')`

// checkHeartbeatDelivery writes a heartbeat and waits until the slot delivers it, either to a
// running node or to this check. The heartbeat takes the same path as every change.
func checkHeartbeatDelivery(ctx context.Context, c *checker) {
	// The heartbeat cannot arrive if an earlier check found a problem with the server, connection,
	// publication or slot, or if the server is waiting for a standby.
	blocked := c.HasProblem(
		finding.WALLevel, finding.ReplicationRole, finding.Publication, finding.SlotOwner,
		finding.SlotHealth, finding.SlotReader, finding.SlotPosition, finding.Timeline,
	)
	if blocked || c.heldByStandby || c.slot != nil && c.pub == nil {
		return
	}

	var emit string
	err := c.conn.QueryRow(ctx, missingEmitPrivilegeSQL).Scan(&emit)
	switch {
	case err == nil:
		c.ErrorWithSQLFixf(finding.Heartbeat,
			"without the heartbeat, the slot cannot advance while the captured tables are idle, so WAL accumulates",
			faults.SQLFix("GRANT EXECUTE ON FUNCTION pg_catalog."+emit+" TO "+server.QuoteName(c.server.Role)+";", ""),
			"role %s lacks the privilege to write the heartbeat", c.server.Role)
		return
	case !errors.Is(err, pgx.ErrNoRows):
		c.failed(finding.Heartbeat, server.Classify(err, "checking the privilege to write the heartbeat"))
		return
	}

	switch {
	case c.slot == nil:
		c.Okf(finding.Heartbeat, "role %s can write the heartbeat", c.server.Role)
	case c.slot.ActivePID != 0 && c.opts.Checkpoint != nil:
		checkRunningNodeAcksHeartbeat(ctx, c)
	case c.slot.ActivePID != 0:
		c.Okf(finding.Heartbeat, "role %s can write the heartbeat; the heartbeat was not tested, "+
			"because the node that reads the slot is unreachable from here", c.server.Role)
	case c.slot.Retained > probeMaxLag:
		c.Okf(finding.Heartbeat,
			"role %s can write the heartbeat; slot %s lags too much to test the heartbeat", c.server.Role, c.slot.Name)
	default:
		checkSlotDeliversHeartbeat(ctx, c)
	}
}

// checkRunningNodeAcksHeartbeat writes a heartbeat and waits for the running node to confirm it.
func checkRunningNodeAcksHeartbeat(ctx context.Context, c *checker) {
	started := time.Now()
	at, err := server.EmitLogicalMessage(ctx, c.conn, "")

	for err == nil && time.Since(started) < probeWait {
		var confirmed pglogrepl.LSN
		if confirmed, err = c.queryConfirmedLSN(ctx); confirmed >= at {
			c.Okf(finding.Heartbeat,
				"the running node confirmed a heartbeat within %s", time.Since(started).Round(time.Millisecond))
			return
		}
		if !wait.For(ctx, 50*time.Millisecond) {
			return
		}
	}

	if c.failed(finding.Heartbeat, err) {
		return
	}
	c.Warnf(finding.Heartbeat, "the node is lagging or blocked", "kafkasync status # shows the cause",
		"the running node has not confirmed a heartbeat within %s", probeWait)
}

// queryConfirmedLSN returns how far the running node has got, or 0. With synchronous replication,
// that is its checkpoint, because the stream holds the slot back on purpose.
func (c *checker) queryConfirmedLSN(ctx context.Context) (pglogrepl.LSN, error) {
	state, err := server.QuerySyncState(ctx, c.conn, 0)
	if err != nil {
		return 0, err
	}

	if state.Standbys != "" {
		position, err := c.opts.Checkpoint(ctx)
		checkpoint, _ := server.ParsePosition(position) // P18 reports an invalid one
		return checkpoint.LSN, err
	}

	slotState, err := slot.Find(ctx, c.conn, c.slot.Name)
	if slotState == nil {
		return 0, err
	}
	return slotState.ConfirmedFlush, nil
}

// checkSlotDeliversHeartbeat writes a heartbeat and reads the slot until the heartbeat arrives. It
// confirms nothing, so the slot does not advance.
func checkSlotDeliversHeartbeat(ctx context.Context, c *checker) {
	ctx, cancel := context.WithTimeout(ctx, probeWait)
	defer cancel()

	started := time.Now()
	replication, err := c.dialer.ConnectReplication(ctx)
	if c.failed(finding.Heartbeat, err) {
		return
	}
	defer c.releaseSlot(ctx, replication)

	content := rand.Text()
	if _, err = server.EmitLogicalMessage(ctx, c.conn, content); err == nil {
		err = c.awaitMessage(ctx, replication, content)
	}

	if c.failed(finding.Heartbeat, err) {
		return
	}
	c.Okf(finding.Heartbeat,
		"a heartbeat arrived through slot %s within %s", c.slot.Name, time.Since(started).Round(time.Millisecond))
}

// releaseSlot closes the replication connection, and waits until the slot is free for a node.
func (c *checker) releaseSlot(ctx context.Context, replication *pgconn.PgConn) {
	server.Close(ctx, replication)

	// A timeout during a query closes c.conn, which the remaining checks need.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), server.QueryTimeout)
	defer cancel()

	for {
		slotState, err := slot.Find(ctx, c.conn, c.slot.Name)
		if err != nil || slotState == nil || slotState.ActivePID != int32(server.BackendPID(replication)) || !wait.For(ctx, 20*time.Millisecond) {
			return
		}
	}
}

// awaitMessage reads the slot until it receives a message that contains the given text. The server
// decodes and sends all changes after the slot's confirmed LSN, just as it does for a running
// pipeline.
func (c *checker) awaitMessage(ctx context.Context, conn *pgconn.PgConn, content string) error {
	doing := "reading slot " + c.slot.Name
	err := pglogrepl.StartReplication(ctx, conn, server.QuoteName(c.slot.Name), c.slot.ConfirmedFlush, pglogrepl.StartReplicationOptions{
		Mode: pglogrepl.LogicalReplication,
		PluginArgs: []string{
			"proto_version '1'", server.PublicationOption(c.publisher.Name), "messages 'true'",
		},
	})

	for err == nil {
		var m pgproto3.BackendMessage
		m, err = conn.ReceiveMessage(ctx)
		switch m := m.(type) {
		case *pgproto3.CopyData:
			if bytes.Contains(m.Data, []byte(content)) {
				return nil
			}
		case *pgproto3.ErrorResponse:
			err = pgconn.ErrorResponseToPgError(m)
		case *pgproto3.NoticeResponse:
			err = server.ErrorIfServerSkippedChanges(m)
		}
	}
	return server.Classify(err, doing)
}
