package store

import (
	"context"
	"slices"
)

// isFromDelayedRedelivery reports whether the newest message for a document is a delay message (the
// second copy of a change, sent minutes later): see consumer.Version.
func isFromDelayedRedelivery(d *Document) bool { return d.Version%2 == 1 }

// redundant reports whether writing a delay message's document would change nothing. An equal hash
// is not enough: a slow writer may still hold an intermediate value of the row, and the target
// rejects that write only if it has the version of the original, undelayed message.
func redundant(d *Document, stored Stored) bool {
	return stored.Version >= d.Version-1 && stored.Hash == Hash(d.Body)
}

// dropRedundantWrites returns the documents that must be written. Deletes are always written,
// because they leave their version in the target.
//
// The target's last refresh is recent enough to skip a write: a write that has landed since then
// could just as well land after this check.
func (f *generation) dropRedundantWrites(ctx context.Context, docs []Document) ([]Document, error) {
	reader, ok := f.target.Reader.(VersionReader)
	if !ok {
		return docs, nil
	}
	candidates := map[string]uint64{}
	for i := range docs {
		if d := &docs[i]; isFromDelayedRedelivery(d) && d.Body != nil {
			candidates[d.ID] = Hash(d.Body)
		}
	}
	if len(candidates) == 0 {
		return docs, nil
	}
	stored, err := f.findByHash(ctx, candidates)
	if err != nil {
		return nil, err
	}
	docs = slices.DeleteFunc(slices.Clone(docs), func(d Document) bool { return redundant(&d, stored[d.ID]) })
	var unrefreshed []string
	for i := range docs {
		if _, candidate := candidates[docs[i].ID]; candidate {
			unrefreshed = append(unrefreshed, docs[i].ID)
		}
	}
	stored, err = reader.Versions(ctx, f.name, unrefreshed)
	return slices.DeleteFunc(docs, func(d Document) bool { return redundant(&d, stored[d.ID]) }), err
}
