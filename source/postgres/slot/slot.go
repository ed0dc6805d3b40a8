// Package slot manages a pipeline's replication slot, which makes the server retain the WAL that
// the pipeline has not confirmed.
//
// slot.go finds the slot, owner.go decides whether it is the pipeline's own, and evict.go frees it
// of an earlier run. continuity.go decides whether reading can resume from it, as after a failover.
// watch.go warns before the slot is lost, and hosts.go looks for copies left on former primaries.
// former.go finds a slot that the pipeline has left behind on its own server.
package slot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Slot is the replication slot that the config file names for a pipeline. It need not exist,
// and may turn out to be another program's.
type Slot struct {
	Name string
	// Blocked, if set, is called with the cause while another session blocks the creation of the
	// slot, and with nil afterwards.
	Blocked func(error)

	pipeline                    string
	database, role, application string
	configured                  []string // the slots of all pipelines in the config file
	log                         *slog.Logger

	retention         retention
	atRisk            atomic.Bool               // the slot or the server's disk was in danger at the last check
	lastWalsender     atomic.Pointer[walsender] // of the last stream; nil: none was opened
	existedAtLastDrop atomic.Bool
}

// New returns a pipeline's slot. configured lists the slots of all pipelines in the config file.
func New(name, pipeline string, configured []string, dialer *server.Dialer, log *slog.Logger) *Slot {
	settings := dialer.Settings
	return &Slot{
		Name: name, pipeline: pipeline, configured: configured, log: log,
		database: settings.Database, role: settings.User, application: dialer.Application,
	}
}

// Find returns the slot's state, or nil if the server has no slot of that name.
func (s *Slot) Find(ctx context.Context, conn *pgx.Conn) (*State, error) {
	return Find(ctx, conn, s.Name)
}

// State is a row of pg_replication_slots, with details of the slot's reader.
type State struct {
	Name      string
	Plugin    string // "" for a physical slot
	Database  string // "" for a physical slot
	Temporary bool
	TwoPhase  bool
	Failover  bool // since Postgres 17: the slot may be synchronized to standbys
	Synced    bool // since Postgres 17: the slot was synchronized from a primary

	ActivePID   int32      // the walsender that reads the slot; 0: none
	Application string     // application_name of the reader; "" if the role may not see it
	Address     string     // the reader's IP address; "" if it is local or the role may not see it
	ActiveSince *time.Time // when that walsender started; nil if the role may not see it
	// InactiveSince is when the slot became inactive, by the server's clock (Postgres 17 and
	// later). It is zero if the slot is active or the time is unknown.
	InactiveSince time.Time

	WALStatus string // reserved, extended, unreserved, lost
	// SafeWALSize is how many bytes can be written before the slot is at risk; -1 if there is no
	// limit or the slot is lost.
	SafeWALSize        int64
	InvalidationReason string // since Postgres 17
	Conflicting        bool   // since Postgres 16

	Restart pglogrepl.LSN // the server keeps its WAL from here; 0 if lost
	// ConfirmedFlush is the slot's confirmed_flush_lsn: the server sends the transactions that
	// commit after it. It is 0 for a physical slot.
	ConfirmedFlush pglogrepl.LSN
	// Retained is the number of WAL bytes that the server keeps for the slot. On a standby, only
	// WAL that has been replayed is counted.
	Retained int64
}

// RequireCompatible rejects a slot of another plugin or database. Slot names are shared by all
// databases of a server, so the slot may belong to another kafkasync instance. The fix therefore
// has no statement that drops it: recover drops only the pipeline's own slot.
func (s *Slot) RequireCompatible(slot *State) *kafkasync.Fault {
	var what string
	fix := step.Prose(server.FixOtherSlot)

	switch {
	case slot.Plugin == "":
		what = "is a physical slot, not a logical slot"
	case slot.Database != s.database:
		what = "belongs to database " + slot.Database + ", not to " + s.database
		fix = "if this pipeline has read the slot, restore the database in source.postgres.url; or, if the databases have swapped names, " +
			"replace the slot: " + step.Command("kafkasync recover "+faults.Pipeline+" --new-slot") +
			"\nif the slot is another installation's, " + fix
	case slot.Plugin != "pgoutput":
		what = "uses the output plugin " + slot.Plugin + ", but kafkasync requires pgoutput"
	default:
		return nil
	}

	return new(kafkasync.Fault{Class: kafkasync.Stop, What: "the replication slot " + slot.Name + " " + what}).WithFix(fix)
}

