package target

import (
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// View reads one generation, in the cheapest way that the target supports.
type View struct {
	reader     Reader // nil for a write-only target
	generation string
}

// NewView returns the view of a generation.
func NewView(reader Reader, generation string) View { return View{reader, generation} }

// MatchHashes returns the documents whose hash in the target equals their entry in
// want, which is keyed by ID. It is cheap, but sees the target only as of its last refresh. The
// caller must look up the documents that it does not return.
//
// The target returns hashes without IDs. A hash identifies its document, because the body contains
// the key. If two documents have the same hash nevertheless, both are omitted.
func (v View) MatchHashes(ctx context.Context, want map[string]uint64) (map[string]Stored, error) {
	equal := make(map[string]Stored, len(want))
	lister, ok := v.reader.(HashLister)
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

	listed, err := lister.ListHashes(ctx, v.generation, slices.Collect(maps.Keys(want)))
	for _, one := range listed {
		if id := ids[one.Hash]; id != "" {
			equal[id] = one
		}
	}
	return equal, err
}

// CountOf returns how many of the listed documents exist, as of the last refresh.
func (v View) CountOf(ctx context.Context, ids []string) (int, error) {
	if len(ids) == 0 {
		return 0, nil
	}
	return v.reader.CountOf(ctx, v.generation, ids)
}

// Missing returns the listed documents that do not exist. It may miss the changes since the last
// refresh.
func (v View) Missing(ctx context.Context, ids []string) ([]string, error) {
	switch present, err := v.CountOf(ctx, ids); {
	case err != nil, present == len(ids):
		return nil, err
	case present == 0:
		return ids, nil
	}

	existing, err := v.existing(ctx, ids)
	return slicesx.WithoutFunc(ids, func(id string) bool { return existing[id] }), err
}

func (v View) existing(ctx context.Context, ids []string) (map[string]bool, error) {
	if prober, ok := v.reader.(Prober); ok {
		return prober.Existing(ctx, v.generation, ids)
	}

	hashes, err := v.reader.DocumentHashes(ctx, v.generation, ids)
	existing := make(map[string]bool, len(hashes))
	for id := range hashes {
		existing[id] = true
	}
	return existing, err
}

// Refresh refreshes the index, if the target has such an operation.
func (v View) Refresh(ctx context.Context) error {
	if index, ok := v.reader.(Refresher); ok {
		return index.Refresh(ctx, v.generation)
	}
	return nil
}

// ListBelow passes the IDs of all documents with a lower version than the given one to
// the callback, page by page.
func (v View) ListBelow(ctx context.Context, below int64, each func(ids []string) error) error {
	for after := ""; ; {
		ids, next, err := v.reader.List(ctx, v.generation, below, after)
		if err != nil {
			return err
		}
		if err := each(ids); err != nil || next == "" {
			return err
		}
		after = next
	}
}

// Hashes returns the hash of each listed document that exists. It sees every acknowledged write.
func (v View) Hashes(ctx context.Context, ids []string) (map[string]uint64, error) {
	reader, ok := v.reader.(VersionReader)
	if !ok {
		return v.reader.DocumentHashes(ctx, v.generation, ids)
	}
	versions, err := reader.DocumentVersions(ctx, v.generation, ids)
	return HashesOf(versions), err
}

// HashesOf returns the hashes of stored documents, by ID.
func HashesOf(stored map[string]Stored) map[string]uint64 {
	hashes := make(map[string]uint64, len(stored))
	for id, one := range stored {
		hashes[id] = one.Hash
	}
	return hashes
}
