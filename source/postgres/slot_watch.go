package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

const (
	slotCheckInterval = time.Minute
	// minSafeWAL is the base threshold for the warning that a slot's safe_wal_size is low. The
	// actual threshold is the larger of minSafeWAL and a tenth of max_slot_wal_keep_size, but at
	// most half of max_slot_wal_keep_size.
	minSafeWAL = 1 << 30
	// maxPinnedWAL is how much WAL an open transaction may hold back before a warning is logged.
	maxPinnedWAL = 1 << 30
)

// slotRisk says why a slot may soon lose WAL or fill the server's disk.
type slotRisk string

const (
	noDanger    slotRisk = ""
	pinned      slotRisk = "an open transaction makes the server retain WAL for the slot"
	extended    slotRisk = "the server retains more WAL for the slot than max_wal_size, and its disk may fill up"
	lowHeadroom slotRisk = "the server will soon remove WAL that the slot still needs"
	unreserved  slotRisk = "at its next checkpoint, the server removes WAL that the slot still needs"
)

// slotRiskOf returns whether a still valid slot is about to lose WAL that it needs, or threatens to
// fill the server's disk. keep is max_slot_wal_keep_size in bytes.
func slotRiskOf(s *slotState, keep int64) slotRisk {
	switch {
	case s.WALStatus == "unreserved":
		return unreserved
	case s.SafeWALSize >= 0 && s.SafeWALSize < min(max(minSafeWAL, keep/10), keep/2):
		return lowHeadroom
	case s.WALStatus == "extended":
		return extended
	case s.bytesPinnedByOpenTx() > maxPinnedWAL:
		return pinned
	}
	return noDanger
}

// bytesPinnedByOpenTx returns how many bytes of WAL the server keeps only because a transaction was
// open at the confirmed LSN.
func (s *slotState) bytesPinnedByOpenTx() int64 {
	if s.Restart == 0 || s.ConfirmedFlush < s.Restart {
		return 0
	}
	return int64(s.ConfirmedFlush - s.Restart)
}

// slotWatch checks whether the slot is about to lose WAL or to fill the server's disk. It logs only
// when the answer changes.
type slotWatch struct {
	source *Source
	logged slotRisk
}

// check reads the slot's state. It returns a Fault of class Stop if the slot is lost.
func (w *slotWatch) check(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	slot, err := findSlot(ctx, conn, w.source.cfg.Slot)
	if err != nil {
		return err
	}
	if slot == nil {
		// Either this connection has reached a different server than the stream's, or the stream is
		// ending.
		return fmt.Errorf("inspecting slot %s: the slot does not exist on this server", w.source.cfg.Slot)
	}
	w.source.retained.Store(slot.Retained)
	if slot.whyUnreadable() != "" {
		return w.source.requireUsableSlot(slot)
	}
	keep, err := maxSlotWALKeepSize(ctx, conn)
	if err != nil {
		return err
	}
	now := slotRiskOf(slot, keep)
	w.source.atRisk.Store(now != noDanger)
	if now == w.logged {
		return nil
	}
	w.logged = now
	return w.logRisk(ctx, conn, slot)
}

func (w *slotWatch) logRisk(ctx context.Context, conn *pgx.Conn, slot *slotState) error {
	about := []any{"slot", slot.Name, "retained_bytes", slot.Retained}
	if w.logged == noDanger {
		w.source.log.InfoContext(ctx, "the replication slot is no longer at risk", about...)
		return nil
	}
	if slot.SafeWALSize >= 0 {
		about = append(about, "safe_bytes", slot.SafeWALSize)
	}
	cause := fmt.Sprintf("kafkasync has not confirmed the last %d bytes of the WAL: check the pipeline's lag", slot.Retained-slot.bytesPinnedByOpenTx())
	if slot.bytesPinnedByOpenTx() > slot.Retained/2 {
		holder, err := describeOldestTransaction(ctx, conn)
		if err != nil {
			return err
		}
		cause = "an open transaction"
		if holder != "" {
			cause += ": " + holder
		}
	}
	w.source.log.WarnContext(ctx, "the replication slot is at risk", append(about, "danger", string(w.logged), "cause", cause)...)
	return nil
}

