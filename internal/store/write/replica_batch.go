package write

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// ReplicaLoads says which batches of messages are loaded from the read replica.
type ReplicaLoads int

// The values of ReplicaLoads.
const (
	NoBatches    ReplicaLoads = iota
	LargeBatches              // "bulk_loads: replica"
	AllBatches                // "loads: replica"
)

const (
	// maxReplicaWait is how long a batch waits for a lagging replica with AllBatches. A replica
	// lags when the primary is busiest, which is the worst time to move the load there.
	maxReplicaWait = 30 * time.Second
	// maxFallbackWait replaces maxReplicaWait until the replica works again. Otherwise a replica
	// that has stopped would hold up the store for half of the time.
	maxFallbackWait = time.Second
	// maxMarkAge is the age at which a mark is replaced. It leaves the rest of
	// target.MaxLoadToWriteDelay for the load.
	maxMarkAge = target.MaxLoadToWriteDelay * 3 / 4
	// markLead is how early a batch asks for a mark, so as not to miss it by a hair.
	markLead = 2 * time.Millisecond
)

// ForBatch returns the loader for a batch of n documents whose commits are visible. A loader that
// is on the replica already returns itself. Only one goroutine may use the result.
//
// The replica must first replay a position that is taken from the primary now, the mark. It is then
// at least as new as a load from the primary would have been, so the batch's versions stay valid.
func (l *Loader) ForBatch(ctx context.Context, n int) *Loader {
	if l.cfg.ReplicaLoads == AllBatches {
		return l.AtNextMark(ctx)
	}

	replicated, ok := l.documents.(source.Replicated)
	// A small batch costs the primary little more than a mark of its own would.
	if !ok || l.cfg.ReplicaLoads == NoBatches || n <= pace.Small {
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

	began := time.Now()
	replica, err := replicated.ReaderOnReplica(ctx, MaxUrgentReplicaLag)
	if err != nil {
		l.recordFallback(ctx, err)
		return l
	}
	return l.forReplicaBatch(replica, began)
}

// AtNextMark is ForBatch with AllBatches, and otherwise returns l.
func (l *Loader) AtNextMark(ctx context.Context) *Loader {
	from, _ := l.atNextMark(ctx, nil) // only commits can cause an error
	return from
}

// atNextMark returns l if the primary is to be used. Its only error is source.ErrNotVisible.
func (l *Loader) atNextMark(ctx context.Context, commits []source.Commit) (*Loader, error) {
	replicated, ok := l.marked()
	if !ok {
		return l, nil
	}

	timeout := maxReplicaWait
	if l.fallback.Load() != nil {
		timeout = maxFallbackWait
	}

	began := time.Now()
	done := l.cfg.Meter.waitFor(record.OnReplica)
	replica, err := replicated.ReaderAtNextMark(ctx, commits, timeout)
	done()

	switch {
	case errors.Is(err, source.ErrNotVisible):
		return l, err
	case err != nil:
		l.recordFallback(ctx, err)
		return l, nil
	}

	l.replicaWait.Store(int64(time.Since(began)))
	return l.forReplicaBatch(replica, began), nil
}

// marked returns the source of shared marks, if the next batch is to use one.
func (l *Loader) marked() (source.Replicated, bool) {
	if failure := l.fallback.Load(); failure != nil && time.Since(failure.at) < ReplicaRecheckInterval {
		return nil, false
	}

	replicated, ok := l.documents.(source.Replicated)
	return replicated, ok && l.cfg.ReplicaLoads == AllBatches
}

// AwaitMarkTime waits until AtNextMark would read its mark with hardly any wait, or ctx ends.
func (l *Loader) AwaitMarkTime(ctx context.Context) {
	if replicated, ok := l.marked(); ok {
		wait.For(ctx, time.Until(replicated.NextMarkTime().Add(-markLead)))
	}
}

// recordFallback records why a batch has read the primary instead of the replica.
func (l *Loader) recordFallback(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}

	l.RecordReplicaFailure(ctx, err)
	if l.cfg.ReplicaLoads == AllBatches {
		l.fallback.Store(&ReplicaFailure{err: err, at: time.Now()})
		l.replicaWait.Store(0)
	}
}

// ReplicaWait returns how long the last batch has waited for a shared mark and its replay.
func (l *Loader) ReplicaWait() time.Duration { return time.Duration(l.replicaWait.Load()) }

// ReplicaUse returns the state for the status; nil without AllBatches.
func (l *Loader) ReplicaUse() *record.ReplicaUse {
	if l.cfg.ReplicaLoads != AllBatches {
		return nil
	}

	use := &record.ReplicaUse{WaitSeconds: l.ReplicaWait().Seconds()}
	if failure := l.fallback.Load(); failure != nil {
		use.Fallback = record.Truncate(kafkasync.Flatten(failure.err).What, record.MaxReasonBytes)
	}
	return use
}

// forReplicaBatch returns a loader for a replica whose mark was read after a time.
func (l *Loader) forReplicaBatch(replica source.Documents, markedAfter time.Time) *Loader {
	batch := &replicaBatch{Documents: replica, primary: l, markedAfter: markedAfter}

	from := l.from(batch)
	from.batch = batch
	return from
}

// renewOldMark moves the loader of a long batch to a new mark, or to the primary.
func (l *Loader) renewOldMark(ctx context.Context) {
	if l.batch != nil && l.batch.age() > maxMarkAge {
		*l = *l.batch.primary.ForBatch(ctx, MaxKeys)
	}
}

// replicaBatch loads documents from a replica, and the ones that it does not return from the
// primary. A replication filter therefore cannot delete or reject a document.
type replicaBatch struct {
	source.Documents

	primary     *Loader
	markedAfter time.Time
	hasFailed   bool // the rest of the batch reads the primary
}

// age returns how old the replica's rows may be, by the wall clock.
func (b *replicaBatch) age() time.Duration { return time.Now().Round(0).Sub(b.markedAfter) }

func (b *replicaBatch) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if b.hasFailed {
		return b.primary.documents.Load(ctx, keys, each)
	}

	loaded := make([]bool, len(keys))
	var stopped error
	failed := b.Documents.Load(ctx, keys, func(i int, fields []source.Field, rejected error) error {
		loaded[i] = rejected == nil
		if loaded[i] {
			stopped = each(i, fields, nil)
		}
		return stopped
	})
	switch {
	case stopped != nil:
		return stopped
	case errors.Is(failed, source.ErrLargeRow):
		return failed
	case failed != nil:
		b.hasFailed = true
		err := b.primary.documents.Load(ctx, keys, each)
		if err == nil { // otherwise the replica is not to blame
			b.primary.recordFallback(ctx, failed)
		}
		return err
	}

	b.primary.RecordReplicaSuccess()
	b.primary.fallback.Store(nil)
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
	return b.primary.documents.Load(ctx, missing, func(i int, fields []source.Field, rejected error) error {
		return each(indexes[i], fields, rejected)
	})
}
