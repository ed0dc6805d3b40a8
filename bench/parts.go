package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// The names of the benchmarks ("parts") that run in each round, in their order.
const (
	partReaders  = "readers"
	partCommit   = "commit"
	partBackfill = "backfill"
	partLatency  = "latency"
)

// benchmarkPart is one named benchmark, which runs once in each round.
type benchmarkPart struct {
	name    string
	measure func(b *bench, ctx context.Context, round int, r *benchReport) error
}

func pipelineBenchmarks() []benchmarkPart {
	return []benchmarkPart{
		{partReaders, (*bench).compareLogReaders},
		{partCommit, (*bench).compareBulkUpdateLatency},
		{partBackfill, (*bench).compareBackfills},
		{partLatency, (*bench).measureLatencyRound},
	}
}

func benchmarkNames() []string {
	var names []string
	for _, p := range pipelineBenchmarks() {
		names = append(names, p.name)
	}
	return append(names, partCluster, partDelays, partStores, partTable, partIndexers, partEdits, partBackground, partEmbeddings, partMany, partRestarts, partTenants, partBusy, partReindex, partLarge, partGap, partOvertake)
}

// selectedBenchmarks returns the per-round benchmarks that the command-line flags do not exclude.
func (o options) selectedBenchmarks() []benchmarkPart {
	var parts []benchmarkPart
	for _, p := range pipelineBenchmarks() {
		if o.isSelectedByFlag(p.name) && (p.name != partLatency || o.latency > 0) {
			parts = append(parts, p)
		}
	}
	return parts
}

func (o options) isSelectedByFlag(name string) bool {
	return isListed(o.only, name)
}

// shouldRunBenchmark reports whether the named benchmark runs with these command-line flags.
func (o options) shouldRunBenchmark(name string) bool {
	if name == partCluster {
		return o.isSelectedByFlag(name) && o.cluster.lasts > 0
	}
	if name == partDelays {
		return o.only != "" && o.isSelectedByFlag(name) && o.cluster.lasts > 0
	}
	if name == partGap {
		return o.only != "" && o.isSelectedByFlag(name) && o.source == "postgres"
	}
	if name == partLarge {
		return o.isSelectedByFlag(name) && o.large > 0 && o.products > 0
	}
	if name == partBusy && o.busy.lasts == 0 {
		return false
	}
	if slices.Contains([]string{partStores, partTable, partIndexers, partEdits, partBackground, partEmbeddings, partMany, partRestarts, partTenants, partBusy, partReindex, partOvertake}, name) {
		return o.isSelectedByFlag(name) && (name != partBackground && name != partEmbeddings || o.only != "") && o.products > 0 && o.source == "postgres"
	}
	return slices.ContainsFunc(o.selectedBenchmarks(), func(p benchmarkPart) bool { return p.name == name })
}

func (o options) needsOpenSearch() bool {
	return o.shouldBenchmarkIndexers() || len(o.manyStoresBenchmarks()) > 0 ||
		slices.ContainsFunc([]string{partTenants, partBusy, partReindex, partLarge}, o.shouldRunBenchmark)
}

// shouldBenchmarkIndexers reports whether the flags select a benchmark of a single store (an index
// or table that is kept in sync with a query).
func (o options) shouldBenchmarkIndexers() bool {
	return slices.ContainsFunc([]string{partStores, partIndexers, partEdits, partBackground, partEmbeddings}, o.shouldRunBenchmark)
}

// measureAllAndReport runs all selected benchmarks and returns the report.
func (b *bench) measureAllAndReport(ctx context.Context) (string, error) {
	about, err := b.describeEnvironment(ctx)
	if err != nil {
		return "", err
	}
	r := newBenchReport(about)
	if len(b.o.selectedBenchmarks()) > 0 {
		if err := b.measureRounds(ctx, r); err != nil {
			return "", err
		}
	}
	var table string
	if b.o.shouldRunBenchmark(partTable) {
		if table, err = b.compareWithMaterializedView(ctx); err != nil {
			return "", err
		}
	}
	if b.o.shouldRunBenchmark(partCluster) {
		cluster, err := b.measureCluster(ctx)
		if err != nil {
			return "", err
		}
		table = cluster + table
	}
	if b.o.shouldRunBenchmark(partDelays) {
		delays, err := b.measureDelays(ctx)
		if err != nil {
			return "", err
		}
		table += delays
	}
	if b.o.shouldRunBenchmark(partGap) {
		gap, err := b.measureGapRepair(ctx)
		if err != nil {
			return "", err
		}
		table += gap
	}
	if b.o.shouldRunBenchmark(partOvertake) {
		library, err := b.measureOvertaking(ctx, b.kafka.Brokers())
		if err != nil {
			return "", err
		}
		table += library
	}
	if !b.o.needsOpenSearch() {
		return r.markdown() + table, nil
	}
	stores, err := b.runOpenSearchBenchmarks(ctx)
	return r.markdown() + table + stores, err
}