// openTransaction is an open transaction that has a transaction ID. The server retains WAL from the
// start of the oldest one, and slot creation waits for all of them.
type openTransaction struct {
	PID      int32  // 0: a prepared transaction
	Prepared string // global ID of a prepared transaction
	XID      string
	// Holder describes the session, as far as the role can see it: "process 7 (psql, shop, database
	// shop, since 2026-11-21 10:50:00)".
	Holder string
}

// transactionsSQL finds open transactions through their transaction ID locks. Every role can see
// these locks, but not the other details of a session. The query covers all databases, because
// logical decoding tracks the transactions of the whole server. A session with savepoints has
// several transaction IDs.
const transactionsSQL = `SELECT pid, gid, xid::text, holder FROM (
		(SELECT DISTINCT ON (l.pid) l.pid, '' AS gid, l.transactionid AS xid,
			'process ' || l.pid || coalesce(' (' || nullif(concat_ws(', ', nullif(a.application_name, ''), a.usename,
				'database ' || a.datname, 'since ' || a.xact_start::timestamp(0)), '') || ')', '') AS holder
		FROM pg_locks l LEFT JOIN pg_stat_activity a ON a.pid = l.pid
		WHERE l.locktype = 'transactionid' AND l.mode = 'ExclusiveLock' AND l.granted AND l.pid <> pg_backend_pid()
		ORDER BY l.pid, age(l.transactionid) DESC)
		UNION ALL
		SELECT 0, gid, transaction, 'prepared as ' || quote_literal(gid) || ' (database ' || database || ', since ' || prepared::timestamp(0) || ')'
		FROM pg_prepared_xacts) o
	ORDER BY age(xid) DESC`

// openTransactions returns the open transactions, the oldest first.
func openTransactions(ctx context.Context, conn *pgx.Conn) ([]openTransaction, error) {
	rows, _ := conn.Query(ctx, transactionsSQL)
	// CollectRows also returns the error of Query.
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[openTransaction])
	return found, classifyError(err, "listing open transactions")
}

// describeOldestTransaction describes the oldest openTransaction, or returns "" if there is none.
func describeOldestTransaction(ctx context.Context, conn *pgx.Conn) (holder string, err error) {
	found, err := openTransactions(ctx, conn)
	if len(found) > 0 {
		holder = found[0].Holder
	}
	return holder, err
}

// maxSlotWALKeepSize returns max_slot_wal_keep_size in bytes; negative if there is no limit.
func maxSlotWALKeepSize(ctx context.Context, conn *pgx.Conn) (keep int64, err error) {
	err = conn.QueryRow(ctx, "SELECT setting::bigint << 20 FROM pg_settings WHERE name = 'max_slot_wal_keep_size'").Scan(&keep)
	return keep, classifyError(err, "reading max_slot_wal_keep_size")
}

// RetainedBytes returns how many bytes of WAL the server keeps for the slot. The value is updated
// every minute, and is 0 before the first update.
func (s *Source) RetainedBytes() int64 { return s.retained.Load() }

// CheckLogRetained checks the slot while the pipeline is paused. It fails with class Stop once the
// slot is lost.
func (s *Source) CheckLogRetained(ctx context.Context, from source.Position, _ time.Time) (source.RetainedLog, error) {
	if from == "" { // there is no slot yet
		return source.RetainedLog{}, nil
	}
	at, err := parseCheckpoint(from)
	if err != nil {
		return source.RetainedLog{}, s.withPipelineName(err)
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+queryTimeout)
	defer cancel()
	conn, id, err := s.connectForResume(ctx, at)
	if err != nil {
		return source.RetainedLog{}, err
	}
	defer closeConn(ctx, conn)
	slot, err := s.findUsableSlot(ctx, conn, at, "")
	if err != nil {
		return source.RetainedLog{}, s.withPipelineName(err)
	}
	if !id.mayContinue(at) {
		return source.RetainedLog{}, errOtherServer
	}
	keep, err := maxSlotWALKeepSize(ctx, conn)
	if err != nil {
		return source.RetainedLog{}, err
	}
	return source.RetainedLog{
		Bytes: slot.Retained, Danger: string(slotRiskOf(slot, keep)),
		Data: fmt.Sprintf("disk space on the database server, which retains %s of WAL for the pipeline", formatBytes(slot.Retained)),
	}, nil
}
