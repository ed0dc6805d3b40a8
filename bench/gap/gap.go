// Package gap measures the repair after a lost slot: how soon the missed rows arrive in Kafka, and
// in a store.
package gap

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// name names the pipeline, and begins the names of its tables.
	name   = "gap"
	tables = 30
	// horizonWait is enough time for a pipeline to store a horizon, and to pass it with a
	// heartbeat.
	horizonWait = 25 * time.Second
)

const reportText = `
The repair after a lost slot, at the default backfill_rate. Times count from when the pipeline has a new slot.

| | |
|---|---|
| %d rows in %d tables: the last of %d missed inserts and updates, s | %.1f |
| the whole resend, s | %.1f |
| the first divided by the second | %.3f |
| live edits meanwhile | %s |
| a store of %d products with joins: the last of %d missed changes, s | %.1f |
`

// Repair is the benchmark.
type Repair struct {
	rows, missed int
}

// AddFlags declares the flags.
func (rp *Repair) AddFlags(flags *flag.FlagSet) {
	flags.IntVar(&rp.rows, "gap-rows", 20_000_000, "`rows` of all tables in the part gap, which runs only if -only names it")
	flags.IntVar(&rp.missed, "missed", 10_000, "`changes` that are missed in the part gap")
}

// Validate checks the flags of a run with this part.
func (rp *Repair) Validate(o *rig.Options) error {
	if rp.missed < 2 || rp.missed > o.Products || rp.rows < max(rp.missed, tables) || o.LatencyUpdates() < 1 {
		return fmt.Errorf("-missed is %d: want at least 2, at most -gap-rows and -products, and a -latency above 0", rp.missed)
	}
	return nil
}

// Measure causes a gap in many tables, and then one in a store.
func (rp *Repair) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	t := &tablesRun{Rig: r, rows: rp.rows / tables, missed: max(2, rp.missed/tables&^1)}
	if err := t.measure(ctx); err != nil {
		return "", fmt.Errorf("the gap of %d tables: %w", tables, err)
	}

	var stored time.Duration
	s := shop.New(r, "gapstore")
	err := s.WithProducts(ctx, func() (err error) {
		stored, err = rp.measureStore(ctx, s)
		return err
	})

	recent, whole := t.recent.Seconds(), t.whole.Seconds()
	return fmt.Sprintf(reportText, rp.rows, tables, t.missed*tables, recent, whole, recent/whole, t.live,
		r.Products, rp.missed&^1, stored.Seconds()), err
}

// measureStore returns when a store has the missed inserts of products and updates of variants.
func (rp *Repair) measureStore(ctx context.Context, s *shop.Shop) (_ time.Duration, err error) {
	p, err := shop.Store{Table: true, BackfillRate: "20000"}.Start(ctx, s) // the default rate
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.End()) }()

	if err := errors.Join(s.AwaitRows(ctx, "true", s.Products), s.Node.Run(ctx, "store", "wait", "search")); err != nil {
		return 0, fmt.Errorf("waiting for the initial load: %w", err)
	}

	missed := missedSQL("UPDATE variants SET sku = 'missed'", "INSERT INTO products SELECT n, 'missed', 1, 1", s.Products, rp.missed)
	resumed, err := loseSlot(ctx, s.Node, s.PostgresSession, s.Name, missed)
	if err != nil {
		return 0, err
	}

	const hasAll = `SELECT count(*) = 2 * %d FROM stored WHERE strpos(name || coalesce(skus::text, ''), 'missed') > 0
		AND id = ANY (ARRAY (SELECT unnest(ARRAY[n * %d %% %d + 1, %[3]d + n]) FROM generate_series(1, %[1]d) n))`
	half := rp.missed / 2
	err = s.AwaitTrue(ctx, 250*time.Millisecond, fmt.Sprintf(hasAll, half, s.Products/half, s.Products))
	return time.Since(resumed), err
}

// missedSQL makes n/2 updates, spread evenly over a table of that many rows, and n/2 inserts.
func missedSQL(update, insert string, rows, n int) string {
	return fmt.Sprintf("%s WHERE id IN (SELECT generate_series(1, %d) * %d); %s FROM generate_series(%d, %d) n;",
		update, n/2, rows/(n/2), insert, rows+1, rows+n/2)
}

// loseSlot freezes the node, which is the oldest process, invalidates its slot, and runs the missed
// statements. It returns when the pipeline has a new slot.
func loseSlot(ctx context.Context, k *program.Kafkasync, db database.PostgresSession, pipeline, missed string) (time.Time, error) {
	node := k.Processes[0]
	if err := errors.Join(wait.Sleep(ctx, horizonWait), node.Signal(syscall.SIGSTOP)); err != nil {
		return time.Time{}, err
	}

	err := db.Exec(ctx, "ALTER SYSTEM SET max_slot_wal_keep_size = '1MB'")
	for lost := false; !lost && err == nil; {
		err = errors.Join(
			db.Exec(ctx, "SELECT pg_reload_conf(), pg_logical_emit_message(false, 'bench', ''), pg_switch_wal()", "CHECKPOINT"),
			db.Scan(ctx, &lost, "SELECT wal_status = 'lost' FROM pg_replication_slots WHERE slot_name = $1", database.SlotName(pipeline)),
		)
	}

	// Thaw the node even after an error, or it could not be stopped.
	err = errors.Join(err, db.Exec(ctx, "ALTER SYSTEM RESET max_slot_wal_keep_size", "SELECT pg_reload_conf()", missed))
	if err := errors.Join(err, node.Signal(syscall.SIGCONT)); err != nil {
		return time.Time{}, fmt.Errorf("causing a gap: %w", err)
	}

	err = awaitGaps(ctx, k, 100*time.Millisecond, true)
	return time.Now(), err
}

// awaitGaps waits until a pipeline has lost changes, or until it has repaired them all.
func awaitGaps(ctx context.Context, k *program.Kafkasync, interval time.Duration, want bool) error {
	return k.Await(ctx, interval, func() (bool, error) {
		status, err := k.Status(ctx)
		hasGap := slices.ContainsFunc(status.Gaps, func(g api.Gap) bool { return g.From != "" && g.To != "" })
		return len(status.Pipelines) > 0 && hasGap == want, err
	})
}
