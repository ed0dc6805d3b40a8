package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// partStores names the benchmark of syncing a query to OpenSearch. It runs after the rounds of the
// other benchmarks, because OpenSearch would compete with them for CPU.
const partStores = "stores"

// partEdits names the subset of the "stores" benchmark that measures the latency of single-row
// updates during a bulk UPDATE and a reindex. It is quick enough for millions of products.
const partEdits = "edits"

// partIndexers names the subset of the "stores" benchmark that compares kafkasync with the programs
// of -before and -peer.
const partIndexers = "indexers"

// minProducts is the lowest product count at which every category has a product and the latency
// measurement has enough samples.
const minProducts = 200

// shopTables creates %d products in 100 categories, with 2.5 variants each.
const shopTables = `
	CREATE TABLE categories (id bigint PRIMARY KEY, name text NOT NULL, visits bigint NOT NULL DEFAULT 0);
	CREATE TABLE products (id bigint PRIMARY KEY, name text NOT NULL, price numeric(10,2) NOT NULL, category_id bigint);
	CREATE TABLE variants (id bigint PRIMARY KEY, product_id bigint NOT NULL, sku text NOT NULL);
	INSERT INTO categories SELECT n, 'Category ' || n FROM generate_series(1, 100) n;
	INSERT INTO products SELECT n, 'Product number ' || n, n %% 900 + 0.99, n %% 100 + 1 FROM generate_series(1, %[1]d) n;
	INSERT INTO variants SELECT n, n %% %[1]d + 1, 'SKU-' || n FROM generate_series(1, %[1]d * 5 / 2) n;
	CREATE INDEX ON products (category_id);
	CREATE INDEX ON variants (product_id);
	ALTER TABLE products ADD FOREIGN KEY (category_id) REFERENCES categories;
	ALTER TABLE variants ADD FOREIGN KEY (product_id) REFERENCES products`

const shopQuery = `SELECT p.id, p.name, p.price, c.name AS category, (SELECT json_agg(v.sku ORDER BY v.id) FROM variants v WHERE v.product_id = p.id) AS skus ` +
	`FROM products p LEFT JOIN categories c ON c.id = p.category_id`

// stockTable is the SQL for a stock table with one row for every two products (%d is the product
// count). The rows refer to the variants of a fifth of the products.
const stockTable = `
	CREATE TABLE stock (id bigint PRIMARY KEY, variant_id bigint NOT NULL, quantity int NOT NULL DEFAULT 0);
	INSERT INTO stock SELECT n, n %% (%[1]d / 5) + 1 FROM generate_series(1, %[1]d / 2) n;
	CREATE INDEX ON stock (variant_id);
	ALTER TABLE stock REPLICA IDENTITY FULL;
	ANALYZE stock`

const stockQuery = `SELECT p.id, p.name, ` +
	`(SELECT sum(s.quantity) FROM variants v JOIN stock s ON s.variant_id = v.id WHERE v.product_id = p.id) AS stock FROM products p`

// The row labels of the report table.
const (
	initialLoadRate = "first fill, documents/s"
	variantP50      = "from COMMIT of a variant to its product's document, p50 ms"
	variantP99      = "the same, p99 ms"
	pricesTime      = "half of all prices changed, from COMMIT to the last document, s"
	updateTime      = "that UPDATE itself, s"
	categoryTime    = "a renamed category of 1% of the products, s"
	storeMemory     = "peak memory MB"
	otherMemory     = "beside it, that of the node or of Redis, MB"
)

// metricValues holds the values that one scenario measured in one round, by the report's row label.
type metricValues map[string]float64

// scenario is one setup to measure, such as kafkasync or a baseline. Each scenario is a column of
// the report.
type scenario struct {
	name    string
	measure func(context.Context, *shop) (metricValues, error)
}

// shop is a test database of products and its search index. Each scenario gets a new shop in each
// round.
type shop struct {
	postgresSession
	index
	server   *devstack.Postgres
	products int

	enginePID int
}

