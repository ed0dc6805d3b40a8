package slot

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const (
	// minGrowthInterval is the shortest time over which growth is measured. A pipeline that keeps
	// restarting looks at its slot every few seconds.
	minGrowthInterval = 30 * time.Second
	// maxSampleAge is how long a look at the slot counts. The pipeline looks every minute, unless the
	// server or the slot is gone.
	maxSampleAge = 3 * time.Minute
)

// retention follows how much WAL the server retains for a slot. It is safe for concurrent use.
type retention struct {
	mu         sync.Mutex
	last, base sample
	perHour    int64 // the growth in bytes up to base; 0 if unknown
	// limit is the advice to limit the WAL. It is nil unless the WAL is large, and has no limit.
	limit *faults.Fix
}

type sample struct {
	at    time.Time
	bytes int64
}

func (r *retention) record(now sample, limit *faults.Fix) {
	r.mu.Lock()
	defer r.mu.Unlock()

	switch elapsed := now.at.Sub(r.base.at); {
	case elapsed > maxSampleAge:
		r.base, r.perHour = now, 0
	case elapsed >= minGrowthInterval:
		r.perHour = int64(float64(now.bytes-r.base.bytes) / elapsed.Hours())
		r.base = now
	}

	r.last = now
	r.limit = limit
}

func (r *retention) warning(now time.Time) *kafkasync.Fault {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.limit == nil || now.Sub(r.last.at) > maxSampleAge {
		return nil
	}

	growth := ""
	if r.perHour > 0 {
		growth = fmt.Sprintf(", which grows by %s an hour", FormatBytes(r.perHour))
	}

	fault := r.limit.ToRetryableFault(fmt.Sprintf("Postgres retains %s of WAL for the pipeline%s, and max_slot_wal_keep_size has no limit",
		FormatBytes(r.last.bytes), growth))
	fault.Risk = "a full disk stops the database; beyond a limit, Postgres gives up the WAL instead, and all tables have to be resent"
	return fault.WithKind(faultkind.UnlimitedWAL)
}

// observe records how much WAL the server retains for the slot.
func (s *Slot) observe(ctx context.Context, conn *pgx.Conn, slot *State) error {
	const noLimit = -1

	var limit *faults.Fix
	if slot.SafeWALSize == noLimit && RiskOf(slot, noLimit) != NoDanger {
		facts, err := server.Inspect(ctx, conn)
		if err != nil {
			return err
		}
		limit = new(facts.AdviseSlotLimit())
	}

	s.retention.record(sample{time.Now(), slot.Retained}, limit)
	return nil
}

// RetainedBytes returns how many bytes of WAL the server kept for the slot at the last look.
func (s *Slot) RetainedBytes() int64 {
	s.retention.mu.Lock()
	defer s.retention.mu.Unlock()
	return s.retention.last.bytes
}

// RetentionWarning returns a fault while the server retains much WAL for the slot, and nothing
// keeps that WAL from filling the disk. Otherwise it returns nil.
func (s *Slot) RetentionWarning() *kafkasync.Fault { return s.retention.warning(time.Now()) }
