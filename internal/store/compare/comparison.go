package compare

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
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
func loadExpectedHashes(ctx context.Context, l *write.Loader, ids []string) (map[string]comparison, error) {
	pairs := make(map[string]comparison, len(ids))
	return pairs, l.Load(ctx, target.NewDocuments(ids, 0), func(loaded []target.Document, rejected map[string]error) error {
		for i := range loaded {
			pairs[loaded[i].ID] = comparison{want: stateOfLoadedDocument(&loaded[i], rejected)}
		}
		return nil
	})
}

// readTargetHashes reads each document's hash from the target, and stores it in the document's
// comparison, next to the hash of the query's result.
func (s *scan) readTargetHashes(ctx context.Context, pairs map[string]comparison) error {
	want := make(map[string]uint64, len(pairs))
	for id, p := range pairs {
		if p.want.exists {
			want[id] = p.want.hash
		}
	}
	equal, err := s.cfg.view().MatchHashes(ctx, want)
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
	hashes, err := s.cfg.Target.Reader.DocumentHashes(ctx, s.cfg.Generation, others)
	for id, hash := range hashes {
		pairs[id] = comparison{want: pairs[id].want, got: documentState{exists: true, hash: hash}}
	}
	return err
}

// compareQueryWithTarget returns two hashes for each document: that of the query's result, and
// that of the copy in the target. The target's hashes reflect every write that the target has
// acknowledged, even before an index refresh.
func (s *scan) compareQueryWithTarget(ctx context.Context, ids []string) (map[string]comparison, error) {
	pairs := make(map[string]comparison, len(ids))
	return pairs, s.cfg.Loader.Load(ctx, target.NewDocuments(ids, 0), func(loaded []target.Document, rejected map[string]error) error {
		stored, err := readStates(ctx, s.cfg.view(), target.IDs(loaded))
		for i := range loaded {
			pairs[loaded[i].ID] = comparison{want: stateOfLoadedDocument(&loaded[i], rejected), got: stored[loaded[i].ID]}
		}
		return err
	})
}

// readStates returns the state of documents in the target, and sees every acknowledged write.
func readStates(ctx context.Context, stored target.View, ids []string) (map[string]documentState, error) {
	hashes, err := stored.Hashes(ctx, ids)
	states := make(map[string]documentState, len(hashes))
	for id, hash := range hashes {
		states[id] = documentState{exists: true, hash: hash}
	}
	return states, err
}