// storeScenarios returns the store benchmark's scenarios, one for each column of the report.
func (b *bench) storeScenarios() []scenario {
	changes := []measureStep{(*shop).measureVariantUpdates, (*shop).measurePriceUpdate, (*shop).measureCategoryRename, (*shop).measurePeakMemory}
	operations := []measureStep{(*shop).measureIdleCPU, (*shop).measureStoreWaitCommand, (*shop).measureSmallCategoryRename}
	plain := b.kafkasyncStarter(storeSetup{delay: longDelay})
	// Reindex between the two bulk updates, so that each starts from a fresh index. Otherwise the
	// second would be slowed by segment merges that purge the documents replaced by the first.
	edits := scenario{"edits", b.newIndexerMeasurement(plain, (*shop).measureBulkUpdateBaseline, (*shop).measureLatencyDuringReindex, (*shop).measureLatencyDuringBulkUpdate)}
	if b.o.shouldRunBenchmark(partBackground) {
		return b.throttledReconcileScenarios()
	}
	if b.o.shouldRunBenchmark(partEmbeddings) {
		return b.embeddingScenarios()
	}

	var others []scenario
	if b.o.before != "" {
		earlier := b.withEarlierProgram().kafkasyncStarter(storeSetup{delay: longDelay})
		others = append(others, scenario{earlierLabel, b.newIndexerMeasurement(earlier, changes...)})
	}
	if b.o.peer == peerPGSync {
		others = append(others, scenario{"PGSync 7.3", b.newIndexerMeasurement(b.startPGSync, changes...)})
	}

	if !b.o.shouldRunBenchmark(partStores) {
		var sides []scenario
		if b.o.shouldRunBenchmark(partIndexers) {
			sides = append([]scenario{{"kafkasync", b.newIndexerMeasurement(plain, changes...)}}, others...)
		}
		if b.o.shouldRunBenchmark(partEdits) {
			sides = append(sides, edits)
		}
		return sides
	}

	sides := []scenario{
		{"kafkasync", b.newIndexerMeasurement(plain, slices.Concat([]measureStep{(*shop).measureStoreVerifyCommand}, changes, operations)...)},
		edits,
		{"`kafka: embedded`", b.newIndexerMeasurement(b.kafkasyncStarter(storeSetup{delay: longDelay, embedded: true}), changes...)},
		{"`delay: " + shortDelay.String() + "`", b.newIndexerMeasurement(b.kafkasyncStarter(storeSetup{delay: shortDelay}), (*shop).measureUnusedColumnUpdate, (*shop).measureDelayCost)},
		{"two joins", b.newIndexerMeasurement(b.kafkasyncStarter(storeSetup{delay: longDelay, stock: true}), (*shop).measureStockUpdate)},
		{"`_bulk` alone", b.measureBulkAPIBaseline},
		{"the database alone", b.measureDatabaseBaseline},
	}
	return append(sides, others...)
}

// runOpenSearchBenchmarks starts OpenSearch, runs the selected benchmarks that need it, and returns
// their report.
func (b *bench) runOpenSearchBenchmarks(ctx context.Context) (report string, err error) {
	b.progressf("starting OpenSearch")
	engine, err := devstack.StartOpenSearchWithJVMOptions(ctx, "-Xms1g -Xmx1g")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, engine.Close()) }()
	if b.o.shouldBenchmarkIndexers() {
		if report, err = b.compareIndexers(ctx, engine); err != nil {
			return "", err
		}
	}
	for _, p := range b.o.manyStoresBenchmarks() {
		text, err := b.compareManyStores(ctx, engine, p)
		if err != nil {
			return "", err
		}
		report += text
	}
	if b.o.shouldRunBenchmark(partTenants) {
		text, err := b.compareTenants(ctx, engine)
		if err != nil {
			return "", fmt.Errorf("the part %s: %w", partTenants, err)
		}
		report += text
	}
	if b.o.shouldRunBenchmark(partReindex) {
		text, err := b.compareReindexes(ctx, engine)
		if err != nil {
			return "", fmt.Errorf("the part %s: %w", partReindex, err)
		}
		report += text
	}
	if b.o.shouldRunBenchmark(partLarge) {
		text, err := measureLargeStore(ctx, b, engine)
		if err != nil {
			return "", fmt.Errorf("the part %s: %w", partLarge, err)
		}
		report += text
	}
	if !b.o.shouldRunBenchmark(partBusy) {
		return report, nil
	}
	busy, err := b.compareBusyCases(ctx, engine)
	return report + busy, err
}

// compareIndexers measures all scenarios in each round, and returns the report. Round 0 only warms
// up the JVMs of Kafka and OpenSearch.
func (b *bench) compareIndexers(ctx context.Context, engine *devstack.OpenSearch) (string, error) {
	sides := b.storeScenarios()
	rounds := make([][]metricValues, len(sides))
	for round := range b.o.rounds + 1 {
		if round == 0 && b.o.shouldRunBenchmark(partBackground) { // the initial load is the warm-up
			continue
		}
		for turn := range sides {
			i := (turn + round) % len(sides)
			s := &shop{index: index{engine.URL(), fmt.Sprintf("shop%d%d", round, i)}, server: b.db.(*postgres).server, products: b.o.products}
			s.enginePID = engine.PID()
			if round == 0 {
				s.products = max(s.products/4, minProducts)
			}
			f, err := s.withDatabase(ctx, sides[i].measure)
			if err != nil {
				return "", fmt.Errorf("round %d of the %s: %s: %w", round, partStores, sides[i].name, err)
			}
			b.progressf("round %d: %s: %s: %.0f documents/s in the first fill", round, partStores, sides[i].name, f[initialLoadRate])
			if round > 0 {
				rounds[i] = append(rounds[i], f)
			}
		}
	}
	return formatStoresReport(b.o.products, sides, rounds), nil
}