// measureRounds runs the selected benchmarks once per round. Each round first measures the
// baseline: a Kafka producer without a database.
func (b *bench) measureRounds(ctx context.Context, r *benchReport) error {
	for _, p := range b.publishers() {
		r.programs = append(r.programs, p.name)
	}
	if err := b.warmKafka(ctx); err != nil {
		return err
	}
	if err := b.runWarmUpRound(ctx); err != nil {
		return err
	}
	for round := 1; round <= b.o.rounds; round++ {
		if err := b.benchmarkPlainCProducer(ctx, round, r); err != nil {
			return fmt.Errorf("round %d of %s: %w", round, bareProducer, err)
		}
		for _, p := range b.o.selectedBenchmarks() {
			if err := p.measure(b, ctx, round, r); err != nil {
				return fmt.Errorf("round %d of the %s: %w", round, p.name, err)
			}
		}
	}
	return nil
}

// runWarmUpRound runs the benchmarks once and discards the results, to warm up the Kafka broker's
// JIT compiler, which occupies a core while it compiles. The bulk producing in warmKafka is not
// enough, because streaming sends other kinds of request.
func (b *bench) runWarmUpRound(ctx context.Context) error {
	for _, p := range b.o.selectedBenchmarks() {
		if p.name != partCommit {
			// Round 0 is the warm-up. The rounds that are reported start at 1.
			if err := p.measure(b, ctx, 0, newBenchReport(nil)); err != nil {
				return fmt.Errorf("rehearsing the %s: %w", p.name, err)
			}
		}
	}
	return nil
}

// bulkUpdateLabel is the report label of the benchmark "commit", which times a bulk UPDATE.
const bulkUpdateLabel = "one UPDATE, from its COMMIT to the last message"

// compareBulkUpdateLatency measures, for each CDC program, the time from the COMMIT of a bulk
// UPDATE until its last message is in Kafka. The program is already streaming when the UPDATE
// starts.
func (b *bench) compareBulkUpdateLatency(ctx context.Context, round int, r *benchReport) error {
	return b.forEachPublisher(round, func(p publisher) error {
		s, err := b.measureBulkUpdate(ctx, p)
		if err != nil {
			return err
		}
		b.progressf("round %d: %s: %s: %s", round, bulkUpdateLabel, p.name, s)
		r.addSample(bulkUpdateLabel, p.name, s)
		return nil
	})
}

// measureBulkUpdate starts the CDC program p, updates all rows in one statement, and measures how
// long the changes take from the commit to Kafka.
func (b *bench) measureBulkUpdate(ctx context.Context, p publisher) (s sample, err error) {
	run, err := p.start(ctx)
	if err != nil {
		return s, err
	}
	defer func() { err = errors.Join(err, run.end(ctx)) }()
	if err := b.awaitIdle(ctx); err != nil {
		return s, err
	}
	return b.measureTimeToPublish(ctx, run, b.o.rows, updateProductsSQL(""))
}

func (b *bench) measureLatencyRound(ctx context.Context, round int, r *benchReport) error {
	l, err := b.measureTouchLatency(ctx, fmt.Sprint("notes", round))
	if err != nil {
		return fmt.Errorf("touched rows: %w", err)
	}
	b.progressf("round %d: latency: of touched rows: %s", round, l)
	r.touchLatencies = append(r.touchLatencies, l)
	return b.forEachPublisher(round, func(p publisher) error {
		l, err := b.measureLatency(ctx, p.start, updateOneProductSQL, nil)
		if err != nil {
			return err
		}
		b.progressf("round %d: latency: %s: %s", round, p.name, l)
		r.latencies[p.name] = append(r.latencies[p.name], l)
		if l, err = b.measureLatency(ctx, p.start, updateOneProductSQL, occupyCores); err != nil {
			return err
		}
		b.progressf("round %d: latency with busy cores: %s: %s", round, p.name, l)
		r.busy[p.name] = append(r.busy[p.name], l)
		return nil
	})
}
