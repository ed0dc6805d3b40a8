package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// partTable names the benchmark that compares two ways to keep a query's result in Postgres: a
// materialized view, and a plain table that kafkasync keeps up to date.
const partTable = "table"

// copyTable creates an empty table for the rows of shopQuery.
const copyTable = "CREATE TABLE %s (id bigint PRIMARY KEY, name text, price numeric(10,2), category text, skus json)"

// The row labels in the report of the "table" benchmark.
const (
	tableP50      = "store: from COMMIT of a variant to its product's row, p50 ms"
	tableP99      = "the same, p99 ms"
	refreshTime   = "`REFRESH MATERIALIZED VIEW CONCURRENTLY` after that change, ms"
	refreshRatio  = "the refresh divided by the store's p50"
	tableLoad     = "store: initial load, from the start of the process, rows/s"
	insertLoad    = "`INSERT ... SELECT`, rows/s"
	loadRatio     = "the store's rate divided by that of the `INSERT`"
	plainUpdate   = "`UPDATE` of half of all prices without kafkasync, s"
	storeUpdate   = "the same with the store, s"
	updateRatio   = "that `UPDATE` with the store divided by without"
	tableCatchUp  = "store: from COMMIT of that `UPDATE` to the last row, s"
	plainSingle   = "`UPDATE` of one variant without kafkasync, p50 ms"
	storeSingle   = "the same with the store, p50 ms"
	singleUpdates = 200
)

// compareWithMaterializedView benchmarks a table that kafkasync keeps up to date against a
// materialized view of the same query, and returns the report. In every round, each of the two gets
// a new database.
func (b *bench) compareWithMaterializedView(ctx context.Context) (string, error) {
	var rounds []metricValues
	for round := range b.o.rounds + 1 { // round 0 only warms up Kafka
		f := metricValues{}
		for turn := range 2 {
			side := (turn + round) % 2
			s := &shop{index: index{name: fmt.Sprintf("table%d%d", round, side)}, server: b.db.(*postgres).server, products: b.o.products}
			if round == 0 {
				s.products = max(s.products/4, minProducts)
			}
			measure := []func(context.Context, *shop, metricValues) error{b.measureTableStore, b.measureMaterializedView}[side]
			if _, err := s.withDatabase(ctx, func(ctx context.Context, s *shop) (metricValues, error) { return f, measure(ctx, s, f) }); err != nil {
				return "", fmt.Errorf("round %d of the part %s: %w", round, partTable, err)
			}
		}
		f[refreshRatio], f[loadRatio], f[updateRatio] = f[refreshTime]/f[tableP50], f[tableLoad]/f[insertLoad], f[storeUpdate]/f[plainUpdate]
		if b.progressf("round %d: %s: %.0f rows/s in the initial load", round, partTable, f[tableLoad]); round > 0 {
			rounds = append(rounds, f)
		}
	}
	var text strings.Builder
	fmt.Fprintf(&text, "\nA store of %d products in a table of the source's database. Each line is the median of the rounds.\n\n| | |\n|---|---|\n", b.o.products)
	for _, line := range []storeReportRow{
		{tableP50, "%.1f"},
		{tableP99, "%.1f"},
		{refreshTime, "%.0f"},
		{refreshRatio, "%.0f"},
		{tableLoad, "%.0f"},
		{insertLoad, "%.0f"},
		{loadRatio, "%.2f"},
		{plainUpdate, "%.2f"},
		{storeUpdate, "%.2f"},
		{updateRatio, "%.2f"},
		{tableCatchUp, "%.1f"},
		{plainSingle, "%.2f"},
		{storeSingle, "%.2f"},
	} {
		fmt.Fprintf(&text, "| %s | "+line.format+" |\n", line.name, medianOfSorted(sortedValues(rounds, func(f metricValues) float64 { return f[line.name] })))
	}
	return text.String(), nil
}

