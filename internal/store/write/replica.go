package write

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/source"
)

// ForBatch returns the loader for a batch of n documents whose commits are visible.
//
// The replica must first replay a position that is taken from the primary now. It is then at least
// as new as a load from the primary would have been, so the batch's versions stay valid.
func (l *Loader) ForBatch(ctx context.Context, n int) *Loader {
	replicated, ok := l.documents.(source.Replicated)
	// A small batch costs the primary little more than checking the replica's position would.
	if !ok || !l.cfg.ReplicaLoads || n <= pace.Small {
		return l
	}

	// Edits wait behind the batch, so do not wait for a replica that has just failed.
	retry := ReplicaRetry
	if l.cfg.Leader.CachedState().Throttled { // the leader may still see it lag
		retry = ReplicaRecheckInterval
	}
	if failure := l.replicaFailure.Load(); failure != nil && time.Since(failure.at) < retry {
		return l
	}

	replica, err := replicated.ReaderOnReplica(ctx, MaxUrgentReplicaLag)
	if err != nil {
		if ctx.Err() == nil {
			l.RecordReplicaFailure(ctx, err)
		}
		return l
	}
	return l.from(&confirmedReplica{Documents: replica, primary: l})
}

// confirmedReplica loads documents from a replica, and the ones that it does not return from the
// primary. A replication filter therefore cannot delete or reject a document.
type confirmedReplica struct {
	source.Documents

	primary *Loader
}

func (r *confirmedReplica) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	loaded := make([]bool, len(keys))
	var stopped error
	failed := r.Documents.Load(ctx, keys, func(i int, fields []source.Field, rejected error) error {
		loaded[i] = rejected == nil
		if loaded[i] {
			stopped = each(i, fields, nil)
		}
		return stopped
	})
	switch {
	case stopped != nil:
		return stopped
	case failed != nil:
		err := r.primary.documents.Load(ctx, keys, each)
		if err == nil { // otherwise the replica is not to blame
			r.primary.RecordReplicaFailure(ctx, failed)
		}
		return err
	}

	r.primary.RecordReplicaSuccess()
	if !slices.Contains(loaded, false) {
		return nil
	}

	var missing []string
	var indexes []int
	for i, key := range keys {
		if !loaded[i] {
			missing = append(missing, key)
			indexes = append(indexes, i)
		}
	}
	return r.primary.documents.Load(ctx, missing, func(i int, fields []source.Field, rejected error) error {
		return each(indexes[i], fields, rejected)
	})
}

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
	if l.cfg.ReplicaLoads {
		what += "; bulk loads also read the primary"
	}
	return []kafkasync.Fault{{What: what, Err: errors.New(fault.What), Fix: fault.Fix}}
}
