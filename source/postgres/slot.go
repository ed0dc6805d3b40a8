package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

// slotState is a replication slot as the server shows it.
type slotState struct {
	Name      string
	Plugin    string // "" of a physical slot
	Database  string // "" of a physical slot
	Temporary bool
	TwoPhase  bool
	Failover  bool // from 17 on: standbys that synchronise slots have it too
	Synced    bool // from 17 on: it is such a copy, on a standby or a promoted standby

	ActivePID     int32      // the walsender that reads the slot; 0: none
	Application   string     // application_name of the reader; "" if the role may not see it
	Address       string     // of the reader; "" if it is local or the role may not see it
	ActiveSince   *time.Time // when that walsender started; nil if the role may not see it
	InactiveSince time.Time  // by the server's clock, from 17 on; zero while it is read, or not known

	WALStatus          string // reserved, extended, unreserved, lost
	SafeWALSize        int64  // bytes that may be written before the slot is in danger; -1: no limit, or lost
	InvalidationReason string // from 17 on
	Conflicting        bool   // from 16 on

	Restart        pglogrepl.LSN // the server keeps its log from here; 0 if lost
	ConfirmedFlush pglogrepl.LSN // the server sends transactions that committed after this; 0 for a physical slot
	Retained       int64         // bytes of log kept for it; on a standby, of what it has replayed
}

// requireCompatible refuses a slot of another plugin or database. All databases of a server share the names of slots, so it may be the
// slot of another kafkasync, which would lose changes with it. So the fix is not a statement that drops it.
func (s *Source) requireCompatible(slot *slotState) *kafkasync.Fault {
	var what string
	switch {
	case slot.Plugin == "":
		what = "is a physical slot, not a logical slot"
	case slot.Database != s.conn.Database:
		what = "belongs to database " + slot.Database + ", not to " + s.conn.Database
	case slot.Plugin != "pgoutput":
		what = "uses the output plugin " + slot.Plugin + ", but kafkasync requires pgoutput"
	default:
		return nil
	}
	return &kafkasync.Fault{Class: kafkasync.Stop, What: "the replication slot " + slot.Name + " " + what, Fix: fixOtherSlot}
}

// requireOnePhase refuses a slot with two_phase. The server sends prepared transactions through it, also to a reader that does not ask for them.
func (s *slotState) requireOnePhase() *kafkasync.Fault {
	if !s.TwoPhase {
		return nil
	}
	return &kafkasync.Fault{
		Class: kafkasync.Stop, What: "the replication slot " + s.Name + " has two_phase enabled, so it sends transactions that may still be rolled back",
		Fix: fixOtherSlot + "; or, if nobody needs the slot: SELECT pg_drop_replication_slot(" + quoteText(s.Name) + ");",
	}
}

// Columns that only later versions have are read from the row as JSON, where a missing one is NULL. On a
// standby, pg_current_wal_lsn() fails.
const slotSQL = `SELECT s.slot_name, coalesce(s.plugin, ''), coalesce(s.database, ''), s.temporary, s.two_phase,
		coalesce(s.active_pid, 0), coalesce(a.application_name, ''), coalesce(host(a.client_addr), ''), a.backend_start,
		coalesce(s.wal_status, ''), coalesce(s.safe_wal_size, -1),
		coalesce(to_jsonb(s) ->> 'invalidation_reason', ''),
		coalesce((to_jsonb(s) ->> 'conflicting')::bool, false),
		coalesce((to_jsonb(s) ->> 'failover')::bool, false), coalesce((to_jsonb(s) ->> 'synced')::bool, false),
		(to_jsonb(s) ->> 'inactive_since')::timestamptz,
		coalesce(s.restart_lsn, '0/0')::text, coalesce(s.confirmed_flush_lsn, '0/0')::text,
		coalesce(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END - s.restart_lsn, 0)::bigint
	FROM pg_replication_slots s LEFT JOIN pg_stat_activity a ON a.pid = s.active_pid
	WHERE s.slot_name = $1`

// findSlot returns the slot of that name, or nil if there is none. The slot may belong to
// another database or plugin.
func findSlot(ctx context.Context, conn *pgx.Conn, name string) (*slotState, error) {
	s, err := querySlot(ctx, conn, name)
	return s, classify(err, "inspecting slot "+name)
}

func querySlot(ctx context.Context, conn *pgx.Conn, name string) (*slotState, error) {
	s := &slotState{}
	var restart, confirmed string
	var inactive *time.Time
	err := conn.QueryRow(ctx, slotSQL, name).Scan(&s.Name, &s.Plugin, &s.Database, &s.Temporary, &s.TwoPhase,
		&s.ActivePID, &s.Application, &s.Address, &s.ActiveSince, &s.WALStatus, &s.SafeWALSize,
		&s.InvalidationReason, &s.Conflicting,
		&s.Failover, &s.Synced, &inactive, &restart, &confirmed, &s.Retained)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if inactive != nil {
		s.InactiveSince = *inactive
	}
	if s.Restart, err = pglogrepl.ParseLSN(restart); err != nil {
		return nil, fmt.Errorf("parsing the slot's restart_lsn: %w", err)
	}
	if s.ConfirmedFlush, err = pglogrepl.ParseLSN(confirmed); err != nil {
		return nil, fmt.Errorf("parsing the slot's confirmed_flush_lsn: %w", err)
	}
	return s, nil
}

// lost returns why the slot cannot be read any more, or "".
func (s *slotState) lost() string {
	switch {
	case s.InvalidationReason != "":
		return s.InvalidationReason
	case s.Conflicting:
		return "the slot conflicted with recovery on a standby"
	case s.WALStatus == "lost":
		return "the server removed WAL that the slot still needed"
	}
	return ""
}

