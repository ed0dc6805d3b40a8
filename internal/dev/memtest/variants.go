package memtest

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// Lister is a World that also implements target.HashLister.
type Lister struct {
	*World

	Refreshed map[string]target.Document // if not nil, the documents at the last refresh
	Detailed  int                        // counts the documents that are read by ID
}

// NewLister gives a world n rows with distinct documents, like real documents.
func NewLister(w *World, n int) *Lister {
	for i := range n {
		w.Rows[Key(i)] = Key(i)
		w.Docs[Key(i)] = target.Document{ID: Key(i), Version: 2, Body: Body(Key(i))}
	}
	return &Lister{World: w}
}

// ListHashes implements target.HashLister.
func (l *Lister) ListHashes(ctx context.Context, generation string, ids []string) ([]target.Stored, error) {
	searchable := l.World
	if l.Refreshed != nil {
		searchable = &World{Docs: l.Refreshed}
	}

	stored, err := searchable.DocumentVersions(ctx, generation, ids)
	return slices.Collect(maps.Values(stored)), err
}

// DocumentHashes implements target.Reader.
func (l *Lister) DocumentHashes(ctx context.Context, generation string, ids []string) (map[string]uint64, error) {
	l.Detailed += len(ids)
	return l.World.DocumentHashes(ctx, generation, ids)
}

// DocumentVersions implements target.VersionReader.
func (l *Lister) DocumentVersions(ctx context.Context, generation string, ids []string) (map[string]target.Stored, error) {
	l.Detailed += len(ids)
	return l.World.DocumentVersions(ctx, generation, ids)
}

// Replicated adds a read replica to a World. The replica replays only when that is required, so it
// lags as much as source.Replicated allows.
type Replicated struct {
	*World

	Replica     *World
	UpAt        time.Time // the replica is down until then
	Replays     int
	AfterReplay func()
}

// NewReplicated returns w with a replica.
func NewReplicated(w *World) *Replicated {
	return &Replicated{World: w, Replica: &World{AfterLoad: func() {}}, AfterReplay: func() {}}
}

var errReplicaDown = errors.New("the replica is down")

// ReaderOnReplica implements source.Replicated.
func (r *Replicated) ReaderOnReplica(context.Context, time.Duration) (source.Documents, error) {
	if time.Now().Before(r.UpAt) {
		return nil, errReplicaDown
	}

	r.Mu.Lock()
	r.Replica.Rows = maps.Clone(r.Rows)
	r.Replays++
	r.Mu.Unlock()

	r.AfterReplay()
	return flakyReplica{r.Replica, r}, nil
}

// ReaderAtNextMark implements source.Replicated.
func (r *Replicated) ReaderAtNextMark(ctx context.Context, _ []source.Commit, timeout time.Duration) (source.Documents, error) {
	return r.ReaderOnReplica(ctx, timeout)
}

// NextMarkTime implements source.Replicated.
func (*Replicated) NextMarkTime() time.Time { return time.Time{} }

type flakyReplica struct {
	source.Documents

	of *Replicated
}

func (f flakyReplica) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if time.Now().Before(f.of.UpAt) {
		return errReplicaDown
	}
	return f.Documents.Load(ctx, keys, each)
}
