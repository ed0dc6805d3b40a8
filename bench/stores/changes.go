package stores

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/search"
)

// The labels of the rows that are measured for every indexer.
const (
	loadRate     = "first fill, documents/s"
	variantP50   = "from COMMIT of a variant to its product's document, p50 ms"
	variantP99   = "the same, p99 ms"
	pricesTime   = "half of all prices changed, from COMMIT to the last document, s"
	updateTime   = "that UPDATE itself, s"
	categoryTime = "a renamed category of 1% of the products, s"
	storeMemory  = "peak memory MB"
	otherMemory  = "beside it, that of the node or of Redis, MB"
)

// updateVariant changes a random variant for the nth time. It returns how long the UPDATE took, and
// how long await then took to see the new SKU in the product.
func (t *trial) updateVariant(
	ctx context.Context, n int, await func(product int, sku string) error,
) (update, took time.Duration, err error) {
	variant := 1 + rand.IntN(t.Products)
	sku := fmt.Sprintf("changed-%d.", n)

	began := time.Now()
	took, err = t.TimeChange(ctx, fmt.Sprintf("UPDATE variants SET sku = '%s' WHERE id = %d", sku, variant), func() error {
		update = time.Since(began)
		return await(variant%t.Products+1, sku)
	})
	return update, took, err
}

// variantUpdates returns how many variants are updated one at a time.
func (t *trial) variantUpdates() int { return min(200, t.Products/20) }

// measureVariantUpdates does not count the first update, because it waits for work left over from
// the initial load.
func (t *trial) measureVariantUpdates(ctx context.Context) error {
	took, err := sample(ctx, t.variantUpdates()+1, editPause, func(n int) (time.Duration, error) {
		_, took, err := t.updateVariant(ctx, n, func(product int, sku string) error { return t.AwaitText(ctx, product, sku) })
		return took, err
	})
	if err != nil {
		return err
	}

	t.got[variantP50] = report.PercentileMillis(took[1:], 50)
	t.got[variantP99] = report.PercentileMillis(took[1:], 99)
	return nil
}

// raisePricesSQL raises the prices of the products up to an ID above all other prices.
const raisePricesSQL = "UPDATE products SET price = price + 1000 WHERE id <= %d"

// raiseHalfOfPrices returns the seconds that the UPDATE took.
func (t *trial) raiseHalfOfPrices(ctx context.Context) (float64, error) {
	began := time.Now()
	err := t.Exec(ctx, fmt.Sprintf(raisePricesSQL, t.Products/2))
	return time.Since(began).Seconds(), err
}

func (t *trial) measurePriceUpdate(ctx context.Context) (err error) {
	c := bulkChange{query: "price:>=1000", documents: t.Products / 2}
	if c.writesBefore, err = t.Writes(ctx); err != nil {
		return err
	}

	if t.got[updateTime], err = t.raiseHalfOfPrices(ctx); err != nil {
		return err
	}
	c.committed = time.Now()

	t.got[pricesTime], err = t.awaitBulkChange(ctx, c)
	return err
}

// bulkChange describes a committed bulk UPDATE. The UPDATE is fully indexed once the given number
// of documents match query.
type bulkChange struct {
	query        string
	documents    int
	writesBefore int
	committed    time.Time
}

// awaitBulkChange returns how many seconds after the commit all documents of a bulk change could be
// searched. It watches the engine's write counter first, because each count forces a refresh, and
// dozens of refreshes slow down the writes.
func (t *trial) awaitBulkChange(ctx context.Context, c bulkChange) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, search.Timeout)
	defer cancel()

	err := poll.Every(ctx, 100*time.Millisecond, func() (bool, error) {
		writes, err := t.Writes(ctx)
		return writes-c.writesBefore >= c.documents, errors.Join(err, t.Alive())
	})
	if err == nil {
		err = t.AwaitCount(ctx, c.query, c.documents)
	}
	if err != nil {
		return 0, fmt.Errorf("waiting for the documents with %s: %w", c.query, err)
	}
	return time.Since(c.committed).Seconds(), nil
}

func (t *trial) measureCategoryRename(ctx context.Context) error {
	took, err := t.TimeChange(ctx, "UPDATE categories SET name = 'renamed' WHERE id = 1", func() error {
		return t.AwaitCount(ctx, "category:renamed", t.Products/100)
	})
	t.got[categoryTime] = took.Seconds()
	return err
}

func (t *trial) measureMemory(context.Context) error {
	for label, pid := range map[string]int{storeMemory: t.WriterPID, otherMemory: t.HelperPID} {
		if pid == 0 {
			continue
		}

		peak, err := machine.PeakMemory(pid)
		if err != nil {
			return err
		}
		t.got[label] = report.Megabytes(peak)
	}
	return nil
}
