package stores

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/kafkasync/kafkasync/bench/poll"
)

// The labels of the rows about edits beside bulk work.
const (
	bulkBaseline  = "all prices changed, without edits, from COMMIT to the last document, s"
	bulkFirstEdit = "all prices changed: an edit right after the COMMIT, s"
	bulkEdit      = "the slowest single edit after that, s"
	bulkTime      = "that bulk change, from COMMIT to the last document, s"
	bulkSlowdown  = "that time, to the time of the same bulk change without edits"
	rebuildEdit   = "the slowest single edit during `store rebuild`, s"
)

// timeEdit runs a statement that writes a new text (%s) to a product (%d). It returns the seconds
// from the commit until the product's document contains the text.
func (t *trial) timeEdit(ctx context.Context, statement string, id int) (float64, error) {
	text := fmt.Sprintf("edit-%d.", rand.Int())
	took, err := t.TimeChange(ctx, fmt.Sprintf(statement, text, id), func() error { return t.AwaitText(ctx, id, text) })
	return took.Seconds(), err
}

// slowestEditUntil makes four edits per second until done reports true, and returns the longest
// latency in seconds.
func (t *trial) slowestEditUntil(ctx context.Context, done func() (bool, error)) (slowest float64, err error) {
	err = poll.Every(ctx, 250*time.Millisecond, func() (bool, error) {
		took, err := t.timeEdit(ctx, "UPDATE products SET name = '%s' WHERE id = %d", 1+rand.IntN(t.Products))
		if err != nil {
			return false, err
		}

		slowest = max(slowest, took)
		return done()
	})
	return slowest, err
}

// raiseAllPrices adds floor to every product's price, so that a search for prices of at least floor
// counts the updated documents.
func (t *trial) raiseAllPrices(ctx context.Context, floor int) (c bulkChange, err error) {
	c = bulkChange{query: fmt.Sprint("price:>=", floor), documents: t.Products}
	if c.writesBefore, err = t.Writes(ctx); err != nil {
		return c, err
	}

	err = t.Exec(ctx, fmt.Sprint("UPDATE products SET price = price + ", floor))
	c.committed = time.Now()
	return c, err
}

// measureBulkAlone measures how long a bulk UPDATE takes to be indexed while nothing else changes,
// and then removes the dead rows. The result is the baseline for measureEditsInBulk.
func (t *trial) measureBulkAlone(ctx context.Context) error {
	change, err := t.raiseAllPrices(ctx, 5000)
	if err != nil {
		return err
	}

	if t.got[bulkBaseline], err = t.awaitBulkChange(ctx, change); err != nil {
		return err
	}
	return t.Exec(ctx, "VACUUM products")
}

func (t *trial) measureEditsInBulk(ctx context.Context) error {
	change, err := t.raiseAllPrices(ctx, 50_000)
	if err != nil {
		return err
	}

	// Time a single edit right after the bulk UPDATE. The pipeline publishes in commit order, so
	// the edit waits behind all messages of the bulk UPDATE. The edit must insert a new product. An
	// existing product also has a message from the bulk UPDATE, and the store could pick up the
	// edit early when it reloads the product for that message.
	const insert = "INSERT INTO products (name, id, price) VALUES ('%s', %d, 0)"
	if t.got[bulkFirstEdit], err = t.timeEdit(ctx, insert, t.Products+1); err != nil {
		return err
	}

	counting, stop := context.WithCancel(ctx)
	var took float64 // written before the send on indexed
	indexed := make(chan error, 1)
	go func() {
		var err error
		took, err = t.awaitBulkChange(counting, change)
		indexed <- err
	}()

	t.got[bulkEdit], err = t.slowestEditUntil(ctx, func() (bool, error) { return len(indexed) > 0, nil })
	stop()
	err = errors.Join(err, <-indexed)

	t.got[bulkTime] = took
	t.got[bulkSlowdown] = took / t.got[bulkBaseline]
	return err
}

func (t *trial) measureEditsInReindex(ctx context.Context) (err error) {
	if err := t.command(ctx, "rebuild"); err != nil {
		return err
	}

	t.got[rebuildEdit], err = t.slowestEditUntil(ctx, func() (bool, error) {
		store, err := t.Node.Store(ctx)
		return store != nil && store.Loading == nil, err
	})
	return err
}
