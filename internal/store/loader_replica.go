package store

import (
	"context"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// loaderFor returns the loader for a batch of n documents whose commits are visible.
//
// The replica must first replay a position that is taken from the primary now. It is then at least
// as new as a load from the primary would have been, so the batch's versions stay valid.
func (gen *generation) loaderFor(ctx context.Context, n int) *loader {
	replicated, ok := gen.loader.documents.(source.Replicated)
	// A small batch costs the primary little more than checking the replica's position would.
	if !ok || !gen.store.cfg.ReplicaLoads || n <= maxSmall {
		return gen.loader
	}
	// Edits wait behind the batch, so do not wait for a replica that has just failed.
	retry := replicaRetry
	if gen.store.answer.Load().Throttled { // the leader may still see it lag
		retry = replicaRecheckInterval
	}
	if failure := gen.replicaFailure.Load(); failure != nil && time.Since(failure.at) < retry {
		return gen.loader
	}
	replica, err := replicated.ReaderOnReplica(ctx, maxUrgentReplicaLag)
	if err != nil {
		if ctx.Err() == nil {
			gen.recordReplicaFailure(ctx, err)
		}
		return gen.loader
	}
	return gen.loader.from(&confirmedReplica{Documents: replica, gen: gen})
}

// learnFrom keeps the measurements of a loader that loaderFor has returned.
func (l *loader) learnFrom(other *loader) {
	if other != l {
		l.docsPerLoad.Store(other.docsPerLoad.Load())
		l.loadDuration.Add(other.loadDuration.Load())
	}
}

// confirmedReplica loads documents from a replica, and the ones that it does not return from the
// primary. A replication filter therefore cannot delete or reject a document.
type confirmedReplica struct {
	source.Documents

	gen *generation
}

func (r *confirmedReplica) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	loaded := make([]bool, len(keys))
	var stopped error
	failed := r.Documents.Load(ctx, keys, func(i int, fields []source.Field, refused error) error {
		if loaded[i] = refused == nil; loaded[i] {
			stopped = each(i, fields, nil)
		}
		return stopped
	})
	switch {
	case stopped != nil:
		return stopped
	case failed != nil:
		err := r.gen.loader.documents.Load(ctx, keys, each)
		if err == nil { // otherwise the replica is not to blame
			r.gen.recordReplicaFailure(ctx, failed)
		}
		return err
	}
	if r.gen.replicaFailure.Store(nil); !slices.Contains(loaded, false) {
		return nil
	}
	var missing []string
	var indexes []int
	for i, key := range keys {
		if !loaded[i] {
			missing, indexes = append(missing, key), append(indexes, i)
		}
	}
	return r.gen.loader.documents.Load(ctx, missing, func(i int, fields []source.Field, refused error) error { return each(indexes[i], fields, refused) })
}
