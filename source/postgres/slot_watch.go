package postgres

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
)

const (
	slotEvery = time.Minute
	// minSafeWAL: a warning is logged if less than this, or less than a tenth of max_slot_wal_keep_size, can be written before the
	// server drops log that the slot needs. If the setting is below 2 GB, the limit is half of it.
	minSafeWAL = 1 << 30
	// maxPinnedWAL: a warning is logged if the server keeps more bytes than this only for an open transaction.
	maxPinnedWAL = 1 << 30
)

// danger describes what threatens a slot, or the server's disk because of the slot.
type danger string

const (
	noDanger   danger = ""
	pinned     danger = "an open transaction makes the server retain WAL for the slot"
	extended   danger = "the server retains more WAL for the slot than max_wal_size, and its disk may fill up"
	low        danger = "the server will soon remove WAL that the slot still needs"
	unreserved danger = "at its next checkpoint, the server removes WAL that the slot still needs"
)

// dangerOf returns the danger of a slot that is not lost. keep is max_slot_wal_keep_size in bytes.
func dangerOf(s *slotState, keep int64) danger {
	switch {
	case s.WALStatus == "unreserved":
		return unreserved
	case s.SafeWALSize >= 0 && s.SafeWALSize < min(max(minSafeWAL, keep/10), keep/2):
		return low
	case s.WALStatus == "extended":
		return extended
	case s.pinned() > maxPinnedWAL:
		return pinned
	}
	return noDanger
}

// pinned returns how many bytes of log the server keeps only because a transaction was
// open at the confirmed LSN.
func (s *slotState) pinned() int64 {
	if s.Restart == 0 || s.ConfirmedFlush < s.Restart {
		return 0
	}
	return int64(s.ConfirmedFlush - s.Restart)
}

// slotWatch checks the slot, and logs each change of its danger once.
type slotWatch struct {
	source   *Source
	log      *slog.Logger
	retained *atomic.Int64
	logged   danger
}

// check reads the slot's state. It returns a Fault of class Stop if the slot is lost.
func (w *slotWatch) check(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	slot, err := findSlot(ctx, conn, w.source.cfg.Slot)
	if err != nil {
		return err
	}
	if slot == nil { // this is another server than the one that the stream reads, or the stream is ending
		return fmt.Errorf("inspecting slot %s: the slot does not exist on this server", w.source.cfg.Slot)
	}
	w.retained.Store(slot.Retained)
	if slot.lost() != "" {
		return w.source.requireUsable(slot)
	}
	keep, err := slotKeep(ctx, conn)
	if err != nil {
		return err
	}
	now := dangerOf(slot, keep)
	w.source.endangers.Store(now != noDanger)
	if now == w.logged {
		return nil
	}
	w.logged = now
	return w.logDanger(ctx, conn, slot)
}

func (w *slotWatch) logDanger(ctx context.Context, conn *pgx.Conn, slot *slotState) error {
	about := []any{"slot", slot.Name, "retained_bytes", slot.Retained}
	if w.logged == noDanger {
		w.log.InfoContext(ctx, "the replication slot is no longer at risk", about...)
		return nil
	}
	if slot.SafeWALSize >= 0 {
		about = append(about, "safe_bytes", slot.SafeWALSize)
	}
	cause := fmt.Sprintf("kafkasync has not confirmed the last %d bytes of the WAL: check the pipeline's lag", slot.Retained-slot.pinned())
	if slot.pinned() > slot.Retained/2 {
		holder, err := pinnedBy(ctx, conn)
		if err != nil {
			return err
		}
		cause = "an open transaction"
		if holder != "" {
			cause += ": " + holder
		}
	}
	w.log.WarnContext(ctx, "the replication slot is at risk", append(about, "danger", string(w.logged), "cause", cause)...)
	return nil
}

// openTransaction is an open transaction that has written, or will. The server keeps its log from the start of the oldest one, and the creation of a
// slot waits until all have ended.
type openTransaction struct {
	PID      int32  // 0: a prepared transaction
	Prepared string // global id of a prepared transaction
	XID      string
	Holder   string // "process 7 (psql, shop, database shop, since 2026-11-21 10:50:00)"; the role may not be shown all of it
}

// transactionsSQL uses the locks on transaction ids, which every role may see, unlike other details of a
// session. It includes all databases, because decoding follows the transactions of all of them. A session with savepoints has several ids.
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
	found, err := pgx.CollectRows(rows, pgx.RowToStructByPos[openTransaction]) // also the error of Query
	return found, classify(err, "listing open transactions")
}

// pinnedBy describes the oldest open transaction that has written; "" if there is none.
func pinnedBy(ctx context.Context, conn *pgx.Conn) (holder string, err error) {
	found, err := openTransactions(ctx, conn)
	if len(found) > 0 {
		holder = found[0].Holder
	}
	return holder, err
}

// slotKeep returns max_slot_wal_keep_size in bytes; negative if there is no limit.
func slotKeep(ctx context.Context, conn *pgx.Conn) (keep int64, err error) {
	err = conn.QueryRow(ctx, "SELECT setting::bigint << 20 FROM pg_settings WHERE name = 'max_slot_wal_keep_size'").Scan(&keep)
	return keep, classify(err, "reading max_slot_wal_keep_size")
}

// RetainedBytes returns how many bytes of log the server keeps for the slot, as of the
// last check, which is repeated every minute; 0 before the first one.
func (s *Source) RetainedBytes() int64 { return s.retained.Load() }

// Guard looks at the slot while the pipeline is paused. It fails with class Stop once the slot is lost.
func (s *Source) Guard(ctx context.Context, from source.Position, _ time.Time) (source.Kept, error) {
	if from == "" { // there is no slot yet
		return source.Kept{}, nil
	}
	at, err := resumeAt(from)
	if err != nil {
		return source.Kept{}, s.explain(err)
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout+queryTimeout)
	defer cancel()
	conn, err := s.primary(ctx)
	if err != nil {
		return source.Kept{}, err
	}
	defer hangUp(ctx, conn)
	slot, err := s.findUsableSlot(ctx, conn, at, "")
	if err != nil {
		return source.Kept{}, s.explain(err)
	}
	keep, err := slotKeep(ctx, conn)
	if err != nil {
		return source.Kept{}, err
	}
	return source.Kept{
		Bytes: slot.Retained, Danger: string(dangerOf(slot, keep)),
		Data: fmt.Sprintf("disk space on the database server, which retains %s of WAL for the pipeline", bytesText(slot.Retained)),
	}, nil
}
