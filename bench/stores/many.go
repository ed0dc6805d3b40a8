package stores

import (
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The labels of the rows of Many. Restarts and Tenants use some of them too.
const (
	loadTime           = "from the start until all stores are loaded, s"
	loadCPU            = "kafkasync's CPU time until then, s"
	manyIdleCPU        = "idle, % of a core"
	manyIdleStatements = "idle, SQL statements a second"
	manyIdleEngine     = "idle, requests to OpenSearch a second"
	manyIdleKafka      = "idle, requests to Kafka a second"
	manyThreads        = "threads"
	manySessions       = "database connections"
	manyEdit           = "one edit, p50 ms"
	manySharedEdit     = "a changed row that all stores read, p50 ms"
	manyFirstShared    = "the first such change after a pause, ms"
	manyWait           = "`store wait` for one store after one edit, p50 ms"
)

// Many is the part that measures many stores on one node in their steady state.
type Many struct{ *Options }

// Measure measures the resources of idle stores, and then the latency of single-row changes.
func (m Many) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	return fleetPart{
		name:    "many",
		caption: "Many stores on one node:",
		rows: []row{
			{loadTime, 1},
			{loadCPU, 1},
			{manyIdleCPU, 1},
			{manyIdleStatements, 1},
			{manyIdleEngine, 1},
			{manyIdleKafka, 1},
			{manyThreads, 0},
			{manySessions, 0},
			{storeMemory, 0},
			{manyEdit, 0},
			{manySharedEdit, 0},
			{manyFirstShared, 0},
			{manyWait, 0},
		},
		sizes:   m.manySizes,
		brokers: m.brokers,
		measure: (*fleet).measureSteadyState,
	}.run(ctx, r)
}

func (f *fleet) measureSteadyState(ctx context.Context) error {
	if err := f.measureIdle(ctx); err != nil {
		return err
	}
	if err := f.measureEdits(ctx); err != nil {
		return err
	}

	used, err := f.usage()
	f.got[storeMemory] = report.Megabytes(used.Peak)
	return err
}

func (f *fleet) measureEdits(ctx context.Context) (err error) {
	// Edit a different store each time, because a store that has just loaded a row is faster.
	f.got[manyEdit], err = medianMillis(ctx, 21, func(n int) (time.Duration, error) {
		store := n % f.stores
		text := fmt.Sprintf("edit-%d.", n)
		return f.TimeChange(ctx, fmt.Sprintf("UPDATE t%d SET title = '%s' WHERE id = 1", store, text), func() error {
			return f.Named(f.alias(store)).AwaitText(ctx, 1, text)
		})
	})
	if err != nil {
		return err
	}

	// Row 1 of every table joins user 2, so this update changes one document in every store.
	const shared = "UPDATE users SET name = 'user %s' WHERE id = 2"
	awaitShared := func(text string) error { return f.awaitTextInAll(ctx, 1, "user "+text) }

	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}
	took, err := f.TimeChange(ctx, fmt.Sprintf(shared, "first"), func() error { return awaitShared("first") })
	if err != nil {
		return err
	}
	f.got[manyFirstShared] = report.Millis(took)

	if f.got[manySharedEdit], err = medianLatency(ctx, f.Shop, shared, awaitShared); err != nil {
		return err
	}

	f.got[manyWait], err = medianLatency(ctx, f.Shop, "UPDATE t0 SET title = '%s' WHERE id = 1", func(string) error {
		return f.awaitCurrent(ctx, 0)
	})
	return err
}
