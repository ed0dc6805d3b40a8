package write

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// ReplicaRecheckInterval is how often a scan rechecks that the read replica has caught up with
	// the primary. A scan that has fallen back to the primary retries the replica at the same
	// interval.
	ReplicaRecheckInterval = 30 * time.Second
	// MaxUrgentReplicaLag is how long urgent work waits for the replica before it reads the
	// primary.
	MaxUrgentReplicaLag = 5 * time.Second
	// ReplicaRetry is the pause before a read replica that has failed is tried again.
	ReplicaRetry = 5 * time.Second
	// ReplicaWarningTTL is how long the status keeps warning about the read replica after its
	// latest failure.
	ReplicaWarningTTL = 2 * time.Minute
	// maxReplicaOutage is how long scans wait for a read replica that keeps failing. They then read
	// the primary, or nothing would check the documents any more.
	maxReplicaOutage = 2 * time.Hour
)

// HasReplica reports whether a read replica is configured.
func (l *Loader) HasReplica() bool {
	_, ok := l.documents.(source.Replicated)
	return ok
}

// OnReplica waits until the read replica has replayed the primary's current position, and returns
// a loader that reads the replica alone.
func (l *Loader) OnReplica(ctx context.Context, timeout time.Duration) (*Loader, error) {
	replicated, ok := l.documents.(source.Replicated)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	documents, err := replicated.ReaderOnReplica(ctx, timeout)
	if err != nil {
		return nil, err
	}
	return l.from(documents), nil
}

// ReplicaFailure is the latest error from the source database's read replica.
type ReplicaFailure struct {
	err   error
	at    time.Time
	since time.Time // of the first failure after the last success
}

// IsLasting reports whether waiting for the replica is pointless. f may be nil.
func (f *ReplicaFailure) IsLasting() bool {
	return f != nil && (errors.Is(f.err, errors.ErrUnsupported) || f.at.Sub(f.since) >= maxReplicaOutage)
}

// ReplicaFailure returns the latest failure; nil while the read replica works.
func (l *Loader) ReplicaFailure() *ReplicaFailure { return l.replicaFailure.Load() }

// RecordReplicaSuccess ends an outage of the read replica.
func (l *Loader) RecordReplicaSuccess() { l.replicaFailure.Store(nil) }

// RecordReplicaFailure begins or prolongs an outage of the read replica.
func (l *Loader) RecordReplicaFailure(ctx context.Context, err error) {
	failure := &ReplicaFailure{err: err, at: time.Now(), since: time.Now()}
	if last := l.replicaFailure.Load(); last != nil {
		failure.since = last.since
	}
	if l.replicaFailure.Swap(failure) == nil {
		l.cfg.Logger.WarnContext(ctx, "the read replica cannot be used", "err", err)
	}
}

// ReplicaWarnings returns the warning that the status shows while the read replica cannot be used.
func (l *Loader) ReplicaWarnings() []kafkasync.Fault {
	failure := l.replicaFailure.Load()
	if failure == nil || time.Since(failure.at) > ReplicaWarningTTL {
		return nil
	}

	fault := kafkasync.Flatten(failure.err)
	what := "background passes are waiting for the read replica, and other passes read the primary"
	if failure.IsLasting() {
		what = "the read replica cannot be used, so all passes read the primary"
	}
	switch {
	case l.cfg.ReplicaLoads == LargeBatches:
		what += "; bulk loads also read the primary"
	case l.fallback.Load() != nil:
		what = "the read replica cannot be used, so documents are loaded from the primary"
	}
	return []kafkasync.Fault{{What: what, Err: errors.New(fault.What), Fix: fault.Fix, Steps: fault.Steps}}
}
