package node_test

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// targetKind is a target in the config file. Its address is never used.
type targetKind struct{ name, settings string }

var (
	// has an index for each generation, and switches between them
	index = targetKind{"opensearch", `{url: "http://search", index: items}`}
	// has a single index
	cache = targetKind{"redis", `{url: "redis://cache", prefix: "items:"}`}
	// has a single index, and cannot be read back
	receiver = targetKind{"http", `{url: "http://receiver"}`}
)

// simTarget is the server of a target.
type simTarget struct {
	kind    targetKind
	place   string // see record.Definition.Place; "": the store's name
	down    atomic.Bool
	latency time.Duration // of a write
	// fences makes a single index skip the late writes of a replaced generation, as Redis does.
	fences  bool
	guesser *typeGuesser // may be nil
	// turnedAway counts the requests that have found the target down.
	turnedAway atomic.Int64
	requests   atomic.Int64
	// rejects and drops select the documents that the target refuses, or accepts but does not keep.
	rejects, drops atomic.Pointer[func(target.Document) bool]
	// snapshotting is the generation whose index cannot be deleted.
	snapshotting atomic.Pointer[string]
	// refreshLatency is a time.Duration.
	refreshLatency atomic.Int64
	beforeCheck    atomic.Pointer[func()] // runs before each check for data loss
	// missesWrites makes that check fail for a client that remembers writes which are gone.
	missesWrites atomic.Pointer[func(c *targetClient, generation string) bool]
	// writeFault returns how many of the documents of a write are stored, and the write's error.
	writeFault atomic.Pointer[func(docs int) (stored int, err error)]

	mu      sync.Mutex
	indexes map[string]*simIndex // by generation; the other kinds of target have only the key ""
	marks   map[string]int64     // by generation
	live    string
	newest  string // the generation of a write; only with fences
}

type simIndex struct {
	docs      map[string]target.Document // a delete leaves its version
	refreshed map[string]target.Document // docs at the last refresh
}

func newSimTarget(kind targetKind) *simTarget {
	t := &simTarget{kind: kind}
	t.wipe()
	return t
}

func TestSimulatedTarget_PassesConformanceSuite(t *testing.T) {
	storetest.Run(t, func(*testing.T) target.Target { return newSimTarget(index).connect(func() error { return nil }) })
}

// wipe deletes everything.
func (t *simTarget) wipe() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.indexes = map[string]*simIndex{}
	t.marks = map[string]int64{}
	t.live = ""
	if t.kind != index {
		t.indexes[""] = &simIndex{docs: map[string]target.Document{}}
	}
}

// visible returns the documents that an application finds after a refresh, or without one.
func (t *simTarget) visible(refresh bool) map[string]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	place := t.indexes[t.live]
	switch {
	case place == nil:
		return nil
	case refresh:
		return bodiesOf(place.docs)
	}
	return bodiesOf(place.refreshed)
}

// hidden returns the number of documents in each index that applications do not read.
func (t *simTarget) hidden() (counts []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, place := range t.indexes {
		if name != t.live {
			counts = append(counts, len(bodiesOf(place.docs)))
		}
	}
	return counts
}

