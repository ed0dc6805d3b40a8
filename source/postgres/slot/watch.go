package slot

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	// minSafeWAL is the base threshold for the warning that a slot's safe_wal_size is low. The
	// actual threshold is the larger of minSafeWAL and a tenth of max_slot_wal_keep_size, but at
	// most half of max_slot_wal_keep_size.
	minSafeWAL = 1 << 30
	// maxPinnedWAL is how much WAL an open transaction may hold back before a warning is logged.
	maxPinnedWAL = 1 << 30
)

// Risk says why a slot may soon lose WAL or fill the server's disk.
type Risk string

// The risks, as they are worded in logs and in the status.
const (
	NoDanger    Risk = ""
	Pinned      Risk = "an open transaction makes the server retain WAL for the slot"
	Extended    Risk = "the server retains more WAL for the slot than max_wal_size, and its disk may fill up"
	LowHeadroom Risk = "the server will soon remove WAL that the slot still needs"
	Unreserved  Risk = "at its next checkpoint, the server removes WAL that the slot still needs"
)

// RiskOf returns whether a still valid slot is about to lose WAL that it needs, or threatens to
// fill the server's disk. keep is max_slot_wal_keep_size in bytes.
func RiskOf(s *State, keep int64) Risk {
	switch {
	case s.WALStatus == "unreserved":
		return Unreserved
	case s.SafeWALSize >= 0 && s.SafeWALSize < min(max(minSafeWAL, keep/10), keep/2):
		return LowHeadroom
	case s.WALStatus == "extended":
		return Extended
	case s.bytesPinnedByOpenTx() > maxPinnedWAL:
		return Pinned
	}
	return NoDanger
}

// bytesPinnedByOpenTx returns how many bytes of WAL the server keeps only because a transaction was
// open at the confirmed LSN.
func (s *State) bytesPinnedByOpenTx() int64 {
	if s.Restart == 0 || s.ConfirmedFlush < s.Restart {
		return 0
	}
	return int64(s.ConfirmedFlush - s.Restart)
}

// Watch checks whether the slot is about to lose WAL or to fill the server's disk, and returns a
// Fault of class Stop if the slot is lost. It logs only when the answer changes.
type Watch func(context.Context, *pgx.Conn) error

// NewWatch returns the Watch for one stream.
func (s *Slot) NewWatch() Watch {
	logged := NoDanger

	return func(ctx context.Context, conn *pgx.Conn) error {
		ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
		defer cancel()

		slot, risk, err := s.measureRisk(ctx, conn)
		if err != nil || risk == logged {
			return err
		}

		logged = risk
		return s.logRisk(ctx, conn, slot, risk)
	}
}

// measureRisk reads the slot's state, and records how much WAL the slot retains and at what risk.
func (s *Slot) measureRisk(ctx context.Context, conn *pgx.Conn) (*State, Risk, error) {
	slot, err := s.Find(ctx, conn)
	if err != nil {
		return nil, "", err
	}
	if slot == nil {
		// Either this connection has reached a different server than the stream's, or the stream is
		// ending.
		return nil, "", fmt.Errorf("inspecting slot %s: the slot does not exist on this server", s.Name)
	}

	if err := s.observe(ctx, conn, slot); err != nil {
		return nil, "", err
	}
	if err := slot.RequireNotInvalidated(); err != nil {
		return nil, "", err
	}

	risk, err := slot.QueryRisk(ctx, conn)
	if err == nil {
		s.atRisk.Store(risk != NoDanger)
	}
	return slot, risk, err
}

func (s *Slot) logRisk(ctx context.Context, conn *pgx.Conn, slot *State, risk Risk) error {
	about := []any{"slot", slot.Name, "retained_bytes", slot.Retained}
	if risk == NoDanger {
		s.log.InfoContext(ctx, "the replication slot is no longer at risk", about...)
		return nil
	}

	if slot.SafeWALSize >= 0 {
		about = append(about, "safe_bytes", slot.SafeWALSize)
	}

	cause := fmt.Sprintf("kafkasync has not confirmed the last %d bytes of the WAL: check the pipeline's lag", slot.Retained-slot.bytesPinnedByOpenTx())
	if slot.bytesPinnedByOpenTx() > slot.Retained/2 {
		holder, err := server.DescribeOldestTransaction(ctx, conn)
		if err != nil {
			return err
		}
		cause = "an open transaction"
		if holder != "" {
			cause += ": " + holder
		}
	}

	s.log.WarnContext(ctx, "the replication slot is at risk", append(about, "danger", string(risk), "cause", cause)...)
	return nil
}

// QueryRisk is RiskOf with the server's max_slot_wal_keep_size.
func (s *State) QueryRisk(ctx context.Context, conn *pgx.Conn) (Risk, error) {
	var keep int64 // negative if there is no limit
	err := conn.QueryRow(ctx, "SELECT setting::bigint << 20 FROM pg_settings WHERE name = 'max_slot_wal_keep_size'").Scan(&keep)
	return RiskOf(s, keep), server.Classify(err, "reading max_slot_wal_keep_size")
}

// TimeToInvalidation estimates how long the slot's SafeWALSize will last, from the WAL rate since
// the slot became inactive. It returns 0 if the rate is unknown. It also returns 0 during the first
// minute of inactivity, because the server's clock may differ from ours.
func (s *State) TimeToInvalidation(now time.Time) time.Duration {
	idle := now.Sub(s.InactiveSince)
	if s.InactiveSince.IsZero() || idle < time.Minute || s.Retained <= 0 {
		return 0
	}
	return time.Duration(float64(idle) * float64(s.SafeWALSize) / float64(s.Retained)).Round(time.Minute)
}

// FormatBytes formats a size with a unit.
func FormatBytes(n int64) string {
	switch {
	case n < 10<<10:
		return fmt.Sprintf("%d bytes", n)
	case n < 10<<20:
		return fmt.Sprintf("%d kB", n>>10)
	case n < 10<<30:
		return fmt.Sprintf("%d MB", n>>20)
	}
	return fmt.Sprintf("%d GB", n>>30)
}
