package store

import (
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// comparison holds two states of one document: as the query returns it, and as the target has it.
type comparison struct{ want, got documentState }

// changedByOtherProgram reports whether another program has written or changed the document.
func (p comparison) changedByOtherProgram() bool { return p.got.exists && p.got.hash == 0 }

type documentState struct {
	exists bool
	hash   uint64
}

// rejectedHash is the placeholder hash of a document that cannot be built. Real hashes are odd (see
// Hash), so such a document never matches the target's copy.
const rejectedHash = 2

func stateOfLoadedDocument(d *target.Document, rejected map[string]error) documentState {
	switch {
	case rejected[d.ID] != nil:
		return documentState{exists: true, hash: rejectedHash}
	case d.Body != nil:
		return documentState{exists: true, hash: target.Hash(d.Body)}
	}
	return documentState{}
}

// loadExpectedHashes runs the store's query for the given IDs, and returns comparisons in which
// only the field want is set.
func (l *loader) loadExpectedHashes(ctx context.Context, ids []string) (map[string]comparison, error) {
	pairs := make(map[string]comparison, len(ids))
	return pairs, l.loadDocumentsFromDB(ctx, newDocumentsWithVersion(ids, 0), func(loaded []target.Document, rejected map[string]error) error {
		for i := range loaded {
			pairs[loaded[i].ID] = comparison{want: stateOfLoadedDocument(&loaded[i], rejected)}
		}
		return nil
	})
}

// targetReader reads one generation from the target, in the cheapest way that the target supports.
type targetReader struct {
	target.Reader // nil for a write-only target
	name          string
}

// readTargetHashes reads each document's hash from the target, and stores it in the document's
// comparison, next to the hash of the query's result.
func (r *targetReader) readTargetHashes(ctx context.Context, pairs map[string]comparison) error {
	want := make(map[string]uint64, len(pairs))
	for id, p := range pairs {
		if p.want.exists {
			want[id] = p.want.hash
		}
	}
	equal, err := r.findDocsWithMatchingHash(ctx, want)
	if err != nil {
		return err
	}
	var others []string
	for id, p := range pairs {
		if _, ok := equal[id]; ok {
			pairs[id] = comparison{want: p.want, got: p.want}
		} else {
			others = append(others, id)
		}
	}
	if len(others) == 0 {
		return nil
	}
	hashes, err := r.DocumentHashes(ctx, r.name, others)
	for id, hash := range hashes {
		pairs[id] = comparison{want: pairs[id].want, got: documentState{exists: true, hash: hash}}
	}
	return err
}

// findDocsWithMatchingHash returns the documents whose hash in the target equals their entry in
// want, which is keyed by ID. It is cheap, but sees the target only as of its last refresh. The
// caller must look up the documents that it does not return.
//
// The target returns hashes without IDs. A hash identifies its document, because the body contains
// the key. If two documents have the same hash nevertheless, both are omitted.
func (r *targetReader) findDocsWithMatchingHash(ctx context.Context, want map[string]uint64) (map[string]target.Stored, error) {
	equal := make(map[string]target.Stored, len(want))
	lister, ok := r.Reader.(target.HashLister)
	if !ok {
		return equal, nil
	}
	ids := make(map[uint64]string, len(want))
	for id, hash := range want {
		if _, twice := ids[hash]; twice {
			id = ""
		}
		ids[hash] = id
	}
	listed, err := lister.ListHashes(ctx, r.name, slices.Collect(maps.Keys(want)))
	for _, one := range listed {
		if id := ids[one.Hash]; id != "" {
			equal[id] = one
		}
	}
	return equal, err
}

// compareQueryWithTarget returns two hashes for each document: that of the query's result, and
// that of the copy in the target. The target's hashes reflect every write that the target has
// acknowledged, even before an index refresh.
func (gen *generation) compareQueryWithTarget(ctx context.Context, ids []string) (map[string]comparison, error) {
	pairs := make(map[string]comparison, len(ids))
	return pairs, gen.loader.loadDocumentsFromDB(ctx, newDocumentsWithVersion(ids, 0), func(loaded []target.Document, rejected map[string]error) error {
		stored, err := gen.reader.readDocumentStates(ctx, idsOf(loaded))
		for i := range loaded {
			pairs[loaded[i].ID] = comparison{want: stateOfLoadedDocument(&loaded[i], rejected), got: stored[loaded[i].ID]}
		}
		return err
	})
}

// readDocumentStates returns the state of documents in the target, and sees every acknowledged
// write.
func (r *targetReader) readDocumentStates(ctx context.Context, ids []string) (map[string]documentState, error) {
	states := make(map[string]documentState, len(ids))
	if reader, ok := r.Reader.(target.VersionReader); ok {
		versions, err := reader.DocumentVersions(ctx, r.name, ids)
		for id, one := range versions {
			states[id] = documentState{exists: true, hash: one.Hash}
		}
		return states, err
	}
	hashes, err := r.DocumentHashes(ctx, r.name, ids)
	for id, hash := range hashes {
		states[id] = documentState{exists: true, hash: hash}
	}
	return states, err
}

// makeWritesSearchable refreshes the index, if the target has such an operation.
func (r *targetReader) makeWritesSearchable(ctx context.Context) error {
	if index, ok := r.Reader.(target.Refresher); ok {
		return index.Refresh(ctx, r.name)
	}
	return nil
}

func idsOf(docs []target.Document) []string {
	ids := make([]string, len(docs))
	for i := range docs {
		ids[i] = docs[i].ID
	}
	return ids
}
