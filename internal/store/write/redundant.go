package write

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// hasDelayMessage reports whether d's version comes from a delay message: the second copy
// of a change, sent minutes later. Such versions are odd (see consumer.Version).
func hasDelayMessage(d *target.Document) bool { return d.Version%2 == 1 }

// isRedundantWrite reports whether the write for a delay message (the second copy of a
// message, sent minutes later) can be skipped. The target must have the same content, and at least
// the version of the first copy, which is d.Version-1.
//
// Equal content alone is not enough. If a row changes from A to B and back to A, a slow process may
// still be about to write B. The target ignores that write only if it has stored a higher version.
func isRedundantWrite(d *target.Document, stored target.Stored) bool {
	return stored.Version >= d.Version-1 && stored.Hash == target.Hash(d.Body)
}

// dropRedundantWrites removes from docs the delay messages that would change nothing in the
// target. Deletes are always kept, because the target must record their version.
//
// It looks the documents up with a cheap search first, and then fetches the remaining ones by ID.
// The search sees the target as of its last index refresh, so it can miss another process's recent
// write. That adds no risk: the same write could also arrive right after the check.
//
// A lookup only saves writes, so the documents are written if it fails, as while a shard is down.
func (w *Writer) dropRedundantWrites(ctx context.Context, docs []target.Document) []target.Document {
	reader, ok := w.cfg.Target.Reader.(target.VersionReader)
	if !ok {
		return docs
	}
	candidates := map[string]uint64{}
	for i := range docs {
		if d := &docs[i]; hasDelayMessage(d) && d.Body != nil {
			candidates[d.ID] = target.Hash(d.Body)
		}
	}
	if len(candidates) == 0 {
		return docs
	}
	stored, err := target.NewView(w.cfg.Target.Reader, w.cfg.Generation).MatchHashes(ctx, candidates)
	if err != nil {
		return docs
	}
	docs = slices.DeleteFunc(slices.Clone(docs), func(d target.Document) bool { return isRedundantWrite(&d, stored[d.ID]) })
	var unrefreshed []string
	for i := range docs {
		if _, candidate := candidates[docs[i].ID]; candidate {
			unrefreshed = append(unrefreshed, docs[i].ID)
		}
	}
	stored, _ = reader.DocumentVersions(ctx, w.cfg.Generation, unrefreshed)
	return slices.DeleteFunc(docs, func(d target.Document) bool { return isRedundantWrite(&d, stored[d.ID]) })
}