// requireUsable refuses a slot that cannot be read.
func (s *Source) requireUsable(slot *slotState) error {
	if err := slot.requireKept(); err != nil {
		return err
	}
	return refusal(s.requireCompatible(slot), slot.requireOnePhase())
}

// requireKept refuses a slot that was invalidated.
func (s *slotState) requireKept() error {
	if why := s.lost(); why != "" {
		return &source.LostError{
			Err:      stopFault(riskSlotGone, fixNewSlot, "the replication slot %s was invalidated: %s", s.Name, why),
			Overflow: s.WALStatus == "lost" && !s.Conflicting,
		}
	}
	return nil
}

// fixMissingSlot returns the fix for a slot that does not exist, given those that nobody reads. One of these may be the pipeline's
// earlier slot, which still has all changes: the file may have got another name for it.
func fixMissingSlot(unread []string) string {
	if len(unread) == 0 {
		return fixNewSlot
	}
	return fmt.Sprintf("if source.postgres.slot was changed, restore its previous value to resume without data loss (inactive slots: %s); "+
		"otherwise run: %s", strings.Join(unread, ", "), fixNewSlot)
}

// slotGone returns the Fault for a slot that does not exist although the pipeline has a checkpoint: it
// was dropped, or never copied to the standby that is the primary now. Or the file names another slot than before, and the former one
// still has all changes. before is its name, "" if that is not known.
func (s *Source) slotGone(ctx context.Context, conn *pgx.Conn, at place, before string) error {
	fault := &kafkasync.Fault{
		Class: kafkasync.Stop, What: fmt.Sprintf("the replication slot %s no longer exists", s.cfg.Slot),
		Risk: riskSlotGone, Fix: fixNewSlot,
	}
	if at.timeline == 0 {
		return fault
	}
	var system string
	var timeline int32
	err := conn.QueryRow(ctx, identitySQL).Scan(&system, &timeline)
	if err != nil {
		return classify(err, "reading the server's system identifier and timeline")
	}
	if system != at.system {
		return otherServer(system, nil, at)
	}
	unread, err := unreadSlots(ctx, conn, s.cfg.Slot, s.slots)
	if err != nil {
		return err
	}
	if before != "" {
		unread = slices.DeleteFunc(unread, func(name string) bool { return name != before })
	}
	fault.Fix = fixMissingSlot(unread)
	if timeline != at.timeline {
		fault.What = fmt.Sprintf("the replication slot %s does not exist on this server. "+
			"The server was promoted or restored from a backup without the slot (server on timeline %d, checkpoint on timeline %d). "+
			"Postgres 17 and later can copy slots to standbys; see kafkasync check",
			s.cfg.Slot, timeline, at.timeline)
	}
	if len(unread) > 0 {
		return fault // a new slot beside the former one would let that fill the server's disk
	}
	return &source.LostError{Err: fault, Overflow: s.endangers.Load()}
}

// slotRead returns the name of the slot that the pipeline has read last, "" if that is not known. Register.Intact holds it, where earlier releases
// had a position.
func slotRead(memory source.Register) string {
	if noted := string(memory.Intact()); !strings.Contains(noted, ":") {
		return noted
	}
	return ""
}

// failoverVersion is the first server version whose standbys can keep a copy of a logical slot.
const failoverVersion = 170000

// makeSlot creates a logical slot and returns the LSN at which it starts. From 17 on it
// sets the option failover: standbys that synchronise slots keep a copy, from which
// reading continues after a promotion.
func makeSlot(ctx context.Context, conn *pgconn.PgConn, name string) (pglogrepl.LSN, error) {
	version, err := askVersion(ctx, conn)
	if err != nil {
		return 0, err
	}
	// Postgres 14 supports only the old syntax for options.
	statement := "CREATE_REPLICATION_SLOT " + quoteName(name) + " LOGICAL pgoutput NOEXPORT_SNAPSHOT"
	if version >= failoverVersion {
		statement = "CREATE_REPLICATION_SLOT " + quoteName(name) + " LOGICAL pgoutput (SNAPSHOT 'nothing', FAILOVER true)"
	}
	made, err := pglogrepl.ParseCreateReplicationSlot(conn.Exec(ctx, statement))
	if err != nil {
		return 0, classify(err, "creating slot "+name)
	}
	lsn, err := pglogrepl.ParseLSN(made.ConsistentPoint)
	if err != nil || lsn == 0 {
		return 0, errors.Join(fmt.Errorf("creating slot %s: the server returned the invalid start LSN %q", name, made.ConsistentPoint), err)
	}
	return lsn, nil
}

// askVersion reads server_version_num over a replication connection.
func askVersion(ctx context.Context, conn *pgconn.PgConn) (int, error) {
	n, err := askNumber(ctx, conn, "SELECT current_setting('server_version_num')")
	return n, classify(err, "reading the server version")
}

// askNumber runs a statement that returns a single number.
func askNumber(ctx context.Context, conn *pgconn.PgConn, sql string) (int, error) {
	row, err := askRow(ctx, conn, sql, 1)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(row[0])
}

// askRow runs a statement that returns one row with this number of columns, none of them null.
func askRow(ctx context.Context, conn *pgconn.PgConn, sql string, columns int) ([]string, error) {
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	if len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) != columns {
		return nil, fmt.Errorf("the server did not return exactly one row of %d columns", columns)
	}
	row := make([]string, columns)
	for i, value := range results[0].Rows[0] {
		row[i] = string(value)
	}
	return row, nil
}
