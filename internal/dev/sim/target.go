package sim

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// TargetKind is a target in the config file. Its address is never used.
type TargetKind struct{ Name, Settings string }

// The kinds of targets.
var (
	// Index has an index for each generation, and switches between them.
	Index = TargetKind{"opensearch", `{url: "http://search", index: items}`}
	// Cache has a single index.
	Cache = TargetKind{"redis", `{url: "redis://cache", prefix: "items:"}`}
	// Receiver has a single index, and cannot be read back.
	Receiver = TargetKind{"http", `{url: "http://receiver"}`}
)

// Target is the server of a target.
type Target struct {
	Kind    TargetKind
	Place   string // see record.Definition.Place; "": the store's name
	Down    atomic.Bool
	Latency time.Duration // of a write
	// Fences makes a single index skip the late writes of a replaced generation, as Redis does.
	Fences  bool
	Guesser *TypeGuesser // may be nil
	// TurnedAway counts the requests that have found the target down.
	TurnedAway atomic.Int64
	Requests   atomic.Int64
	// Rejects and drops select the documents that the target refuses, or accepts but does not keep.
	Rejects, Drops atomic.Pointer[func(target.Document) bool]
	// Snapshotting is the generation whose index cannot be deleted.
	Snapshotting atomic.Pointer[string]
	// RefreshLatency is a time.Duration.
	RefreshLatency atomic.Int64
	BeforeCheck    atomic.Pointer[func()] // runs before each check for data loss
	// MissesWrites makes that check fail for a client that remembers writes which are gone.
	MissesWrites atomic.Pointer[func(c *TargetClient, generation string) bool]
	// WriteFault returns how many of the documents of a write are stored, and the write's error.
	WriteFault atomic.Pointer[func(docs int) (stored int, err error)]

	Mu      sync.Mutex
	Indexes map[string]*TargetIndex // by generation; the other kinds of target have only the key ""
	Marks   map[string]int64        // by generation
	Live    string
	newest  string // the generation of a write; only with fences
}

// TargetIndex holds the documents of one generation.
type TargetIndex struct {
	Docs      map[string]target.Document // a delete leaves its version
	refreshed map[string]target.Document // docs at the last refresh
}

// NewTarget returns a server without indexes.
func NewTarget(kind TargetKind) *Target {
	t := &Target{Kind: kind}
	t.Wipe()
	return t
}

// Wipe deletes everything.
func (t *Target) Wipe() {
	t.Mu.Lock()
	defer t.Mu.Unlock()
	t.Indexes = map[string]*TargetIndex{}
	t.Marks = map[string]int64{}
	t.Live = ""
	if t.Kind != Index {
		t.Indexes[""] = &TargetIndex{Docs: map[string]target.Document{}}
	}
}

// Visible returns the documents that an application finds after a refresh, or without one.
func (t *Target) Visible(refresh bool) map[string]string {
	t.Mu.Lock()
	defer t.Mu.Unlock()
	place := t.Indexes[t.Live]
	switch {
	case place == nil:
		return nil
	case refresh:
		return bodiesOf(place.Docs)
	}
	return bodiesOf(place.refreshed)
}

// Hidden returns the number of documents in each index that applications do not read.
func (t *Target) Hidden() (counts []int) {
	t.Mu.Lock()
	defer t.Mu.Unlock()
	for name, place := range t.Indexes {
		if name != t.Live {
			counts = append(counts, len(bodiesOf(place.Docs)))
		}
	}
	return counts
}

// Edit changes a served document as another program would. A nil body deletes the document.
func (t *Target) Edit(id string, body []byte) {
	t.Mu.Lock()
	defer t.Mu.Unlock()
	docs := t.Indexes[t.Live].Docs
	docs[id] = target.Document{ID: id, Version: docs[id].Version, Body: body}
}

func bodiesOf(docs map[string]target.Document) map[string]string {
	bodies := map[string]string{}
	for id, d := range docs {
		if d.Body != nil {
			bodies[id] = string(d.Body)
		}
	}
	return bodies
}

// connect returns the target for a process. alive returns an error once the process is killed.
func (t *Target) connect(alive func() error) target.Target {
	c := &TargetClient{t, alive}
	switch t.Kind {
	case Index:
		dest := target.Target{Writer: c, Marker: c, Reader: c, Switch: c}
		if t.Guesser != nil {
			dest.Mapper = t.Guesser
			dest.Widener = t.Guesser
			dest.Writer = guessingWriter{c}
		}
		return dest
	case Cache:
		return target.Target{Writer: c, Marker: c, Reader: c}
	}
	return target.Target{Writer: c}
}

// screen returns the documents of a write that the target keeps, and those that it rejects.
func (t *Target) screen(docs []target.Document) (kept []target.Document, refused map[string]error) {
	rejects, drops := t.Rejects.Load(), t.Drops.Load()
	refused = map[string]error{}

	for _, d := range docs {
		switch {
		case d.Body != nil && rejects != nil && (*rejects)(d):
			refused[d.ID] = target.ContentError{Err: errors.New("the document does not fit the mapping")}
		case d.Body == nil || drops == nil || !(*drops)(d):
			kept = append(kept, d)
		}
	}
	return kept, refused
}
