package stores

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
)

// The labels of the rows of Table.
const (
	tableP50     = "store: from COMMIT of a variant to its product's row, p50 ms"
	tableP99     = "the same, p99 ms"
	refreshTime  = "`REFRESH MATERIALIZED VIEW CONCURRENTLY` after that change, ms"
	refreshRatio = "the refresh divided by the store's p50"
	tableLoad    = "store: initial load, from the start of the process, rows/s"
	insertLoad   = "`INSERT ... SELECT`, rows/s"
	loadRatio    = "the store's rate divided by that of the `INSERT`"
	plainUpdate  = "`UPDATE` of half of all prices without kafkasync, s"
	storeUpdate  = "the same with the store, s"
	updateRatio  = "that `UPDATE` with the store divided by without"
	tableCatchUp = "store: from COMMIT of that `UPDATE` to the last row, s"
	plainSingle  = "`UPDATE` of one variant without kafkasync, p50 ms"
	storeSingle  = "the same with the store, p50 ms"
)

// Table is the part that compares two ways to keep a query's result in Postgres: a materialized
// view, and a plain table that kafkasync keeps up to date.
type Table struct{}

// Measure gives each of the two a new database in every round. Round 0 only warms up Kafka.
func (Table) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	sides := []step{(*trial).measureTableStore, (*trial).measureMaterializedView}

	var rounds []values
	for round := range r.Rounds + 1 {
		got := values{}
		for turn := range sides {
			i := (turn + round) % len(sides)
			if err := runTrial(ctx, r, fmt.Sprintf("table%d%d", round, i), round, got, sides[i]); err != nil {
				return "", fmt.Errorf("round %d: %w", round, err)
			}
		}

		got[refreshRatio] = got[refreshTime] / got[tableP50]
		got[loadRatio] = got[tableLoad] / got[insertLoad]
		got[updateRatio] = got[storeUpdate] / got[plainUpdate]
		r.Progressf("round %d: table: %.0f rows/s in the initial load", round, got[tableLoad])
		rounds = append(rounds, got)
	}

	rows := []row{
		{tableP50, 1},
		{tableP99, 1},
		{refreshTime, 0},
		{refreshRatio, 0},
		{tableLoad, 0},
		{insertLoad, 0},
		{loadRatio, 2},
		{plainUpdate, 2},
		{storeUpdate, 2},
		{updateRatio, 2},
		{tableCatchUp, 1},
		{plainSingle, 2},
		{storeSingle, 2},
	}
	caption := fmt.Sprintf("A store of %d products in a table of the source's database. Each line is the median of the rounds.", r.Products)
	return formatTable(caption, rows, []column{{rounds: rounds[1:]}}, false), nil
}

// measureMaterializedView measures the baseline, without kafkasync.
func (t *trial) measureMaterializedView(ctx context.Context) error {
	// Use jsonb, because a concurrent refresh compares rows and json has no equality operator. Turn
	// off JIT, which would slow the query down.
	view := strings.Replace(shop.Query, "json_agg", "jsonb_agg", 1)
	if err := t.Exec(ctx, "SET jit = off; "+fmt.Sprintf(shop.CopyTable, "inserted")+
		"; CREATE MATERIALIZED VIEW refreshed AS "+view+"; CREATE UNIQUE INDEX ON refreshed (id); ANALYZE refreshed"); err != nil {
		return err
	}

	inserted, err := t.timeStatement(ctx, "INSERT INTO inserted "+shop.Query)
	if err != nil {
		return err
	}
	t.got[insertLoad] = float64(t.Products) / inserted.Seconds()

	if t.got[plainSingle], _, err = t.updateVariants(ctx, func(int, string) error { return nil }); err != nil {
		return err
	}

	if err := t.Exec(ctx, "REFRESH MATERIALIZED VIEW refreshed; UPDATE variants SET sku = 'changed' WHERE id = 1"); err != nil {
		return err
	}
	refreshed, err := t.timeStatement(ctx, "REFRESH MATERIALIZED VIEW CONCURRENTLY refreshed")
	if err != nil {
		return err
	}
	t.got[refreshTime] = report.Millis(refreshed)

	if err := t.AwaitIdle(ctx); err != nil {
		return err
	}
	t.got[plainUpdate], err = t.raiseHalfOfPrices(ctx)
	return err
}

// timeStatement runs a statement on an idle machine, and returns its duration.
func (t *trial) timeStatement(ctx context.Context, sql string) (time.Duration, error) {
	if err := t.AwaitIdle(ctx); err != nil {
		return 0, err
	}

	began := time.Now()
	err := t.Exec(ctx, sql)
	return time.Since(began), err
}

// measureTableStore measures a store whose target is the table "stored".
func (t *trial) measureTableStore(ctx context.Context) (err error) {
	if t.Indexer, err = (shop.Store{Table: true}).Start(ctx, t.Shop); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.End()) }()

	if err := t.AwaitRows(ctx, "true", t.Products); err != nil {
		return fmt.Errorf("filling: %w", err)
	}
	t.got[tableLoad] = t.rateSince(t.Began)
	if err := errors.Join(t.Node.Run(ctx, "store", "wait", "search"), t.AwaitIdle(ctx)); err != nil {
		return err
	}

	update, took, err := t.updateVariants(ctx, func(product int, sku string) error {
		return t.AwaitTrue(ctx, 500*time.Microsecond, "SELECT strpos(skus::text, $2) > 0 FROM stored WHERE id = $1", product, sku)
	})
	if err != nil {
		return err
	}
	t.got[storeSingle] = update
	t.got[tableP50] = report.PercentileMillis(took, 50)
	t.got[tableP99] = report.PercentileMillis(took, 99)

	if err := t.AwaitIdle(ctx); err != nil {
		return err
	}
	if t.got[storeUpdate], err = t.raiseHalfOfPrices(ctx); err != nil {
		return err
	}

	committed := time.Now()
	err = t.AwaitRows(ctx, "price >= 1000", t.Products/2)
	t.got[tableCatchUp] = time.Since(committed).Seconds()
	return err
}

// updateVariants updates variants one at a time. It returns the median duration of the statements
// in milliseconds, and how long await took after each.
func (t *trial) updateVariants(ctx context.Context, await func(product int, sku string) error) (float64, []time.Duration, error) {
	var updates []time.Duration
	waits, err := sample(ctx, t.variantUpdates(), 50*time.Millisecond, func(n int) (time.Duration, error) {
		update, took, err := t.updateVariant(ctx, n, await)
		updates = append(updates, update)
		return took, err
	})
	if err != nil {
		return 0, nil, err
	}
	return report.PercentileMillis(updates, 50), waits, nil
}
