package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// These benchmarks run one node with many stores, whose queries all join the same table.
const (
	partMany     = "many"
	partRestarts = "restarts"
)

// The row labels of the report of the benchmark with many stores.
const (
	loadTime        = "from the start until all stores are loaded, s"
	loadCPU         = "kafkasync's CPU time until then, s"
	manyIdleCPU     = "idle, % of a core"
	manyThreads     = "threads"
	manySessions    = "database connections"
	manyEdit        = "one edit, p50 ms"
	manySharedEdit  = "a changed row that all stores read, p50 ms"
	manyFirstShared = "the first such change after a pause, ms"
	manyWait        = "`store wait` for one store after one edit, p50 ms"
)

// The row labels of the restart benchmark's report. Each is appended to the name of the signal that
// stopped the node.
const (
	restartStop    = ": until the process has exited, s"
	restartArrived = ": from the start until one change per store has arrived, s"
	restartCurrent = ": from the start until `store wait` has succeeded for all stores, s"
	restartWrites  = ": documents written"
)

// settleTime is how long the benchmark waits for startup work to end before it considers the stores
// idle.
const settleTime = 15 * time.Second

// manyStoresSize is a number of stores, and the number of rows of each.
type manyStoresSize struct{ stores, rows int }

// parseManyStoresSizes parses a list such as "40x2000,200x20".
func parseManyStoresSizes(list string) (sizes []manyStoresSize, err error) {
	for text := range strings.SplitSeq(list, ",") {
		left, right, _ := strings.Cut(text, "x")
		stores, storesErr := strconv.Atoi(left)
		rows, rowsErr := strconv.Atoi(right)
		if storesErr != nil || rowsErr != nil || stores < 1 || rows < 1 {
			return nil, fmt.Errorf("the size %q: want STORESxROWS, such as 40x2000", text)
		}
		sizes = append(sizes, manyStoresSize{stores, rows})
	}
	return sizes, nil
}

// checkManyStoresFlags validates the flags of the benchmarks with many stores (partMany and
// partRestarts).
func (o options) checkManyStoresFlags() error {
	for broker := range strings.SplitSeq(o.brokers, ",") {
		if broker != "kafka" && broker != "embedded" {
			return fmt.Errorf("-brokers is %q: want kafka, embedded or both", o.brokers)
		}
	}
	_, manyErr := parseManyStoresSizes(o.manySizes)
	_, restartErr := parseManyStoresSizes(o.restartSizes)
	return errors.Join(manyErr, restartErr)
}

// manyStoresPart describes a benchmark with many stores on one node: steady state (partMany) or
// restarts (partRestarts).
type manyStoresPart struct {
	name, title, sizes string
	backfillRate       string // "" for the default
	lines              []storeReportRow
	measure            func(*manyStores, context.Context, metricValues) error
}

func (o options) manyStoresBenchmarks() []manyStoresPart {
	restarts := []storeReportRow{{loadTime, " %.1f"}}
	for _, signal := range []string{"SIGTERM", "SIGKILL"} {
		restarts = append(restarts, storeReportRow{signal + restartStop, " %.1f"}, storeReportRow{signal + restartArrived, " %.1f"},
			storeReportRow{signal + restartCurrent, " %.1f"}, storeReportRow{signal + restartWrites, " %.0f"})
	}
	many := []storeReportRow{
		{loadTime, " %.1f"},
		{loadCPU, " %.1f"},
		{manyIdleCPU, " %.1f"},
		{manyThreads, " %.0f"},
		{manySessions, " %.0f"},
		{storeMemory, " %.0f"},
		{manyEdit, " %.0f"},
		{manySharedEdit, " %.0f"},
		{manyFirstShared, " %.0f"},
		{manyWait, " %.0f"},
	}
	return slices.DeleteFunc([]manyStoresPart{
		{partMany, "Many stores on one node", o.manySizes, "", many, (*manyStores).measureSteadyState},
		{partRestarts, "Restarts, with `backfill_rate: max`", o.restartSizes, "max", restarts, (*manyStores).measureRestarts},
	}, func(p manyStoresPart) bool { return !o.shouldRunBenchmark(p.name) })
}

// compareManyStores runs the benchmark p for each number of stores and kind of broker, and returns
// the report.
func (b *bench) compareManyStores(ctx context.Context, engine *devstack.OpenSearch, p manyStoresPart) (string, error) {
	sizes, err := parseManyStoresSizes(p.sizes)
	if err != nil {
		return "", err
	}
	var columns []string
	var results [][]metricValues // by column and round
	for _, size := range sizes {
		for broker := range strings.SplitSeq(b.o.brokers, ",") {
			column := fmt.Sprintf("%d stores of %d rows, %s", size.stores, size.rows, broker)
			var rounds []metricValues
			for round := 1; round <= b.o.rounds; round++ {
				f := &manyStores{bench: b, manyStoresSize: size, embedded: broker == "embedded", backfillRate: p.backfillRate}
				f.engineURL, f.name = engine.URL(), fmt.Sprintf("%s%dr%d", p.name, len(columns), round)
				got, err := f.withLoadedStores(ctx, p.measure)
				if err != nil {
					return "", fmt.Errorf("round %d of the %s: %s: %w", round, p.name, column, err)
				}
				for _, line := range slices.Sorted(maps.Keys(got)) {
					b.progressf("round %d: %s: %s: %.1f", round, column, line, got[line])
				}
				rounds = append(rounds, got)
			}
			columns, results = append(columns, column), append(results, rounds)
		}
	}
	return formatManyStoresReport(p, columns, results), nil
}