// withDatabase creates the database, calls measure, and then removes the database and the indexes.
func (s *shop) withDatabase(ctx context.Context, measure func(context.Context, *shop) (metricValues, error)) (_ metricValues, err error) {
	if err := s.server.CreateDatabase(ctx, s.name); err != nil {
		return nil, err
	}
	if s.conn, err = pgx.Connect(ctx, s.server.URL(s.name)); err != nil {
		return nil, fmt.Errorf("connecting to Postgres: %w", err)
	}
	defer func() {
		if err = errors.Join(err, s.close(ctx), s.server.DropDatabase(ctx, s.name)); s.engineURL != "" {
			err = errors.Join(err, s.remove(ctx))
		}
	}()
	for _, sql := range []string{fmt.Sprintf(shopTables, s.products), "VACUUM ANALYZE", "CHECKPOINT"} {
		if err := s.exec(ctx, sql); err != nil {
			return nil, fmt.Errorf("creating the tables: %w", err)
		}
	}
	return measure(ctx, s)
}

// timeBulkPriceUpdate raises the prices of half of the products above all other prices, and
// returns the UPDATE's duration in seconds.
func (s *shop) timeBulkPriceUpdate(ctx context.Context) (float64, error) {
	began := time.Now()
	err := s.exec(ctx, fmt.Sprintf("UPDATE products SET price = price + 1000 WHERE id <= %d", s.products/2))
	return time.Since(began).Seconds(), err
}

// indexer is a program that loads an index and keeps it current.
type indexer struct {
	began time.Time // when its first process was started
	// main is the PID of the process that writes the documents, or 0 if unknown. helperPID is the
	// PID of the kafkasync node or, for PGSync, of its Redis server.
	main, helperPID int
	alive           func() error
	end             func() error

	// These fields are set only if the indexer is kafkasync.
	node    *program
	command func(ctx context.Context, args ...string) *exec.Cmd
}

// measureStep takes one measurement of an indexer whose index is complete.
type measureStep func(*shop, context.Context, *indexer, metricValues) error

// newIndexerMeasurement returns a function that starts an indexer, times its initial load, and then
// runs each of the given measurement steps.
func (b *bench) newIndexerMeasurement(start func(context.Context, *shop) (*indexer, error), steps ...measureStep) func(context.Context, *shop) (metricValues, error) {
	return func(ctx context.Context, s *shop) (_ metricValues, err error) {
		p, err := start(ctx, s)
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, p.end()) }()
		if err := s.waitUntilDocumentsMatch(ctx, p, "*", s.products); err != nil {
			return nil, fmt.Errorf("filling: %w", err)
		}
		f := metricValues{initialLoadRate: float64(s.products) / time.Since(p.began).Seconds()}
		for _, measure := range steps {
			if err := b.awaitIdle(ctx); err != nil {
				return nil, err
			}
			if err := measure(s, ctx, p, f); err != nil {
				return nil, err
			}
		}
		return f, nil
	}
}

func (s *shop) measurePeakMemory(_ context.Context, p *indexer, f metricValues) error {
	for line, pid := range map[string]int{storeMemory: p.main, otherMemory: p.helperPID} {
		if pid == 0 {
			continue
		}
		peak, err := peakMemory(pid)
		if err != nil {
			return err
		}
		f[line] = megabytes(peak)
	}
	return nil
}

// measureVariantUpdates updates variants one at a time. The first update is not counted, because it
// waits for work left over from the initial load.
func (s *shop) measureVariantUpdates(ctx context.Context, p *indexer, f metricValues) error {
	var took []time.Duration
	for n := range min(200, s.products/20) + 1 {
		// Pause for a random time, so that the changes are not in phase with an indexer that polls.
		if err := sleep(ctx, rand.N(150*time.Millisecond)); err != nil {
			return err
		}
		variant, sku := 1+rand.IntN(s.products), fmt.Sprintf("changed-%d.", n)
		if err := s.exec(ctx, fmt.Sprintf("UPDATE variants SET sku = '%s' WHERE id = %d", sku, variant)); err != nil {
			return fmt.Errorf("changing a variant: %w", err)
		}
		committed := time.Now()
		if err := s.awaitDocumentContains(ctx, p, variant%s.products+1, sku); err != nil {
			return fmt.Errorf("waiting for a changed variant: %w", err)
		}
		took = append(took, time.Since(committed))
	}
	took = slices.Sorted(slices.Values(took[1:]))
	f[variantP50], f[variantP99] = milliseconds(percentile(took, 50)), milliseconds(percentile(took, 99))
	return nil
}

