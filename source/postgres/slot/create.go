package slot

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source/faults"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// blockerPollInterval is how often the creation of a slot looks for the transaction that blocks it.
const blockerPollInterval = 5 * time.Second

// awaitedTransactionSQL returns the ID of the transaction that a process waits for, or "".
const awaitedTransactionSQL = `SELECT coalesce(max(transactionid::text), '') FROM pg_locks WHERE pid = $1::bigint AND NOT granted`

// Create is createSlot, and names the transactions that it waits for. It does
// not give up: each new attempt would wait for the transactions that have begun meanwhile.
func (s *Slot) Create(ctx context.Context, conn *pgx.Conn, replication *pgconn.PgConn) (pglogrepl.LSN, error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()

	creating, cancel := context.WithCancel(ctx)
	defer cancel()

	if pid := replication.PID(); s.Blocked != nil {
		watcher.Go(func() {
			defer s.Blocked(nil)
			var logged wait.ErrorDeduper
			for wait.For(creating, blockerPollInterval) {
				cause := whySlotCreationWaits(ctx, conn, pid)
				s.Blocked(cause)
				if logged.IsNewError(cause) {
					s.log.WarnContext(ctx, "the pipeline is waiting", "err", cause)
				}
			}
		})
	}

	return createSlot(ctx, replication, s.Name)
}

// whySlotCreationWaits returns nil if the process with this PID waits for no transaction.
func whySlotCreationWaits(ctx context.Context, conn *pgx.Conn, pid uint32) error {
	ctx, cancel := context.WithTimeout(ctx, server.CatalogTimeout)
	defer cancel()

	xid, err := server.QueryValue[string](ctx, conn, "finding out why the replication slot is not created yet", awaitedTransactionSQL, pid)
	if err != nil {
		return err
	}

	open, err := server.OpenTransactions(ctx, conn)
	for _, t := range open {
		if t.XID == xid {
			return faults.NewRetryableFault("the replication slot cannot be created until an open transaction ends: "+t.Holder,
				step.SQL(t.EndSQL()))
		}
	}
	return err
}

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
				step.SQL(awaited[0].EndSQL())))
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

// Advance moves the slot to the end of the WAL, and returns its new position. It has no timeout,
// because the server reads all the WAL in between, and each new attempt would start over.
func (s *Slot) Advance(ctx context.Context, conn *pgx.Conn) (end pglogrepl.LSN, err error) {
	err = server.WithSettings(ctx, conn, "SET LOCAL statement_timeout = 0", func() error {
		return conn.QueryRow(ctx, "SELECT end_lsn::text FROM pg_replication_slot_advance($1, pg_current_wal_lsn())", s.Name).Scan(&end)
	})
	return end, server.Classify(err, "moving slot "+s.Name+" to the end of the WAL")
}
