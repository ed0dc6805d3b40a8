package sim

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// TargetClient is one process's connection to a Target.
type TargetClient struct {
	*Target

	alive func() error
}

// ErrTargetDown is the error of each request while Target.Down is set.
var ErrTargetDown = errors.New("the target is down")

func (c *TargetClient) request(do func() error) error {
	c.Requests.Add(1)
	if c.Down.Load() {
		c.TurnedAway.Add(1)
		return ErrTargetDown
	}
	if err := c.alive(); err != nil {
		return err
	}

	c.Mu.Lock()
	defer c.Mu.Unlock()
	return do()
}

func (c *TargetClient) withIndex(generation string, do func(*TargetIndex)) error {
	if c.Kind != Index {
		generation = ""
	}
	return c.request(func() error {
		if c.Indexes[generation] == nil {
			return target.ErrDataLost
		}
		do(c.Indexes[generation])
		return nil
	})
}

func (c *TargetClient) TryWrite(context.Context, target.Document) error {
	return c.request(func() error { return nil })
}

func (c *TargetClient) Write(
	ctx context.Context, generation string, docs []target.Document,
) (refused map[string]error, err error) {
	if !wait.For(ctx, c.Latency) {
		return nil, context.Cause(ctx)
	}

	docs, refused = c.screen(docs)

	var injected error
	err = c.withIndex(generation, func(p *TargetIndex) {
		if c.Fences {
			c.newest = max(c.newest, generation)
		}
		if generation < c.newest {
			return
		}

		if fault := c.WriteFault.Load(); fault != nil {
			var stored int
			stored, injected = (*fault)(len(docs))
			docs = docs[:stored]
		}

		for _, d := range docs {
			if d.Version >= p.Docs[d.ID].Version {
				p.Docs[d.ID] = d
			}
		}
	})
	return refused, cmp.Or(err, injected)
}

func (c *TargetClient) DeleteBelowVersion(_ context.Context, generation string, version int64) error {
	return c.withIndex(generation, func(p *TargetIndex) {
		maps.DeleteFunc(p.Docs, func(_ string, d target.Document) bool { return d.Body != nil && d.Version < version })
	})
}

func (c *TargetClient) Create(_ context.Context, generation string, _ target.Owner) error {
	return c.request(func() error {
		if _, exists := c.Marks[generation]; !exists {
			c.Marks[generation] = 0
			if c.Kind == Index {
				c.Indexes[generation] = &TargetIndex{Docs: map[string]target.Document{}}
			}
		}
		return nil
	})
}

func (c *TargetClient) CheckAndRaiseDataLossCounter(_ context.Context, generation string, least, next int64) error {
	if before := c.BeforeCheck.Load(); before != nil {
		(*before)()
	}
	if misses := c.MissesWrites.Load(); misses != nil && (*misses)(c, generation) {
		return target.ErrDataLost
	}
	return c.request(func() error {
		if mark, exists := c.Marks[generation]; !exists || mark < least {
			return target.ErrDataLost
		}
		c.Marks[generation] = max(c.Marks[generation], next)
		return nil
	})
}

func (c *TargetClient) DocumentHashes(_ context.Context, generation string, ids []string) (map[string]uint64, error) {
	hashes := map[string]uint64{}
	return hashes, c.withIndex(generation, func(p *TargetIndex) {
		for _, id := range ids {
			if body := p.Docs[id].Body; body != nil {
				hashes[id] = target.Hash(body)
			}
		}
	})
}

func (c *TargetClient) CountOf(ctx context.Context, generation string, ids []string) (int, error) {
	hashes, err := c.DocumentHashes(ctx, generation, ids)
	return len(hashes), err
}

func (c *TargetClient) Get(_ context.Context, generation string, ids []string) (docs []target.Document, _ error) {
	err := c.withIndex(generation, func(p *TargetIndex) {
		for _, id := range ids {
			if doc := p.Docs[id]; doc.Body != nil {
				docs = append(docs, doc)
			}
		}
	})
	return docs, err
}

func (c *TargetClient) List(
	_ context.Context, generation string, below int64, after string,
) (ids []string, next string, err error) {
	err = c.withIndex(generation, func(p *TargetIndex) {
		for id, d := range p.Docs {
			if d.Body != nil && d.Version < below {
				ids = append(ids, id)
			}
		}
	})
	ids, next = pageOf(ids, after, 1000)
	return ids, next, err
}

func (c *TargetClient) Count(_ context.Context, generation string) (n int64, err error) {
	err = c.withIndex(generation, func(p *TargetIndex) { n = int64(len(bodiesOf(p.Docs))) })
	return n, err
}

func (c *TargetClient) Refresh(ctx context.Context, generation string) error {
	if latency := time.Duration(c.RefreshLatency.Load()); latency > 0 && !wait.For(ctx, latency) {
		return context.Cause(ctx)
	}
	return c.withIndex(generation, func(p *TargetIndex) { p.refreshed = maps.Clone(p.Docs) })
}

func (c *TargetClient) MakeLive(_ context.Context, generation string, _ bool) error {
	return c.withIndex(generation, func(p *TargetIndex) {
		c.Live = generation
		p.refreshed = maps.Clone(p.Docs)
	})
}

func (*TargetClient) Watch(context.Context, string, string) error { return nil }

func (c *TargetClient) Remove(_ context.Context, generation string) error {
	if held := c.Snapshotting.Load(); held != nil && *held == generation {
		return errors.New("the index is being snapshotted")
	}
	return c.request(func() error {
		delete(c.Indexes, generation)
		delete(c.Marks, generation)
		return nil
	})
}

func (*TargetClient) Reconnect() {}