// RequireTwoPhaseDisabled rejects a two_phase slot, which sends prepared transactions even to a
// reader that does not ask for them.
func (s *State) RequireTwoPhaseDisabled() *kafkasync.Fault {
	if !s.TwoPhase {
		return nil
	}
	return new(kafkasync.Fault{
		Class: kafkasync.Stop, What: "the replication slot " + s.Name + " has two_phase enabled, so it sends transactions that may still be rolled back",
	}).WithFix(server.FixOtherSlot + "; or, if nobody needs the slot: " + step.SQL("SELECT pg_drop_replication_slot("+server.QuoteText(s.Name)+");"))
}

// slotSQL describes a slot. Columns that only newer Postgres versions have are read through JSON,
// so that they are NULL on older versions. The query avoids pg_current_wal_lsn() on a standby,
// where that function fails.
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

// Find returns the slot of that name, or nil if there is none. The slot may belong to
// another database or plugin.
func Find(ctx context.Context, conn *pgx.Conn, name string) (*State, error) {
	s := &State{}
	var inactive *time.Time
	err := conn.QueryRow(ctx, slotSQL, name).Scan(&s.Name, &s.Plugin, &s.Database, &s.Temporary, &s.TwoPhase,
		&s.ActivePID, &s.Application, &s.Address, &s.ActiveSince, &s.WALStatus, &s.SafeWALSize,
		&s.InvalidationReason, &s.Conflicting,
		&s.Failover, &s.Synced, &inactive, &s.Restart, &s.ConfirmedFlush, &s.Retained)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, server.Classify(err, "inspecting slot "+name)
	}

	if inactive != nil {
		s.InactiveSince = *inactive
	}
	return s, nil
}

