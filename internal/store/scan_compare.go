package store

import (
	"context"
	"maps"
	"slices"
)

// pair holds two states of one document: as the query returns it, and as the target has it.
type pair struct{ want, got state }

// foreign reports whether another program has written or changed the document.
func (p pair) foreign() bool { return p.got.exists && p.got.hash == 0 }

type state struct {
	exists bool
	hash   uint64
}

// rejectedHash is the hash of a document that cannot be built. It is even and every Hash is odd, so
// such a document always differs.
const rejectedHash = 2

func stateOf(d *Document, rejected map[string]error) state {
	switch {
	case rejected[d.ID] != nil:
		return state{exists: true, hash: rejectedHash}
	case d.Body != nil:
		return state{exists: true, hash: Hash(d.Body)}
	}
	return state{}
}

// loadHashes returns the state of each document as the query returns it.
func (f *fill) loadHashes(ctx context.Context, ids []string) (map[string]pair, error) {
	pairs := make(map[string]pair, len(ids))
	return pairs, f.load(ctx, withVersion(ids, 0), func(loaded []Document, rejected map[string]error) error {
		for i := range loaded {
			pairs[loaded[i].ID] = pair{want: stateOf(&loaded[i], rejected)}
		}
		return nil
	})
}

// readHashes adds the target's state of each document to pairs.
func (f *fill) readHashes(ctx context.Context, pairs map[string]pair) error {
	want := make(map[string]uint64, len(pairs))
	for id, p := range pairs {
		if p.want.exists {
			want[id] = p.want.hash
		}
	}
	equal, err := f.findEqual(ctx, want)
	if err != nil {
		return err
	}
	var others []string
	for id, p := range pairs {
		if _, ok := equal[id]; ok {
			pairs[id] = pair{want: p.want, got: p.want}
		} else {
			others = append(others, id)
		}
	}
	if len(others) == 0 {
		return nil
	}
	hashes, err := f.target.Reader.Hashes(ctx, f.name, others)
	for id, hash := range hashes {
		pairs[id] = pair{want: pairs[id].want, got: state{exists: true, hash: hash}}
	}
	return err
}

// findEqual returns, by ID, documents that had the wanted hash at the target's last refresh. It may
// omit any of them. A document contains its key, so a hash identifies the document, unless two keys
// have the same JSON.
func (f *fill) findEqual(ctx context.Context, want map[string]uint64) (map[string]Stored, error) {
	equal := make(map[string]Stored, len(want))
	lister, ok := f.target.Reader.(HashLister)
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
	listed, err := lister.HashList(ctx, f.name, slices.Collect(maps.Keys(want)))
	for _, one := range listed {
		if id := ids[one.Hash]; id != "" {
			equal[id] = one
		}
	}
	return equal, err
}

// compare returns both hashes of each document, and sees every acknowledged write.
func (f *fill) compare(ctx context.Context, ids []string) (map[string]pair, error) {
	pairs := make(map[string]pair, len(ids))
	return pairs, f.load(ctx, withVersion(ids, 0), func(loaded []Document, rejected map[string]error) error {
		stored, err := f.stored(ctx, idsOf(loaded))
		for i := range loaded {
			pairs[loaded[i].ID] = pair{want: stateOf(&loaded[i], rejected), got: stored[loaded[i].ID]}
		}
		return err
	})
}

// stored returns the state of documents in the target, and sees every acknowledged write.
func (f *fill) stored(ctx context.Context, ids []string) (map[string]state, error) {
	states := make(map[string]state, len(ids))
	if reader, ok := f.target.Reader.(VersionReader); ok {
		versions, err := reader.Versions(ctx, f.name, ids)
		for id, one := range versions {
			states[id] = state{exists: true, hash: one.Hash}
		}
		return states, err
	}
	hashes, err := f.target.Reader.Hashes(ctx, f.name, ids)
	for id, hash := range hashes {
		states[id] = state{exists: true, hash: hash}
	}
	return states, err
}

// refresh makes all acknowledged writes searchable.
func (f *fill) refresh(ctx context.Context) error {
	if target, ok := f.target.Reader.(Refresher); ok {
		return target.Refresh(ctx, f.name)
	}
	return nil
}

func idsOf(docs []Document) []string {
	ids := make([]string, len(docs))
	for i := range docs {
		ids[i] = docs[i].ID
	}
	return ids
}
