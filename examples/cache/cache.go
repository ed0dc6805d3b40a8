package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
)

// cache holds rows as JSON in Redis, under keys such as product:7.
type cache struct {
	redis   *redis.Client
	primary *pgxpool.Pool
}

// keep is the TTL of a cache entry. It can be long, because a change evicts the entry.
const keep = 24 * time.Hour

func (c *cache) get(ctx context.Context, id int64) ([]byte, error) {
	cached, err := c.redis.Get(ctx, key(id)).Bytes()
	if !errors.Is(err, redis.Nil) {
		return cached, err
	}

	var row []byte
	if err := c.primary.QueryRow(ctx, "SELECT to_json(products) FROM products WHERE id = $1", id).Scan(&row); err != nil {
		return nil, fmt.Errorf("loading product %d: %w", id, err)
	}

	// Between the SELECT and this SET, the row may change and its message may evict the key. The
	// SET then caches the old row after the eviction. This race needs no lock: kafkasync sends the
	// message again minutes later (the delay message), which evicts the key again after every
	// reader of the old row has finished.
	if err := c.redis.Set(ctx, key(id), row, keep).Err(); err != nil {
		return nil, fmt.Errorf("keeping product %d: %w", id, err)
	}
	return row, nil
}

// handle removes the changed rows from the cache: at once, and again when the delayed copy of the
// message arrives. It loads no row, so inserts, updates and deletes are handled alike.
func (c *cache) handle(ctx context.Context, batch []kafkasync.Message) error {
	// After a truncate or a sweep, any row may be gone.
	if slices.ContainsFunc(batch, func(m kafkasync.Message) bool { return m.Op == kafkasync.Truncated || m.Sweep > 0 }) {
		return c.invalidateAll(ctx)
	}
	ids, err := consumer.IDs[int64](batch)
	if err != nil {
		return err
	}
	return c.invalidate(ctx, ids)
}

func (c *cache) invalidate(ctx context.Context, ids []int64) error {
	keys := make([]string, len(ids))
	for i, id := range ids {
		keys[i] = key(id)
	}
	return c.redis.Unlink(ctx, keys...).Err()
}

// invalidateAll removes all rows from the cache. Unlike other messages, a truncate or a sweep is
// not sent again after a delay. If a concurrent reader caches an old row after this call, the row
// therefore stays until its next change, or until its TTL expires.
func (c *cache) invalidateAll(ctx context.Context) error {
	all := c.redis.Scan(ctx, 0, "product:*", 1000).Iterator()
	for key := range all.Vals(ctx) {
		if err := c.redis.Unlink(ctx, key).Err(); err != nil {
			return err
		}
	}
	return all.Err()
}

func key(id int64) string { return fmt.Sprintf("product:%d", id) }