// edit changes a served document as another program would. A nil body deletes the document.
func (t *simTarget) edit(id string, body []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	docs := t.indexes[t.live].docs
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
func (t *simTarget) connect(alive func() error) target.Target {
	c := &targetClient{t, alive}
	switch t.kind {
	case index:
		dest := target.Target{Writer: c, Marker: c, Reader: c, Switch: c}
		if t.guesser != nil {
			dest.Mapper = t.guesser
			dest.Fractions = t.guesser
		}
		return dest
	case cache:
		return target.Target{Writer: c, Marker: c, Reader: c}
	}
	return target.Target{Writer: c}
}

type targetClient struct {
	*simTarget

	alive func() error
}

var errTargetDown = errors.New("the target is down")

func (c *targetClient) request(do func() error) error {
	c.requests.Add(1)
	if c.down.Load() {
		c.turnedAway.Add(1)
		return errTargetDown
	}
	if err := c.alive(); err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	return do()
}

func (c *targetClient) withIndex(generation string, do func(*simIndex)) error {
	if c.kind != index {
		generation = ""
	}
	return c.request(func() error {
		if c.indexes[generation] == nil {
			return target.ErrDataLost
		}
		do(c.indexes[generation])
		return nil
	})
}

func (c *targetClient) TryWrite(context.Context, target.Document) error {
	return c.request(func() error { return nil })
}

func (c *targetClient) Write(
	ctx context.Context, generation string, docs []target.Document,
) (refused map[string]error, err error) {
	if !wait.For(ctx, c.latency) {
		return nil, context.Cause(ctx)
	}

	docs, refused = c.screen(docs)

	var injected error
	err = c.withIndex(generation, func(p *simIndex) {
		if c.fences {
			c.newest = max(c.newest, generation)
		}
		if generation < c.newest {
			return
		}

		if fault := c.writeFault.Load(); fault != nil {
			var stored int
			stored, injected = (*fault)(len(docs))
			docs = docs[:stored]
		}

		for _, d := range docs {
			if d.Version >= p.docs[d.ID].Version {
				p.docs[d.ID] = d
			}
		}
	})
	return refused, cmp.Or(err, injected)
}

// screen returns the documents of a write that the target keeps, and those that it rejects.
func (t *simTarget) screen(docs []target.Document) (kept []target.Document, refused map[string]error) {
	rejects, drops := t.rejects.Load(), t.drops.Load()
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

func (c *targetClient) DeleteBelowVersion(_ context.Context, generation string, version int64) error {
	return c.withIndex(generation, func(p *simIndex) {
		maps.DeleteFunc(p.docs, func(_ string, d target.Document) bool { return d.Body != nil && d.Version < version })
	})
}

func (c *targetClient) Create(_ context.Context, generation string, _ target.Owner) error {
	return c.request(func() error {
		if _, exists := c.marks[generation]; !exists {
			c.marks[generation] = 0
			if c.kind == index {
				c.indexes[generation] = &simIndex{docs: map[string]target.Document{}}
			}
		}
		return nil
	})
}

func (c *targetClient) CheckAndRaiseDataLossCounter(_ context.Context, generation string, least, next int64) error {
	if before := c.beforeCheck.Load(); before != nil {
		(*before)()
	}
	if misses := c.missesWrites.Load(); misses != nil && (*misses)(c, generation) {
		return target.ErrDataLost
	}
	return c.request(func() error {
		if mark, exists := c.marks[generation]; !exists || mark < least {
			return target.ErrDataLost
		}
		c.marks[generation] = max(c.marks[generation], next)
		return nil
	})
}

func (c *targetClient) DocumentHashes(_ context.Context, generation string, ids []string) (map[string]uint64, error) {
	hashes := map[string]uint64{}
	return hashes, c.withIndex(generation, func(p *simIndex) {
		for _, id := range ids {
			if body := p.docs[id].Body; body != nil {
				hashes[id] = target.Hash(body)
			}
		}
	})
}

func (c *targetClient) CountOf(ctx context.Context, generation string, ids []string) (int, error) {
	hashes, err := c.DocumentHashes(ctx, generation, ids)
	return len(hashes), err
}

func (c *targetClient) Get(_ context.Context, generation string, ids []string) (docs []target.Document, _ error) {
	err := c.withIndex(generation, func(p *simIndex) {
		for _, id := range ids {
			if doc := p.docs[id]; doc.Body != nil {
				docs = append(docs, doc)
			}
		}
	})
	return docs, err
}

func (c *targetClient) List(
	_ context.Context, generation string, below int64, after string,
) (ids []string, next string, err error) {
	err = c.withIndex(generation, func(p *simIndex) {
		for id, d := range p.docs {
			if d.Body != nil && d.Version < below {
				ids = append(ids, id)
			}
		}
	})
	ids, next = pageOf(ids, after, 1000)
	return ids, next, err
}

func (c *targetClient) Count(_ context.Context, generation string) (n int64, err error) {
	err = c.withIndex(generation, func(p *simIndex) { n = int64(len(bodiesOf(p.docs))) })
	return n, err
}

func (c *targetClient) Refresh(ctx context.Context, generation string) error {
	if latency := time.Duration(c.refreshLatency.Load()); latency > 0 && !wait.For(ctx, latency) {
		return context.Cause(ctx)
	}
	return c.withIndex(generation, func(p *simIndex) { p.refreshed = maps.Clone(p.docs) })
}

func (c *targetClient) MakeLive(_ context.Context, generation string, _ bool) error {
	return c.withIndex(generation, func(p *simIndex) {
		c.live = generation
		p.refreshed = maps.Clone(p.docs)
	})
}

func (*targetClient) Watch(context.Context, string, string) error { return nil }

func (c *targetClient) Remove(_ context.Context, generation string) error {
	if held := c.snapshotting.Load(); held != nil && *held == generation {
		return errors.New("the index is being snapshotted")
	}
	return c.request(func() error {
		delete(c.indexes, generation)
		delete(c.marks, generation)
		return nil
	})
}

func (*targetClient) Reconnect() {}
