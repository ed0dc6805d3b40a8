package documents

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
)

const (
	// maxReservedTime is how long a statement may be expected to occupy the reserved connection.
	maxReservedTime = 100 * time.Millisecond
	// A query is slow if maxKeys take over slowTime. For yieldFor after another query's bulk
	// statement, the slow queries leave it a connection.
	slowTime, yieldFor = time.Second, 2 * Timeout
	// minSampleKeys is the number of keys from which a statement's time is mostly that of its rows.
	minSampleKeys = 100
)

// costSamples holds the time per key of a query's latest large statements.
type costSamples struct {
	mu      sync.Mutex
	samples [15]time.Duration
	count   int
}

func (c *costSamples) add(keys int, took time.Duration) {
	if keys < minSampleKeys {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.samples[c.count%len(c.samples)] = took / time.Duration(keys)
	c.count++
}

// DocumentCost implements source.Documents. It is the lower quartile of the samples, because
// the slower statements have also waited for a core or a lock.
func (d *documents[C]) DocumentCost() time.Duration {
	d.cost.mu.Lock()
	samples := d.cost.samples
	n := min(d.cost.count, len(d.cost.samples))
	d.cost.mu.Unlock()

	if n < 4 {
		return 0
	}
	slices.Sort(samples[:n])
	return samples[n/4]
}

func (d *documents[C]) isBulk(keys int) bool {
	return keys > pace.Combined || keys > 1 && time.Duration(keys)*d.DocumentCost() > maxReservedTime
}

// withPrioritizedConn is like withPooledConn, but a bulk statement leaves one connection free.
func (d *documents[C]) withPrioritizedConn(ctx context.Context, bulk bool, do connUse[C]) error {
	if !bulk {
		return d.withPooledConn(ctx, do)
	}

	release, err := d.takeSlowSlot(ctx)
	if err != nil {
		return err
	}
	defer release()

	select {
	case d.bulkSlots <- struct{}{}:
		defer func() { <-d.bulkSlots }()
		return d.withPooledConn(ctx, do)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// takeSlowSlot precedes a bulk statement. Connections are handed out in turn, so beside the reindex
// of a slow query, every statement of another store's backlog would wait for seconds.
func (d *documents[C]) takeSlowSlot(ctx context.Context) (release func(), err error) {
	slow := maxKeys*d.DocumentCost() > slowTime
	d.mu.Lock()
	if !slow {
		d.fastBulkAt = time.Now()
	}
	yields := slow && time.Since(d.fastBulkAt) < yieldFor
	d.mu.Unlock()

	if !yields {
		return func() {}, nil
	}

	select {
	case d.slowSlots <- struct{}{}:
		return func() { <-d.slowSlots }, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
