package main

import (
	"context"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync/consumer"
)

// page has the columns under the rule's track.
type page struct {
	Slug   string `json:"slug"`
	Parent int64  `json:"parent_id"` // 0 for NULL
}

// keys returns the entries that depend on a page: the id for its slug, and the ids of its parent's
// children. A column that has not changed is zero, which at worst evicts one entry too many.
func (p page) keys() []string {
	return []string{"slug:" + p.Slug, fmt.Sprint("children:", p.Parent)}
}

// invalidator returns the handler for a Redis database that holds only this cache.
func invalidator(cache *redis.Client) consumer.Handler {
	return consumer.OnChange[int64, page]{
		Table: "public.pages",

		// A reader may cache the old row just after the eviction. The delay message evicts it again.
		Delayed: true,

		Change: func(ctx context.Context, c consumer.Change[int64, page]) error {
			keys := append(c.Old.keys(), c.New.keys()...)
			return cache.Unlink(ctx, keys...).Err()
		},
		Gap: func(ctx context.Context, _ consumer.Gap) error {
			return cache.FlushDBAsync(ctx).Err()
		},
	}
}
