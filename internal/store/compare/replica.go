package compare

import (
	"context"
	"errors"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// maxReplicaLag is how long a scan that is not urgent waits for the read replica to catch up.
const maxReplicaLag = 30 * time.Second

// replicaScan is the state of a scan's use of a read replica. The replica is used only to find
// mismatched documents. Those are reloaded from the primary before they are counted, written or
// deleted.
type replicaScan struct {
	// mayWait reports what to do while the replica is down or lags: wait for it (true), or read the
	// primary (false). It is nil if the scan never uses the replica.
	mayWait func() bool
	reader  *write.Loader // loads the documents from the replica; nil after a failure
	renewAt time.Time
	used    bool // the scan's count of documents comes partly from the replica
}

// queryPreferringReplica runs a throttled query on the read replica if possible, and otherwise on
// the primary. The callback step runs the query. It must use the loader that it is passed,
// which reads from the chosen server. step may be called several times, and must not write.
func (s *scan) queryPreferringReplica(ctx context.Context, step func(ctx context.Context, from *write.Loader) (rows int, err error)) error {
	runOn := func(from *write.Loader) error {
		return s.runThrottledQuery(ctx, func(ctx context.Context) (int, error) { return step(ctx, from) })
	}

	r := &s.replica
	for s.cfg.Loader.HasReplica() && r.mayWait != nil {
		waits := r.mayWait() && !s.cfg.Loader.ReplicaFailure().IsLasting()
		if r.reader == nil && !waits && time.Now().Before(r.renewAt) {
			break
		}

		err := s.awaitReplicaCatchUp(ctx, waits)
		if err == nil {
			err = runOn(r.reader)
		}
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil:
			r.used = true
			s.cfg.Loader.RecordReplicaSuccess()
			return nil
		case errors.As(err, new(*source.QueryError)) && s.cfg.Loader.ReplicaFailure() == nil:
			// Blame the replica only if the query works on the primary. Otherwise a background scan
			// would wait forever for a replica that is healthy.
			if err := runOn(s.cfg.Loader); err != nil {
				return err
			}
		}

		r.reader = nil
		r.renewAt = time.Now().Add(write.ReplicaRecheckInterval)
		s.cfg.Loader.RecordReplicaFailure(ctx, err)
		if waits && !wait.For(ctx, write.ReplicaRetry) {
			return context.Cause(ctx)
		}
	}

	return runOn(s.cfg.Loader)
}

// awaitReplicaCatchUp reads the primary's current log position, and waits until the replica has
// replayed it. It does so at a scan's first query, and then every write.ReplicaRecheckInterval. The
// replica therefore has every change that was committed before the scan began.
func (s *scan) awaitReplicaCatchUp(ctx context.Context, waits bool) error {
	r := &s.replica
	if r.reader != nil && time.Now().Before(r.renewAt) {
		return nil
	}

	timeout := write.MaxUrgentReplicaLag
	if waits {
		timeout = maxReplicaLag
	}
	reader, err := s.cfg.Loader.OnReplica(ctx, timeout)
	if err != nil {
		return err
	}

	r.reader = reader
	r.renewAt = time.Now().Add(write.ReplicaRecheckInterval)
	return nil
}
