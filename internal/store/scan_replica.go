package store

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// replicaRecheckInterval is how often a scan rechecks that the read replica has caught up with
	// the primary. A scan that has fallen back to the primary retries the replica at the same
	// interval.
	replicaRecheckInterval = 30 * time.Second
	// maxReplicaLag is how long a scan that is not urgent waits for the read replica to catch up
	// with the primary. An urgent scan waits only for maxUrgentReplicaLag, and then reads the
	// primary.
	maxReplicaLag, maxUrgentReplicaLag = 30 * time.Second, 5 * time.Second
	// replicaRetry is how long a table scan that is not urgent pauses before it retries a read
	// replica that has failed.
	replicaRetry = 5 * time.Second
	// replicaWarningTTL is how long the status keeps warning about the read replica after its
	// latest failure.
	replicaWarningTTL = 2 * time.Minute
	// maxReplicaOutage is how long scans wait for a read replica that keeps failing. They then read
	// the primary, or nothing would check the documents any more.
	maxReplicaOutage = 2 * time.Hour
)

// replicaScan is the state of a scan's use of a read replica. The replica is used only to find
// mismatched documents. Those are reloaded from the primary before they are counted, written or
// deleted.
type replicaScan struct {
	// mayWait reports what to do while the replica is down or lags: wait for it (true), or read the
	// primary (false). It is nil if the scan never uses the replica.
	mayWait func() bool
	reader  *loader // loads the documents from the replica; nil after a failure
	renewAt time.Time
	used    bool // the scan's count of documents comes partly from the replica
}

// replicaFailure is the latest error from the source database's read replica.
type replicaFailure struct {
	err   error
	at    time.Time
	since time.Time // of the first failure after the last success
}

// isLasting reports whether waiting for the replica is pointless. f may be nil.
func (f *replicaFailure) isLasting() bool {
	return f != nil && (errors.Is(f.err, errors.ErrUnsupported) || f.at.Sub(f.since) >= maxReplicaOutage)
}

func (gen *generation) recordReplicaFailure(ctx context.Context, err error) {
	failure := &replicaFailure{err: err, at: time.Now(), since: time.Now()}
	if last := gen.replicaFailure.Load(); last != nil {
		failure.since = last.since
	}
	if gen.replicaFailure.Swap(failure) == nil {
		gen.store.cfg.Logger.WarnContext(ctx, "the read replica cannot be used", "err", err)
	}
}

// queryPreferringReplica runs a throttled query on the read replica if possible, and otherwise on
// the primary. The callback step runs the query. It must use the loader that it is passed,
// which reads from the chosen server. step may be called several times, and must not write.
func (s *scan) queryPreferringReplica(ctx context.Context, step func(ctx context.Context, from *loader) (rows int, err error)) error {
	r := &s.replica
	for replicated, ok := s.generation.loader.documents.(source.Replicated); ok && r.mayWait != nil; {
		waits := r.mayWait() && !s.generation.replicaFailure.Load().isLasting()
		if r.reader == nil && !waits && time.Now().Before(r.renewAt) {
			break
		}
		err := s.awaitReplicaCatchUp(ctx, replicated, waits)
		if err == nil {
			err = s.runThrottledQuery(ctx, func(ctx context.Context) (int, error) { return step(ctx, r.reader) })
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
			r.used = true
			s.generation.replicaFailure.Store(nil)
			return nil
		case errors.As(err, new(*source.QueryError)) && s.generation.replicaFailure.Load() == nil:
			// Blame the replica only if the query works on the primary. Otherwise a background scan
			// would wait forever for a replica that is healthy.
			if err := s.runThrottledQuery(ctx, func(ctx context.Context) (int, error) { return step(ctx, s.generation.loader) }); err != nil {
				return err
			}
		}
		r.reader, r.renewAt = nil, time.Now().Add(replicaRecheckInterval)
		s.generation.recordReplicaFailure(ctx, err)
		if waits && !wait.For(ctx, replicaRetry) {
			return context.Cause(ctx)
		}
	}
	return s.runThrottledQuery(ctx, func(ctx context.Context) (int, error) { return step(ctx, s.generation.loader) })
}

// awaitReplicaCatchUp reads the primary's current log position, and waits until the replica has
// replayed it. It does so at a scan's first query, and then every replicaRecheckInterval. The
// replica therefore has every change that was committed before the scan began.
func (s *scan) awaitReplicaCatchUp(ctx context.Context, replicated source.Replicated, waits bool) error {
	r, gen := &s.replica, s.generation
	if r.reader != nil && time.Now().Before(r.renewAt) {
		return nil
	}
	timeout := maxUrgentReplicaLag
	if waits {
		timeout = maxReplicaLag
	}
	documents, err := replicated.ReaderOnReplica(ctx, timeout)
	if err != nil {
		return err
	}
	r.reader, r.renewAt = gen.loader.from(documents), time.Now().Add(replicaRecheckInterval)
	return nil
}

// replicaWarnings returns the warning that the status shows while the read replica cannot be used.
func (gen *generation) replicaWarnings() []kafkasync.Fault {
	failure := gen.replicaFailure.Load()
	if failure == nil || time.Since(failure.at) > replicaWarningTTL {
		return nil
	}
	doing, fault := kafkasync.FaultOf(failure.err)
	what := "background passes are waiting for the read replica, and other passes read the primary: " + doing + fault.Summary()
	if failure.isLasting() {
		what = "the read replica cannot be used, so all passes read the primary: " + doing + fault.Summary()
	}
	if gen.store.cfg.ReplicaLoads {
		what += "; bulk loads also read the primary"
	}
	return []kafkasync.Fault{{What: truncateText(what, maxErrorBytes), Fix: fault.Fix}}
}

// recountDocumentsOnPrimary counts the query's documents on the primary, if the count from the
// replica would trip the delete guard. The replica may lack the latest inserts. The limit
// would mistake the documents of those rows for documents to delete.
func (p *reconciliation) recountDocumentsOnPrimary(ctx context.Context) error {
	if !p.tableScanned || !p.replica.used {
		return nil
	}
	var deletes, count int64
	for _, one := range p.suspects {
		if !one.want.exists {
			deletes++
		}
	}
	if deletes == 0 || p.passesDeleteGuard(deletes, 0) {
		return nil
	}
	for page, first := (tablePage{}), true; first || page.next != ""; first = false {
		cursor := page.next
		if err := p.runThrottledQuery(ctx, func(ctx context.Context) (int, error) { return page.load(ctx, p.generation.loader, cursor) }); err != nil {
			return err
		}
		for _, one := range page.comparisons {
			if one.want.exists {
				count++
			}
		}
	}
	p.progress.Checked, p.replica.used = count, false
	return nil
}
