package slot

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	hostCheckInterval = 15 * time.Second
	// staleSlotNamedAfter leaves tools that copy slots the time to advance them after a promotion.
	staleSlotNamedAfter   = 30 * time.Second
	staleSlotDroppedAfter = 10 * time.Minute
	// maxRefusedHostPause is the longest pause between the checks of a host that refuses the login.
	maxRefusedHostPause = 10 * time.Minute
)

// HostWatch checks the URL's other servers while a stream is open, for a newer primary and for a
// slot that was left behind.
type HostWatch struct {
	Slot       *Slot
	Settings   *pgx.ConnConfig
	Log        *slog.Logger
	Own        server.Identity
	PromotedAt pglogrepl.LSN
	Flushed    func() pglogrepl.LSN // the position of the slot that is being read
	staleSince map[string]time.Time // by host
	refusals   map[string]refusal   // by host
}

// refusal is the backoff for a host that refuses the login.
type refusal struct {
	at    time.Time
	pause time.Duration
}

// visit is like the function visit, but backs off from a host that refuses the login. It ignores
// other errors: a host that is down retains no new WAL, and takes no writes.
func (w *HostWatch) visit(ctx context.Context, host string, now time.Time, do func(context.Context, *pgx.Conn, server.Identity) error) {
	last := w.refusals[host]
	if now.Sub(last.at) < last.pause {
		return
	}

	err := server.Visit(ctx, server.ConfigForSingleHost(w.Settings, host), w.Own, do)
	if !server.IsLoginRefused(err) {
		delete(w.refusals, host)
		return
	}

	if w.refusals == nil {
		w.refusals = map[string]refusal{}
	}
	pause := 2 * max(last.pause, hostCheckInterval)
	w.refusals[host] = refusal{at: now, pause: min(pause, maxRefusedHostPause)}
}

// Run checks the servers until ctx ends, and stores the problems of each check in found.
func (w *HostWatch) Run(ctx context.Context, found *atomic.Pointer[[]kafkasync.Fault]) {
	defer found.Store(nil)

	for server.IsMultiHost(w.Settings) && wait.For(ctx, hostCheckInterval) {
		found.Store(new(w.Check(ctx, time.Now())))
	}
}

// Check visits each server once, and returns the problems. It drops a slot that has been stale for
// ten minutes.
func (w *HostWatch) Check(ctx context.Context, now time.Time) (found []kafkasync.Fault) {
	before := w.staleSince
	w.staleSince = map[string]time.Time{}

	for _, host := range server.DistinctHosts(w.Settings) {
		w.visit(ctx, host, now, func(ctx context.Context, conn *pgx.Conn, id server.Identity) error {
			if id.System != w.Own.System {
				return nil
			}
			if id.Writable && id.Timeline > w.Own.Timeline {
				found = append(found, *newerPrimaryFault(host))
			}

			slot, err := w.findStaleSlot(ctx, conn)
			if slot == nil {
				return err
			}

			since, known := before[host]
			if !known {
				since = now
			}

			if now.Sub(since) >= staleSlotDroppedAfter {
				if _, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", slot.Name); err == nil {
					w.Log.InfoContext(ctx, "dropped the slot that a former primary had kept", "slot", slot.Name, "server", host)
					return nil
				}
			}

			w.staleSince[host] = since
			if now.Sub(since) >= staleSlotNamedAfter {
				found = append(found, staleSlotFault(slot, host, err))
			}
			return nil
		})
	}
	return found
}

// findStaleSlot returns a standby's slot with our name, if it has not moved since the promotion
// although our slot and the standby have. Patroni's live copies have our name too.
func (w *HostWatch) findStaleSlot(ctx context.Context, conn *pgx.Conn) (*State, error) {
	slot, err := w.Slot.Find(ctx, conn)
	if slot == nil || slot.ActivePID != 0 || slot.Synced || w.Slot.RequireCompatible(slot) != nil ||
		w.PromotedAt == 0 || slot.ConfirmedFlush > w.PromotedAt || w.Flushed() <= w.PromotedAt {
		return nil, err
	}

	replayed, err := server.QueryLSN(ctx, conn, "reading the standby's position", "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE '0/0' END")
	if replayed <= w.PromotedAt {
		return nil, err
	}
	return slot, nil
}

func staleSlotFault(slot *State, host string, dropErr error) kafkasync.Fault {
	drop := fmt.Sprintf("SELECT pg_drop_replication_slot(%s); %s", server.QuoteText(slot.Name), quote.SQLComment("on "+host))
	f := kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the standby %s still has the slot %s from before the last promotion", host, slot.Name),
		Risk: fmt.Sprintf("disk space on that server, which retains %s of WAL for the slot", FormatBytes(slot.Retained)),
		Fix:  "wait: kafkasync drops the slot after ten minutes; or run: " + drop,
	}
	if dropErr != nil {
		f.What = fmt.Sprintf("%s, and dropping it failed: %s", f.What, server.OneLine(dropErr))
		f.WithFix(step.SQL(drop))
	}
	return f
}

func newerPrimaryFault(host string) *kafkasync.Fault {
	return &kafkasync.Fault{
		Class: kafkasync.Wait, What: fmt.Sprintf("the server %s was promoted, but the former primary still accepts writes, and is the one that is read", host),
		Risk: "changes on the promoted server are not published",
		Fix:  "stop the former primary, or make it read-only; or remove the wrong server from source.postgres.url",
	}
}

// Physical is the slot of a standby.
type Physical struct {
	Name   string
	Active bool
}

const physicalSlotsSQL = `SELECT slot_name, active FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary ORDER BY 1`

// ListPhysical returns the slots of standbys, and the names in synchronized_standby_slots.
func ListPhysical(ctx context.Context, conn *pgx.Conn) ([]Physical, []string, error) {
	found, err := server.Collect(ctx, conn, pgx.RowToStructByPos[Physical], physicalSlotsSQL)
	if err != nil {
		return nil, nil, server.Classify(err, "listing the slots of standbys")
	}

	setting, err := server.QueryValue[string](ctx, conn, "reading synchronized_standby_slots", "SELECT current_setting('synchronized_standby_slots')")
	if err != nil {
		return nil, nil, err
	}

	var listed []string
	for name := range strings.SplitSeq(setting, ",") {
		name = strings.Trim(strings.TrimSpace(name), `"`)
		if name != "" {
			listed = append(listed, name)
		}
	}
	return found, listed, nil
}
