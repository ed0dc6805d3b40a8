package node_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// targetKind is a target in the config file. Its address is never used.
type targetKind struct{ name, settings string }

var (
	index    = targetKind{"opensearch", `{url: "http://search", index: items}`} // has a place for each fill, and switches between them
	cache    = targetKind{"redis", `{url: "redis://cache", prefix: "items:"}`}  // has one place
	receiver = targetKind{"http", `{url: "http://receiver"}`}                   // has one place, and cannot be read back
)

// simTarget is the server of a target.
type simTarget struct {
	kind    targetKind
	down    atomic.Bool
	latency time.Duration // of a write

	mu     sync.Mutex
	places map[string]*simPlace // by fill; only an index has more than the place ""
	marks  map[string]int64     // by fill
	served string
}

type simPlace struct {
	docs      map[string]store.Document // a delete leaves its version
	refreshed map[string]store.Document // docs at the last refresh
}

func newSimTarget(kind targetKind) *simTarget {
	t := &simTarget{kind: kind}
	t.wipe()
	return t
}

func TestTheSimulatedIndexBehavesLikeARealOne(t *testing.T) {
	storetest.Run(t, func(*testing.T) store.Target { return newSimTarget(index).connect(func() error { return nil }) })
}

// wipe deletes everything.
func (t *simTarget) wipe() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.places, t.marks, t.served = map[string]*simPlace{}, map[string]int64{}, ""
	if t.kind != index {
		t.places[""] = &simPlace{docs: map[string]store.Document{}}
	}
}

// visible returns the documents that an application finds after a refresh, or without one.
func (t *simTarget) visible(refresh bool) map[string]string {
	t.mu.Lock()
	defer t.mu.Unlock()
	place := t.places[t.served]
	switch {
	case place == nil:
		return nil
	case refresh:
		return bodiesOf(place.docs)
	}
	return bodiesOf(place.refreshed)
}

// hidden returns the number of documents in each place that applications do not read.
func (t *simTarget) hidden() (counts []int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, place := range t.places {
		if name != t.served {
			counts = append(counts, len(bodiesOf(place.docs)))
		}
	}
	return counts
}

// edit changes a served document as another program would. A nil body deletes the document.
func (t *simTarget) edit(id string, body []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	docs := t.places[t.served].docs
	docs[id] = store.Document{ID: id, Version: docs[id].Version, Body: body}
}

func bodiesOf(docs map[string]store.Document) map[string]string {
	bodies := map[string]string{}
	for id, d := range docs {
		if d.Body != nil {
			bodies[id] = string(d.Body)
		}
	}
	return bodies
}

// connect returns the target for a process. alive returns an error once the process is killed.
func (t *simTarget) connect(alive func() error) store.Target {
	c := &targetClient{t, alive}
	switch t.kind {
	case index:
		return store.Target{Writer: c, Marker: c, Reader: c, Switch: c}
	case cache:
		return store.Target{Writer: c, Marker: c, Reader: c}
	}
	return store.Target{Writer: c}
}

type targetClient struct {
	*simTarget

	alive func() error
}

var errTargetDown = errors.New("the target is down")

func (c *targetClient) request(do func() error) error {
	if c.down.Load() {
		return errTargetDown
	}
	if err := c.alive(); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return do()
}

func (c *targetClient) in(fill string, do func(*simPlace)) error {
	if c.kind != index {
		fill = ""
	}
	return c.request(func() error {
		if c.places[fill] == nil {
			return store.ErrLost
		}
		do(c.places[fill])
		return nil
	})
}

func (c *targetClient) Try(context.Context, store.Document) error {
	return c.request(func() error { return nil })
}

func (c *targetClient) Write(ctx context.Context, fill string, docs []store.Document) (refused map[string]error, err error) {
	if !wait.For(ctx, c.latency) {
		return nil, context.Cause(ctx)
	}
	return map[string]error{}, c.in(fill, func(p *simPlace) {
		for _, d := range docs {
			if d.Version >= p.docs[d.ID].Version {
				p.docs[d.ID] = d
			}
		}
	})
}

func (c *targetClient) DeleteOlder(_ context.Context, fill string, version int64) error {
	return c.in(fill, func(p *simPlace) {
		maps.DeleteFunc(p.docs, func(_ string, d store.Document) bool { return d.Version < version })
	})
}

func (c *targetClient) Create(_ context.Context, fill string, _ store.Owner) error {
	return c.request(func() error {
		if _, exists := c.marks[fill]; !exists {
			if c.marks[fill] = 0; c.kind == index {
				c.places[fill] = &simPlace{docs: map[string]store.Document{}}
			}
		}
		return nil
	})
}

func (c *targetClient) Mark(_ context.Context, fill string, least, next int64) error {
	return c.request(func() error {
		if mark, exists := c.marks[fill]; !exists || mark < least {
			return store.ErrLost
		}
		c.marks[fill] = max(c.marks[fill], next)
		return nil
	})
}

func (c *targetClient) Hashes(_ context.Context, fill string, ids []string) (map[string]uint64, error) {
	hashes := map[string]uint64{}
	return hashes, c.in(fill, func(p *simPlace) {
		for _, id := range ids {
			if body := p.docs[id].Body; body != nil {
				hashes[id] = store.Hash(body)
			}
		}
	})
}

func (c *targetClient) List(_ context.Context, fill string, below int64, after string) (ids []string, next string, err error) {
	err = c.in(fill, func(p *simPlace) {
		for id, d := range p.docs {
			if d.Body != nil && d.Version < below {
				ids = append(ids, id)
			}
		}
	})
	ids, next = pageOf(ids, after, 1000)
	return ids, next, err
}

func (c *targetClient) Count(_ context.Context, fill string) (n int64, err error) {
	err = c.in(fill, func(p *simPlace) { n = int64(len(bodiesOf(p.docs))) })
	return n, err
}

func (c *targetClient) Refresh(_ context.Context, fill string) error {
	return c.in(fill, func(p *simPlace) { p.refreshed = maps.Clone(p.docs) })
}

func (c *targetClient) Serve(_ context.Context, fill string, _ bool) error {
	return c.in(fill, func(p *simPlace) { c.served, p.refreshed = fill, maps.Clone(p.docs) })
}

func (*targetClient) Watch(context.Context, string, string) error { return nil }

func (c *targetClient) Remove(_ context.Context, fill string) error {
	return c.request(func() error {
		delete(c.places, fill)
		delete(c.marks, fill)
		return nil
	})
}
