package source

import (
	"context"
	"errors"
	"slices"
	"sync"
)

// Continuity is what a server has proved about the changes that the pipeline has published.
type Continuity uint8

// The zero value proves nothing, so a case that a source overlooks stops the pipeline.
const (
	// Unproven is any other server, such as an old primary or an old copy.
	Unproven Continuity = iota
	// Related is a server that had the pipeline's position of some minutes ago, but cannot send all
	// that follows the checkpoint. The pipeline resumes at the server's position, with a gap.
	Related
	// Forked is a server that lacks only the last published commits, or may lack them. The pipeline
	// resumes at the fork, and repairs their rows.
	Forked
	// Continuous is a server that has all published commits, and can send what follows.
	Continuous
)

// Verdict is a source's answer about the server on which a stream is about to open.
type Verdict struct {
	Continuity Continuity
	Err        error // why the server is only Related, or Unproven
	// Moved is set if the server is not the one that was read. Stores load rows from the primary,
	// so they may hold values of lost commits even if none of those was published.
	Moved bool
}

// FailoverState is implemented by the CaptureState of a running pipeline.
type FailoverState interface {
	// ReconcileStores requests a pass for each store of the pipeline.
	ReconcileStores(ctx context.Context) error
	// TruncatedTables returns the tables for which a truncate was published in the last minutes.
	TruncatedTables() []string
}

const (
	causeLostCommits  = "a failover may have lost transactions that were already published, and this table has no delay messages to correct them (delay: 0)"
	causeLostTruncate = "a failover may have undone a truncate that was already published"
)

// Apply acts on the verdict, and returns nil if the stream may open. at is the checkpoint. For a
// Related server, the error is a LostError, from which the supervisor recovers.
func (v Verdict) Apply(ctx context.Context, state CaptureState, selector Selector, at Position) error {
	switch {
	case v.Continuity == Continuous && !v.Moved:
		return nil
	case v.Continuity == Continuous, v.Continuity == Forked:
		return v.repairLostCommits(ctx, state, selector, at)
	case v.Err == nil:
		return errors.New("the server has not proved that it continues the pipeline's history")
	case v.Continuity == Related && !IsLostLog(v.Err):
		return WrapInLostError(v.Err)
	}
	return v.Err
}

// repairLostCommits repairs what delay messages cannot. They reload single rows, which undoes no
// truncate, and they do not find a document through a joined row that is gone.
func (v Verdict) repairLostCommits(ctx context.Context, state CaptureState, selector Selector, at Position) error {
	var truncated []string
	if pipeline, ok := state.(FailoverState); ok {
		if err := pipeline.ReconcileStores(ctx); err != nil {
			return err
		}
		truncated = pipeline.TruncatedTables()
	}

	if v.Continuity == Continuous {
		return nil
	}

	var gaps []Gap
	covered := state.CapturedTables()
	for _, c := range covered {
		switch {
		case c.Until != "": // it gets a gap when its capture resumes
		case !selector.HasDelay(c.Table):
			gaps = append(gaps, Gap{Table: c.Table, To: at, Cause: causeLostCommits})
		case slices.Contains(truncated, c.Table):
			gaps = append(gaps, Gap{Table: c.Table, To: at, Cause: causeLostTruncate})
		}
	}

	if len(gaps) == 0 {
		return nil
	}
	return state.SaveCapturedTables(ctx, covered, gaps)
}

// ReadAhead remembers a position that no published change follows. Messages run ahead of the
// checkpoint, so a server that has the checkpoint may still lack published commits. Only the node
// that published them knows. The zero value knows nothing.
type ReadAhead[P any] struct {
	mu    sync.Mutex
	epoch uint64
	known bool
	last  P
}

// Begin is called at each attempt to open a stream. known is false if another node may have run the
// pipeline since the last call of Set; the source must then assume lost commits after a failover.
func (r *ReadAhead[P]) Begin(lease Lease) (last P, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.known = r.known && lease.HeldSinceEpoch() <= r.epoch
	r.epoch = lease.LeaseEpoch()
	return r.last, r.known
}

// Set records a position that no change published so far follows.
func (r *ReadAhead[P]) Set(p P) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = p
	r.known = true
}
