package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
)

// The parts of Indexers.
const (
	// PartStores has all scenarios of PartIndexers and PartEdits, and the baselines.
	PartStores = "stores"
	// PartIndexers compares kafkasync with the programs of -before and -peer.
	PartIndexers = "indexers"
	// PartEdits measures the latency of single-row updates during a bulk UPDATE and a reindex. It
	// is quick enough for millions of products.
	PartEdits = "edits"
	// PartBackground times one background comparison of all documents with the database. It is
	// slow, because the comparison may be throttled to work only 1% of the time.
	PartBackground = "background"
	// PartEmbeddings measures an initial load with vector embeddings, from a provider that responds
	// immediately.
	PartEmbeddings = "embeddings"
)

// Indexers is the benchmark of syncing a query to OpenSearch.
type Indexers struct{ *Options }

// trial is one scenario in one round, on a new shop.
type trial struct {
	*shop.Shop
	*shop.Indexer // while one runs

	got values
}

// step takes measurements in a trial.
type step func(*trial, context.Context) error

// scenario is one setup to measure, such as kafkasync or a baseline: a column of the report.
type scenario struct {
	name    string
	measure step
}

// Measure runs all scenarios in each round. Round 0 only warms up the JVMs of Kafka and OpenSearch.
func (ix Indexers) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	scenarios := ix.scenarios(r)
	columns := slicesx.Map(scenarios, func(s scenario) column { return column{title: s.name} })

	for round := range r.Rounds + 1 {
		if round == 0 && r.Runs(PartBackground) { // the initial load is the warm-up
			continue
		}

		for turn := range scenarios {
			i := (turn + round) % len(scenarios)
			got := values{}
			if err := runTrial(ctx, r, fmt.Sprintf("shop%d%d", round, i), round, got, scenarios[i].measure); err != nil {
				return "", fmt.Errorf("round %d: %s: %w", round, scenarios[i].name, err)
			}

			r.Progressf("round %d: stores: %s: %.0f documents/s in the first fill", round, scenarios[i].name, got[loadRate])
			if round > 0 {
				columns[i].rounds = append(columns[i].rounds, got)
			}
		}
	}

	caption := fmt.Sprintf("A store of %d products in OpenSearch. "+
		"In brackets, kafkasync's figure divided by this one: the median of the rounds' ratios.", r.Products)
	return formatTable(caption, indexerRows(), columns, true), nil
}

// runTrial measures on a new shop, which is smaller in the warm-up round.
func runTrial(ctx context.Context, r *rig.Rig, name string, round int, got values, measure step) error {
	t := &trial{Shop: shop.New(r, name), got: got}
	if round == 0 {
		t.Products = max(t.Products/4, rig.MinProducts)
	}
	return t.WithProducts(ctx, func() error { return measure(t, ctx) })
}

// scenarios returns the scenarios of the selected parts.
func (ix Indexers) scenarios(r *rig.Rig) (all []scenario) {
	switch {
	case r.Runs(PartBackground):
		return backgroundScenarios(ix.shares)
	case r.Runs(PartEmbeddings):
		return embeddingScenarios()
	}

	plain := shop.Store{}.Start
	changes := []step{(*trial).measureVariantUpdates, (*trial).measurePriceUpdate, (*trial).measureCategoryRename, (*trial).measureMemory}
	operations := []step{(*trial).measureIdleCPU, (*trial).measureStoreWait, (*trial).measureSmallCategoryRename}

	// Reindex between the two bulk updates, so that each starts from a fresh index. Otherwise the
	// second would be slowed by segment merges that purge the documents replaced by the first.
	edits := scenario{"edits", afterLoad(plain, (*trial).measureBulkAlone, (*trial).measureEditsInReindex, (*trial).measureEditsInBulk)}

	var rivals []scenario
	if r.Before != "" {
		rivals = append(rivals, scenario{rig.EarlierLabel, afterLoad(shop.Store{Earlier: true}.Start, changes...)})
	}
	if r.Peer == program.PGSync {
		rivals = append(rivals, scenario{"PGSync 7.3", afterLoad(startPGSync, changes...)})
	}

	if r.Runs(PartStores) {
		return append([]scenario{
			{"kafkasync", afterLoad(plain, slices.Concat([]step{(*trial).measureVerify}, changes, operations)...)},
			edits,
			{"`kafka: embedded`", afterLoad(shop.Store{Embedded: true}.Start, changes...)},
			{
				"`delay: " + shortDelay.String() + "`",
				afterLoad(shop.Store{Delay: shortDelay}.Start, (*trial).measureUnreadColumnUpdate, (*trial).measureDelayCost),
			},
			{"two joins", afterLoad(shop.Store{Stock: true}.Start, (*trial).measureStockUpdate)},
			{"`_bulk` alone", (*trial).measureBulkAPIAlone},
			{"the database alone", (*trial).measureDatabaseAlone},
		}, rivals...)
	}

	if r.Runs(PartIndexers) {
		all = append([]scenario{{"kafkasync", afterLoad(plain, changes...)}}, rivals...)
	}
	if r.Runs(PartEdits) {
		all = append(all, edits)
	}
	return all
}

// afterLoad returns a step that starts an indexer, times its initial load, and then runs each of
// the given steps on an idle machine.
func afterLoad(start func(context.Context, *shop.Shop) (*shop.Indexer, error), steps ...step) step {
	return func(t *trial, ctx context.Context) (err error) {
		if t.Indexer, err = start(ctx, t.Shop); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, t.End()) }()

		if err := t.AwaitCount(ctx, "*", t.Products); err != nil {
			return fmt.Errorf("filling: %w", err)
		}
		t.got[loadRate] = t.rateSince(t.Began)

		for _, measure := range steps {
			if err := t.AwaitIdle(ctx); err != nil {
				return err
			}
			if err := measure(t, ctx); err != nil {
				return err
			}
		}
		return nil
	}
}

// rateSince returns the products per second of work that covered all of them.
func (t *trial) rateSince(began time.Time) float64 {
	return float64(t.Products) / time.Since(began).Seconds()
}

func indexerRows() []row {
	return []row{
		{loadRate, 0},
		{variantP50, 0},
		{variantP99, 0},
		{pricesTime, 1},
		{updateTime, 2},
		{categoryTime, 2},
		{storeMemory, 0},
		{otherMemory, 0},

		{idleCPU, 1},
		{waitP50, 0},
		{parentP50, 0},
		{verifyRate, 0},

		{bulkBaseline, 1},
		{bulkFirstEdit, 1},
		{bulkEdit, 2},
		{bulkTime, 1},
		{bulkSlowdown, 2},
		{rebuildEdit, 2},

		{writesPerChange, 2},
		{delayCost, 2},
		{unreadWrites, 0},
		{stockTime, 1},
		{stockWrites, 2},

		{passTime, 0},
		{passWork, 1},
		{passShare, 2},
		{serverShare, 2},

		{storeCPU, 0},
		{engineCPU, 0},
	}
}
