package slot

import (
	"context"
	"slices"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const transactionPollInterval = 200 * time.Millisecond

// AdvancePastOpenTransactions moves the slot to where a new one would start. The server cannot
// decode a transaction that began before the publication was created.
func (s *Slot) AdvancePastOpenTransactions(ctx context.Context, conn *pgx.Conn) (pglogrepl.LSN, error) {
	report := func(error) {}
	if s.Blocked != nil {
		report = s.Blocked
	}
	defer report(nil)
	awaited, err := server.OpenTransactions(ctx, conn)
	for began := time.Now(); err == nil && len(awaited) > 0; {
		if time.Since(began) >= blockerPollInterval {
			report(faults.NewRetryableFault("the replication slot cannot be adopted until an open transaction ends: "+awaited[0].Holder,
				awaited[0].EndSQL()))
		}
		wait.For(ctx, transactionPollInterval)
		var open []server.Transaction
		open, err = server.OpenTransactions(ctx, conn)
		awaited = slices.DeleteFunc(awaited, func(t server.Transaction) bool {
			return !slices.ContainsFunc(open, func(o server.Transaction) bool { return o.XID == t.XID })
		})
	}
	if err != nil {
		return 0, err
	}
	// The slot stops at the last flushed record, and this commit flushes asynchronous ones.
	if err := server.WriteHeartbeat(ctx, conn); err != nil {
		return 0, err
	}
	return s.Advance(ctx, conn)
}

// Advance moves the slot to the end of the WAL, and returns its new position.
func (s *Slot) Advance(ctx context.Context, conn *pgx.Conn) (pglogrepl.LSN, error) {
	return server.QueryLSN(ctx, conn, "moving slot "+s.Name+" to the end of the WAL", "SELECT end_lsn FROM pg_replication_slot_advance($1, pg_current_wal_lsn())", s.Name)
}
