package store

import (
	"context"
	"slices"
)

// fromDelayMessage reports whether the newest message for a document is a delay message: see consumer.Version.
func fromDelayMessage(d *Document) bool { return d.Version%2 == 1 }

// redundant reports whether the write of a delay message would change nothing. An equal hash is not enough: a slow writer may still hold
// a value that the row had in between, and only the version of the instant message refuses that write.
func redundant(d *Document, stored Stored) bool {
	return stored.Version >= d.Version-1 && stored.Hash == Hash(d.Body)
}

// withoutRedundant returns the documents that have to be written. A delete always is, because it leaves its version in the target.
func (f *fill) withoutRedundant(ctx context.Context, docs []Document) ([]Document, error) {
	reader, ok := f.target.Reader.(VersionReader)
	if !ok {
		return docs, nil
	}
	candidate := func(d *Document) bool { return fromDelayMessage(d) && d.Body != nil }
	var ids []string
	for i := range docs {
		if candidate(&docs[i]) {
			ids = append(ids, docs[i].ID)
		}
	}
	if len(ids) == 0 {
		return docs, nil
	}
	stored, err := reader.Versions(ctx, f.name, ids)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(slices.Clone(docs), func(d Document) bool { return candidate(&d) && redundant(&d, stored[d.ID]) }), nil
}
