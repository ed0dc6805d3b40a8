package store

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// replicaRenewal is how often a scan requires its read replica to catch up with the primary
	// again, and how often a scan that reads the primary tries the replica again.
	replicaRenewal = 30 * time.Second
	// How long the read replica may take to catch up with the primary, for a scan that waits for
	// the replica and for a scan that can read the primary.
	maxReplicaLag, maxUrgentReplicaLag = 30 * time.Second, 5 * time.Second
	// replicaRetry is the pause after a failure, for a scan that waits for the replica.
	replicaRetry = 5 * time.Second
	// replicaWarningTTL is how long status shows a failure that no scan has seen again.
	replicaWarningTTL = 2 * time.Minute
)

// replicaScan is a scan's use of the read replica. The replica only finds documents that seem to
// differ: they are loaded from the primary before they are counted, written or deleted.
type replicaScan struct {
	// mayWait reports whether the scan waits for an unusable replica, instead of reading the
	// primary. It is nil if the scan reads only the primary.
	mayWait func() bool
	reader  *generation // a copy of the generation that loads from the replica; nil after a failure
	renewAt time.Time
	used    bool // the scan's count of documents comes partly from the replica
}

// replicaFailure is the latest failure of a generation's read replica.
type replicaFailure struct {
	err error
	at  time.Time
}

// queryPreferringReplica runs a step of the comparison at the scan's pace, on the replica if
// possible. The step may run several times, and must not write.
func (s *scan) queryPreferringReplica(ctx context.Context, step func(from *generation) (rows int, err error)) error {
	r := &s.replica
	for replicated, ok := s.generation.documents.(source.Replicated); ok && r.mayWait != nil; {
		waits := r.mayWait()
		if r.reader == nil && !waits && time.Now().Before(r.renewAt) {
			break
		}
		err := s.awaitReplicaCatchUp(ctx, replicated, waits)
		if err == nil {
			err = s.runThrottledQuery(ctx, func() (int, error) { return step(r.reader) })
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
			r.used = true
			s.generation.replicaFailure.Store(nil)
			return nil
		}
		r.reader, r.renewAt = nil, time.Now().Add(replicaRenewal)
		if s.generation.replicaFailure.Swap(&replicaFailure{err, time.Now()}) == nil {
			s.generation.store.cfg.Logger.WarnContext(ctx, "the read replica cannot be used", "err", err)
		}
		if waits && !wait.For(ctx, replicaRetry) {
			return context.Cause(ctx)
		}
	}
	return s.runThrottledQuery(ctx, func() (int, error) { return step(s.generation) })
}

// awaitReplicaCatchUp waits until the replica has replayed the primary's current position, unless
// the scan has a recent one. A scan's first position is read after the scan began, so the replica
// cannot hide a change that the scan has to find.
func (s *scan) awaitReplicaCatchUp(ctx context.Context, replicated source.Replicated, waits bool) error {
	r, f := &s.replica, s.generation
	if r.reader != nil && time.Now().Before(r.renewAt) {
		return nil
	}
	timeout := maxUrgentReplicaLag
	if waits {
		timeout = maxReplicaLag
	}
	documents, err := replicated.OnReplica(ctx, timeout)
	if err != nil {
		return err
	}
	r.reader, r.renewAt = newGeneration(f.store, &record.Generation{Name: f.name, Definition: f.def}, f.cancel), time.Now().Add(replicaRenewal)
	r.reader.documents = documents
	r.reader.docsPerLoad.Store(f.docsPerLoad.Load())
	return nil
}

// replicaWarnings returns the warning for status while the read replica cannot be used.
func (f *generation) replicaWarnings() []kafkasync.Fault {
	failure := f.replicaFailure.Load()
	if failure == nil || time.Since(failure.at) > replicaWarningTTL {
		return nil
	}
	doing, fault := kafkasync.FaultOf(failure.err)
	what := "background passes are waiting for the read replica, and other passes read the primary: " + doing + fault.Summary()
	return []kafkasync.Fault{{What: truncateText(what, maxErrorBytes), Fix: fault.Fix}}
}

// mayWaitForReplica reports whether the pass may wait for an unusable replica: it is a background
// pass that neither the store nor a 'store wait' depends on.
func (p *reconcilePass) mayWaitForReplica() bool {
	return p.stored.IsBackground() && p.generation.stateFromLeader().Passes.Regular == "" && p.generation.store.answer.Load().Hurry < p.stored.ID
}

// recountOnPrimary counts the documents on the primary before the delete guard withholds a delete.
// The guard assumes that each document that the table scan has not seen will be deleted, but the
// replica may only have lacked the latest inserts.
func (p *reconcilePass) recountOnPrimary(ctx context.Context) error {
	if !p.walked || !p.replica.used {
		return nil
	}
	var deletes, count int64
	for _, one := range p.suspects {
		if !one.want.exists {
			deletes++
		}
	}
	if deletes == 0 || p.mayDelete(deletes, 0) {
		return nil
	}
	for page, first := (tablePage{}), true; first || page.next != ""; first = false {
		cursor := page.next
		if err := p.runThrottledQuery(ctx, func() (int, error) { return page.load(ctx, p.generation, cursor) }); err != nil {
			return err
		}
		for _, one := range page.pairs {
			if one.want.exists {
				count++
			}
		}
	}
	p.progress.Checked, p.replica.used = count, false
	return nil
}