// formatManyStoresReport returns a table with the medians of the rounds.
func formatManyStoresReport(p manyStoresPart, columns []string, results [][]metricValues) string {
	var text strings.Builder
	fmt.Fprintf(&text, "\n%s:\n\n| | %s |\n|---%s|\n", p.title, strings.Join(columns, " | "), strings.Repeat("|---", len(columns)))
	for _, line := range p.lines {
		text.WriteString("| " + line.name + " |")
		for _, rounds := range results {
			if _, measured := rounds[0][line.name]; !measured {
				text.WriteString(" |")
				continue
			}
			fmt.Fprintf(&text, line.format+" |", medianOfSorted(sortedValues(rounds, func(f metricValues) float64 { return f[line.name] })))
		}
		text.WriteString("\n")
	}
	return text.String()
}

// measureSteadyState measures the resource usage of idle stores, and then the latency of single-row
// changes.
func (f *manyStores) measureSteadyState(ctx context.Context, got metricValues) error {
	const span = 30 * time.Second
	if err := sleep(ctx, settleTime); err != nil {
		return err
	}
	before, err := readResourceUsage(f.process.PID())
	if err = errors.Join(err, sleep(ctx, span)); err != nil {
		return err
	}
	after, err := readResourceUsage(f.process.PID())
	var sessions float64
	const count = "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = current_database()"
	if err = errors.Join(err, f.conn.QueryRow(ctx, count).Scan(&sessions)); err != nil {
		return fmt.Errorf("measuring the idle stores: %w", err)
	}
	got[manyIdleCPU] = 100 * (after.cpu - before.cpu).Seconds() / span.Seconds()
	got[manyThreads], got[manySessions] = float64(after.threads), sessions
	if err := f.measureRowUpdateLatency(ctx, got); err != nil {
		return err
	}
	after, err = readResourceUsage(f.process.PID())
	got[storeMemory] = megabytes(after.peak)
	return err
}

func (f *manyStores) measureRowUpdateLatency(ctx context.Context, got metricValues) (err error) {
	// Edit a different store each time, because a store that has just loaded a row is faster.
	var took []time.Duration
	for n := range 21 {
		store, text := n%f.stores, fmt.Sprintf("edit-%d.", n)
		edit := fmt.Sprintf("UPDATE t%d SET title = '%s' WHERE id = 1", store, text)
		if err := errors.Join(sleep(ctx, rand.N(150*time.Millisecond)), f.exec(ctx, edit)); err != nil {
			return fmt.Errorf("editing a row: %w", err)
		}
		committed := time.Now()
		if err := f.searchIndexOfStore(store).awaitDocumentContains(ctx, f.indexer, 1, text); err != nil {
			return fmt.Errorf("waiting for an edit: %w", err)
		}
		took = append(took, time.Since(committed))
	}
	got[manyEdit] = milliseconds(percentile(slices.Sorted(slices.Values(took)), 50))
	// Row 1 of every table joins user 2, so this update changes one document in every store.
	const shared = "UPDATE users SET name = 'user %s' WHERE id = 2"
	if err := errors.Join(sleep(ctx, settleTime), f.exec(ctx, fmt.Sprintf(shared, "first"))); err != nil {
		return fmt.Errorf("editing a row that all stores read: %w", err)
	}
	committed := time.Now()
	if err := f.awaitTextInAllStores(ctx, 1, "user first"); err != nil {
		return fmt.Errorf("waiting for a row that all stores read: %w", err)
	}
	got[manyFirstShared] = milliseconds(time.Since(committed))
	got[manySharedEdit], err = f.measureMedianLatency(ctx, shared, func(text string) error {
		return f.awaitTextInAllStores(ctx, 1, "user "+text)
	})
	if err != nil {
		return fmt.Errorf("editing a row that all stores read: %w", err)
	}
	got[manyWait], err = f.measureMedianLatency(ctx, "UPDATE t0 SET title = '%s' WHERE id = 1", func(string) error { return f.awaitStoreCaughtUp(ctx, 0) })
	return err
}

// measureRestarts measures a restart after SIGTERM and one after SIGKILL. While the node is down,
// one row of each store is changed.
func (f *manyStores) measureRestarts(ctx context.Context, got metricValues) error {
	if err := errors.Join(f.awaitAllStoresCaughtUp(ctx), sleep(ctx, settleTime)); err != nil {
		return err
	}
	if err := f.measureRestartAfterSignal(ctx, "SIGTERM", syscall.SIGTERM, got); err != nil {
		return fmt.Errorf("restarting after SIGTERM: %w", err)
	}
	if err := f.measureRestartAfterSignal(ctx, "SIGKILL", syscall.SIGKILL, got); err != nil {
		return fmt.Errorf("restarting after SIGKILL: %w", err)
	}
	return nil
}

func (f *manyStores) measureRestartAfterSignal(ctx context.Context, name string, signal syscall.Signal, got metricValues) error {
	all := index{f.engineURL, f.name + "-*"}
	before, err := all.countWrites(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	if err := f.process.SignalAndWait(signal); err != nil {
		return err
	}
	got[name+restartStop] = time.Since(began).Seconds()
	for i := range f.stores {
		if err := f.exec(ctx, fmt.Sprintf("UPDATE t%d SET title = 'after %s' WHERE id = %d", i, name, f.rows)); err != nil {
			return err
		}
	}
	if err := f.startNode(ctx); err != nil {
		return err
	}
	if err := f.awaitTextInAllStores(ctx, f.rows, "after "+name); err != nil {
		return err
	}
	got[name+restartArrived] = time.Since(f.began).Seconds()
	if err := f.awaitAllStoresCaughtUp(ctx); err != nil {
		return err
	}
	got[name+restartCurrent] = time.Since(f.began).Seconds()
	if err := sleep(ctx, settleTime); err != nil {
		return err
	}
	after, err := all.countWrites(ctx)
	got[name+restartWrites] = float64(after - before)
	return err
}
