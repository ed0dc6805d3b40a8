package postgres

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// horizonInterval is how often a horizon is observed. The first stage of a gap's repair sends the
// rows of up to that much time before the gap.
const horizonInterval = 10 * time.Second

// horizonWatch observes the horizon of one stream's server.
type horizonWatch struct {
	server     server.Position
	observedAt time.Time // used only by the monitor
	last       atomic.Value
}

// observe reads the horizon if that is due. It uses the insert position, because the write position
// can be behind an asynchronous commit that the snapshot already sees.
func (w *horizonWatch) observe(ctx context.Context, conn *pgx.Conn) error {
	if time.Since(w.observedAt) < horizonInterval {
		return nil
	}
	w.observedAt = time.Now()

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	var xmin, lsn string
	err := conn.QueryRow(ctx, "SELECT pg_snapshot_xmin(pg_current_snapshot())::text, pg_current_wal_insert_lsn()::text").Scan(&xmin, &lsn)
	at := w.server
	if err == nil {
		at.LSN, err = pglogrepl.ParseLSN(lsn)
	}
	if err != nil {
		return server.Classify(err, "reading the oldest open transaction's ID")
	}

	w.last.Store(source.Horizon(xmin + "@" + string(at.Encode())))
	return nil
}

// CurrentHorizon implements source.HorizonTracker.
func (s *Source) CurrentHorizon() (h source.Horizon) {
	if w := s.opener.horizon.Load(); w != nil {
		h, _ = w.last.Load().(source.Horizon)
	}
	return h
}

// HorizonAt implements source.HorizonTracker. The LSN decides across timelines too: a horizon from
// WAL that a failover has lost is ahead of the new primary's transaction IDs.
func (s *Source) HorizonAt(known []source.Horizon, p source.Position) (found source.Horizon) {
	at, err := server.ParsePosition(p)
	if err != nil {
		return ""
	}

	var newest server.Position
	for _, text := range known {
		h, err := server.ParseHorizon(text)
		passed := err == nil && h.At.System == at.System && h.At.Timeline <= at.Timeline && h.At.LSN <= at.LSN
		if passed && (h.At.Timeline > newest.Timeline || h.At.Timeline == newest.Timeline && h.At.LSN >= newest.LSN) {
			found = text
			newest = h.At
		}
	}
	return found
}
