package store

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

// retryInterval is how often rejected documents are retried, in case the mapping was fixed.
const retryInterval = 10 * time.Minute

// retrier is the task that writes a generation's rejected documents again.
type retrier struct {
	gen *generation

	lookedAt time.Time
	// isConfirmed holds the rejections of the last look, and whether each was retried since it was
	// listed.
	isConfirmed map[string]bool
}

// rewriteRejectedDocuments reloads and rewrites all of them every retryInterval, and some sooner.
func (r *retrier) rewriteRejectedDocuments(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if len(known.Rejected) == 0 {
		r.isConfirmed = nil
		return nil
	}
	if answer.Now.Sub(known.Retried) < retryInterval {
		return r.rewriteDoubtful(ctx, known)
	}

	if err := r.gen.rewriteDocuments(ctx, slices.Sorted(maps.Keys(known.Rejections()))); err != nil {
		return err
	}
	return r.gen.leader.Send(ctx, record.Event{Generation: r.gen.name, Retried: true})
}

// rewriteDoubtful rewrites the documents that were rejected because each write failed, and each
// other one once. Its rejection may be outdated: A reports it, the partition moves to B, and B
// writes the corrected row before it has heard of the rejection, and so does not withdraw it.
func (r *retrier) rewriteDoubtful(ctx context.Context, known *record.Generation) error {
	if time.Since(r.lookedAt) < write.FailingFor {
		return nil
	}
	defer func() { r.lookedAt = time.Now() }()

	ids := write.FailingIDs(known)
	isConfirmed := map[string]bool{}
	for id := range known.Rejections() {
		confirmed, seen := r.isConfirmed[id]
		if seen && !confirmed {
			ids = append(ids, id)
		}
		isConfirmed[id] = seen
	}

	if len(ids) > 0 {
		if err := r.gen.rewriteDocuments(ctx, slicesx.SortedSet(ids)); err != nil {
			return err
		}
	}
	r.isConfirmed = isConfirmed
	return nil
}
