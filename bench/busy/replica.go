package busy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

const (
	// replicaRate is the number of single-row updates a second in the part ReplicaLoads.
	replicaRate = 500
	// replicaDelay is short, so that delay messages flow during the whole measurement.
	replicaDelay = 5 * time.Second
)

// ReplicaLoads is the part that measures what "loads: replica" saves the primary, and what it adds
// to the time of an edit.
type ReplicaLoads struct{ *Options }

// Measure runs one application without the key, and then with it.
func (rl ReplicaLoads) Measure(ctx context.Context, r *rig.Rig) (_ string, err error) {
	primary, err := devstack.StartPostgres(ctx, devstack.PostgresConfig{Settings: map[string]string{"autovacuum": "off"}})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, primary.Close()) }()

	replica, err := primary.StartStandby(ctx, devstack.PostgresConfig{})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, replica.Close()) }()

	without, with := rl.newTrial(r, "replica0", primary), rl.newTrial(r, "replica1", primary)
	with.replica = replica
	with.replicaKey = "loads"

	var text strings.Builder
	fmt.Fprintf(&text, "\nA store of %d products beside single-row updates, with delay messages, for %s each.\n\n", r.Products, rl.Lasts)
	text.WriteString(report.Header("loads from", "transactions/s",
		"the primary's CPU for our queries, % of a core", "an edit, p50 ms", "p99 ms"))

	for i, t := range []*trial{without, with} {
		if err := t.withStores(ctx, func() error { return t.measureUpdates(ctx) }); err != nil {
			return "", err
		}

		f := &t.figures
		text.WriteString(report.Row([]string{"the primary", "a replica"}[i], fmt.Sprintf("%.0f | %.2f | %.0f | %.0f",
			float64(f.transactions.Load())/rl.Lasts.Seconds(), 100*f.cpu.Seconds()/rl.Lasts.Seconds(),
			report.PercentileMillis(f.edits, 50), report.PercentileMillis(f.edits, 99))))
	}

	fmt.Fprintf(&text, "\nWith `loads: replica`, the primary needs %.2f times the CPU, and an edit takes %.0f ms longer at p50.\n",
		with.figures.cpu.Seconds()/without.figures.cpu.Seconds(),
		report.PercentileMillis(with.figures.edits, 50)-report.PercentileMillis(without.figures.edits, 50))
	return text.String(), nil
}

func (rl ReplicaLoads) newTrial(r *rig.Rig, name string, primary *devstack.Postgres) *trial {
	options := *rl.Options
	options.table = false // the writes to a table would count as the primary's CPU

	product := func() int { return 1 + rand.IntN(r.Products) }
	t := &trial{
		Shop: shop.New(r, name),
		application: application{
			tables:     []string{"products"},
			writers:    []writer{{replicaRate, priceSQL, product}},
			delay:      replicaDelay,
			plainEdits: true,
		},
		options:     &options,
		binary:      r.Binary,
		onlyQueries: true,
	}
	t.Server = primary
	return t
}

// measureUpdates runs the application until its first delay messages are due, and then measures.
func (t *trial) measureUpdates(ctx context.Context) error {
	application := slices.Repeat([]task{t.client(t.writers[0])}, clients)
	if err := t.runTasks(ctx, t.delay, application...); err != nil {
		return err
	}

	t.figures.transactions.Store(0)
	if err := t.runTasks(ctx, t.options.Lasts, append(application, t.editAndWatch, t.watchCPU)...); err != nil {
		return err
	}
	if len(t.figures.edits) == 0 {
		return errors.New("no edit was made: want a longer -busy-for")
	}

	metrics, err := t.Node.Metrics(ctx)
	if metrics[`kafkasync_store_replica_fallback{store="search"}`] > 0 {
		return errors.New("the store has fallen back to the primary")
	}
	return err
}