func (s *shop) measurePriceUpdate(ctx context.Context, p *indexer, f metricValues) (err error) {
	c := bulkChange{query: "price:>=1000", documents: s.products / 2}
	if c.writesBefore, err = s.countWrites(ctx); err != nil {
		return err
	}
	if f[updateTime], err = s.timeBulkPriceUpdate(ctx); err != nil {
		return fmt.Errorf("changing prices: %w", err)
	}
	c.committed = time.Now()
	f[pricesTime], err = s.awaitBulkChangeIndexed(ctx, p, c)
	return err
}

func (s *shop) measureCategoryRename(ctx context.Context, p *indexer, f metricValues) error {
	if err := s.exec(ctx, "UPDATE categories SET name = 'renamed' WHERE id = 1"); err != nil {
		return fmt.Errorf("renaming a category: %w", err)
	}
	committed := time.Now()
	if err := s.waitUntilDocumentsMatch(ctx, p, "category:renamed", s.products/100); err != nil {
		return fmt.Errorf("waiting for a renamed category: %w", err)
	}
	f[categoryTime] = time.Since(committed).Seconds()
	return nil
}

// formatStoresReport returns a table with a column for each scenario. The argument sides lists the
// scenarios, and rounds holds each scenario's measured values, round by round.
func formatStoresReport(products int, sides []scenario, rounds [][]metricValues) string {
	var text strings.Builder
	fmt.Fprintf(&text, "\nA store of %d products in OpenSearch. In brackets, kafkasync's figure divided by this one: the median of the rounds' ratios.\n\n| |", products)
	for _, s := range sides {
		text.WriteString(" " + s.name + " |")
	}
	text.WriteString("\n|---" + strings.Repeat("|---", len(sides)) + "|\n")
	for _, line := range storeReportRows() {
		if !slices.ContainsFunc(rounds, func(all []metricValues) bool { _, measured := all[0][line.name]; return measured }) {
			continue
		}
		text.WriteString("| " + line.name + " |")
		for i, all := range rounds {
			if _, measured := all[0][line.name]; measured {
				fmt.Fprintf(&text, line.format, medianOfSorted(sortedValues(all, func(f metricValues) float64 { return f[line.name] })))
				var ratios []float64
				for round, f := range all {
					ratios = append(ratios, rounds[0][round][line.name]/f[line.name])
				}
				if slices.Sort(ratios); i > 0 && ratios[0] > 0 {
					fmt.Fprintf(&text, " (%.2f)", medianOfSorted(ratios))
				}
			}
			text.WriteString(" |")
		}
		text.WriteString("\n")
	}
	return text.String()
}

// storeReportRow is a row of the report table: its label and the printf format of its values.
type storeReportRow struct{ name, format string }

func storeReportRows() []storeReportRow {
	return []storeReportRow{
		{initialLoadRate, " %.0f"},
		{variantP50, " %.0f"},
		{variantP99, " %.0f"},
		{pricesTime, " %.1f"},
		{updateTime, " %.2f"},
		{categoryTime, " %.2f"},
		{storeMemory, " %.0f"},
		{otherMemory, " %.0f"},
		{idleCPU, " %.1f"},
		{waitP50, " %.0f"},
		{parentP50, " %.0f"},
		{verifyRate, " %.0f"},
		{bulkBaseline, " %.1f"},
		{bulkFirstEdit, " %.1f"},
		{bulkEdit, " %.2f"},
		{bulkTime, " %.1f"},
		{bulkSlowdown, " %.2f"},
		{rebuildEdit, " %.2f"},
		{writesPerChange, " %.2f"},
		{delayCost, " %.2f"},
		{unreadWrites, " %.0f"},
		{stockTime, " %.1f"},
		{stockWrites, " %.2f"},
		{reconcileTime, " %.0f"},
		{reconcileWork, " %.1f"},
		{reconcileShare, " %.2f"},
		{serverShare, " %.2f"},
		{storeCPU, " %.0f"},
		{engineCPU, " %.0f"},
	}
}