// timeStatement runs a statement on an idle machine, and returns its duration.
func (b *bench) timeStatement(ctx context.Context, s *shop, sql string) (time.Duration, error) {
	if err := b.awaitIdle(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := s.exec(ctx, sql); err != nil {
		return 0, fmt.Errorf("running %.30s: %w", sql, err)
	}
	return time.Since(began), nil
}

// measureMaterializedView measures the baseline: a materialized view, without kafkasync.
func (b *bench) measureMaterializedView(ctx context.Context, s *shop, f metricValues) error {
	// Use jsonb, because a concurrent refresh compares rows and json has no equality operator. Turn
	// off JIT, which would slow the query down.
	view := strings.Replace(shopQuery, "json_agg", "jsonb_agg", 1)
	if err := s.exec(ctx, "SET jit = off; "+fmt.Sprintf(copyTable, "inserted")+
		"; CREATE MATERIALIZED VIEW refreshed AS "+view+"; CREATE UNIQUE INDEX ON refreshed (id); ANALYZE refreshed"); err != nil {
		return fmt.Errorf("creating the view: %w", err)
	}
	inserted, err := b.timeStatement(ctx, s, "INSERT INTO inserted "+shopQuery)
	if err != nil {
		return err
	}
	if f[plainSingle], _, err = s.measureUpdatesOneByOne(ctx, func(int, string) error { return nil }); err != nil {
		return err
	}
	if err := s.exec(ctx, "REFRESH MATERIALIZED VIEW refreshed; UPDATE variants SET sku = 'changed' WHERE id = 1"); err != nil {
		return fmt.Errorf("changing a variant: %w", err)
	}
	refreshed, err := b.timeStatement(ctx, s, "REFRESH MATERIALIZED VIEW CONCURRENTLY refreshed")
	if err := errors.Join(err, b.awaitIdle(ctx)); err != nil {
		return err
	}
	f[insertLoad], f[refreshTime] = float64(s.products)/inserted.Seconds(), milliseconds(refreshed)
	f[plainUpdate], err = s.timeBulkPriceUpdate(ctx)
	return err
}

// measureTableStore measures a store whose target is the table named "stored".
func (b *bench) measureTableStore(ctx context.Context, s *shop, f metricValues) (err error) {
	if err := s.exec(ctx, fmt.Sprintf(copyTable, "stored")); err != nil {
		return fmt.Errorf("creating the target: %w", err)
	}
	p, err := b.kafkasyncStarter(storeSetup{delay: longDelay, table: "public.stored"})(ctx, s)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.end()) }()
	if err := s.awaitMatchingRowsInTarget(ctx, p, "true", s.products); err != nil {
		return fmt.Errorf("filling: %w", err)
	}
	f[tableLoad] = float64(s.products) / time.Since(p.began).Seconds()
	if err := errors.Join(p.command(ctx, "store", "wait", "search").Run(), b.awaitIdle(ctx)); err != nil {
		return fmt.Errorf("waiting for the end of the initial load: %w", err)
	}
	var took []time.Duration
	f[storeSingle], took, err = s.measureUpdatesOneByOne(ctx, func(product int, sku string) error {
		return s.pollUntilQueryTrue(ctx, p, 500*time.Microsecond, "SELECT strpos(skus::text, $2) > 0 FROM stored WHERE id = $1", product, sku)
	})
	if err := errors.Join(err, b.awaitIdle(ctx)); err != nil {
		return err
	}
	f[tableP50], f[tableP99] = milliseconds(percentile(took, 50)), milliseconds(percentile(took, 99))
	if f[storeUpdate], err = s.timeBulkPriceUpdate(ctx); err != nil {
		return fmt.Errorf("changing prices: %w", err)
	}
	committed := time.Now()
	err = s.awaitMatchingRowsInTarget(ctx, p, "price >= 1000", s.products/2)
	f[tableCatchUp] = time.Since(committed).Seconds()
	return err
}

// measureUpdatesOneByOne updates product variants one at a time, and calls await after each
// update. It returns the median duration of the UPDATE statements in milliseconds, and the sorted
// durations of the await calls.
func (s *shop) measureUpdatesOneByOne(ctx context.Context, await func(product int, sku string) error) (float64, []time.Duration, error) {
	var updates, waits []time.Duration
	for n := range min(singleUpdates, s.products/20) {
		if err := sleep(ctx, rand.N(50*time.Millisecond)); err != nil {
			return 0, nil, err
		}
		variant, sku, began := 1+rand.IntN(s.products), fmt.Sprintf("changed-%d.", n), time.Now()
		if err := s.exec(ctx, fmt.Sprintf("UPDATE variants SET sku = '%s' WHERE id = %d", sku, variant)); err != nil {
			return 0, nil, fmt.Errorf("changing a variant: %w", err)
		}
		committed := time.Now()
		if err := await(variant%s.products+1, sku); err != nil {
			return 0, nil, fmt.Errorf("waiting for a changed variant: %w", err)
		}
		updates, waits = append(updates, committed.Sub(began)), append(waits, time.Since(committed))
	}
	slices.Sort(updates)
	slices.Sort(waits)
	return milliseconds(percentile(updates, 50)), waits, nil
}

// awaitMatchingRowsInTarget waits until all products with an ID up to `last` satisfy a condition in
// the target table. To leave CPU for the store, the query checks the product with the highest ID
// first, and counts the rows only if that product matches.
func (s *shop) awaitMatchingRowsInTarget(ctx context.Context, p *indexer, condition string, last int) error {
	return s.pollUntilQueryTrue(ctx, p, 50*time.Millisecond, fmt.Sprintf(`SELECT CASE WHEN EXISTS (SELECT FROM stored WHERE id = $1::bigint AND %s)
		THEN (SELECT count(*) FROM stored WHERE %[1]s) = $1 ELSE false END`, condition), last)
}

func (s *shop) pollUntilQueryTrue(ctx context.Context, p *indexer, interval time.Duration, sql string, args ...any) error {
	return pollEvery(ctx, interval, func() (done bool, err error) {
		if err := s.conn.QueryRow(ctx, sql, append([]any{pgx.QueryExecModeExec}, args...)...).Scan(&done); err != nil {
			return false, fmt.Errorf("reading the target: %w", err)
		}
		return done, p.alive()
	})
}