// WhyUnreadable returns why the slot cannot be read any more, or "".
func (s *State) WhyUnreadable() string {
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

// RequireUsable rejects a slot that cannot be read.
func (s *Slot) RequireUsable(slot *State) error {
	// This comes first, or an invalidated slot would let a wrong URL start an automatic recovery.
	if fault := s.RequireCompatible(slot); fault != nil {
		return fault
	}

	if err := slot.RequireNotInvalidated(); err != nil {
		return err
	}
	return server.FirstFault(slot.RequireTwoPhaseDisabled())
}

// RequireNotInvalidated rejects a slot that was invalidated.
func (s *State) RequireNotInvalidated() error {
	if why := s.WhyUnreadable(); why != "" {
		fault := server.StopFault(server.RiskSlotGone, step.Command(faults.NewSlot), "the replication slot %s was invalidated: %s", s.Name, why)
		return &source.LostError{
			Err:      fault.WithKind(faultkind.NeedsRecovery),
			Overflow: s.WALStatus == "lost" && !s.Conflicting, Final: true,
		}
	}
	return nil
}

// missingSlotAdvice returns the advice for a missing slot. The advice lists the inactive slots: if
// the slot name in the config file was changed, the pipeline's previous slot is among them and
// still has all changes.
func missingSlotAdvice(inactive []string) step.List {
	if len(inactive) == 0 {
		return step.Command(faults.NewSlot)
	}
	return step.Prose(fmt.Sprintf("if source.postgres.slot was changed, restore its previous value to resume without data loss (inactive slots: %s); "+
		"otherwise run: ", strings.Join(inactive, ", "))) + step.Command(faults.NewSlot)
}

// MissingFault returns the Fault for a slot that is missing although the pipeline has a
// checkpoint. The slot was dropped, or was never copied to the promoted standby, or the config file
// now names a different slot while the previous one still has all changes. before is the previous
// slot's name, or "" if unknown.
func (s *Slot) MissingFault(ctx context.Context, conn *pgx.Conn, at server.Position, before string) error {
	fault := server.StopFault(server.RiskSlotGone, step.Command(faults.NewSlot), "the replication slot %s no longer exists", s.Name)
	if at.Timeline == 0 {
		return fault.WithKind(faultkind.NeedsRecovery)
	}

	id, err := server.Identify(ctx, conn.PgConn())
	if err != nil {
		return err
	}
	if id.System != at.System {
		return systemIDMismatchFault(id.System, nil, at)
	}

	inactive, err := s.InactiveOthers(ctx, conn)
	if err != nil {
		return err
	}
	if before != "" {
		inactive = slices.DeleteFunc(inactive, func(name string) bool { return name != before })
	}
	fault.WithFix(missingSlotAdvice(inactive))

	if id.Timeline != at.Timeline {
		fault.What = fmt.Sprintf("the replication slot %s does not exist on this server. "+
			"The server was promoted or restored from a backup without the slot (server on timeline %d, checkpoint on timeline %d). "+
			"Postgres 17 and later can copy slots to standbys; see kafkasync check",
			s.Name, id.Timeline, at.Timeline)
	}

	if len(inactive) > 0 {
		return fault // no LostError: next to a new slot, the old one would fill the disk
	}
	return &source.LostError{Err: fault.WithKind(faultkind.NeedsRecovery), Overflow: s.atRisk.Load()}
}

// StoredName returns the name of the slot that the pipeline last read, or "" if unknown. The name
// is stored in CaptureState.SourceSpecificState, which may hold a position instead.
func StoredName(memory source.CaptureState) string {
	if noted := string(memory.SourceSpecificState()); !strings.Contains(noted, ":") {
		return noted
	}
	return ""
}

// createSlot creates a logical slot and returns its start LSN. On Postgres 17 and later it sets the
// failover option, so that standbys that synchronize slots keep a copy from which streaming resumes
// after a promotion.
func createSlot(ctx context.Context, conn *pgconn.PgConn, name string) (pglogrepl.LSN, error) {
	version, err := server.QueryVersion(ctx, conn)
	if err != nil {
		return 0, err
	}

	// Postgres 14 supports only the old syntax for options.
	statement := "CREATE_REPLICATION_SLOT " + server.QuoteName(name) + " LOGICAL pgoutput NOEXPORT_SNAPSHOT"
	if version >= server.FailoverVersion {
		statement = "CREATE_REPLICATION_SLOT " + server.QuoteName(name) + " LOGICAL pgoutput (SNAPSHOT 'nothing', FAILOVER true)"
	}

	made, err := pglogrepl.ParseCreateReplicationSlot(conn.Exec(ctx, statement))
	if err != nil {
		return 0, server.Classify(err, "creating slot "+name)
	}

	lsn, err := pglogrepl.ParseLSN(made.ConsistentPoint)
	if err != nil || lsn == 0 {
		return 0, errors.Join(fmt.Errorf("creating slot %s: the server returned the invalid start LSN %q", name, made.ConsistentPoint), err)
	}
	return lsn, nil
}

// FindUsable returns the configured slot, and an error if it is missing, invalidated or
// incompatible. at is the checkpoint (zero if there is none) and before is the previous slot name;
// both only affect the error for a missing slot (see MissingFault).
func (s *Slot) FindUsable(ctx context.Context, conn *pgx.Conn, at server.Position, before string) (*State, error) {
	slot, err := s.Find(ctx, conn)
	if err != nil {
		return nil, err
	}
	if slot == nil {
		return nil, s.MissingFault(ctx, conn, at, before)
	}

	// Update the retained WAL size even if streaming cannot start, because it keeps growing.
	if err := s.observe(ctx, conn, slot); err != nil {
		return nil, err
	}
	return slot, s.RequireUsable(slot)
}
