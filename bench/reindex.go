package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// partReindex names the benchmark of what a reindex costs the database.
const partReindex = "reindex"

const (
	reindexHeader = `
A reindex of %d products.

| loads from | duration, s | CPU of the primary, s | database time that the store reports, s | by pg_stat_statements on both servers, s |
|---|---|---|---|---|
`
	// replayPause is for how long the replica stops replaying.
	replayPause = 30 * time.Second
	// lastReport is how long a busy store may take to report its cost.
	lastReport = 2 * time.Second
)

// compareReindexes reindexes from the primary and from a replica, and returns the report.
func (b *bench) compareReindexes(ctx context.Context, engine *devstack.OpenSearch) (_ string, err error) {
	primary, err := devstack.StartPostgres(ctx, devstack.PostgresConfig{Settings: map[string]string{
		"autovacuum": "off", "shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track_planning": "on",
	}})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, primary.Close()) }()
	if err := primary.Exec(ctx, "postgres", "CREATE EXTENSION pg_stat_statements"); err != nil {
		return "", err
	}
	replica, err := primary.StartStandby(ctx, devstack.PostgresConfig{})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, replica.Close()) }()

	var report strings.Builder
	fmt.Fprintf(&report, reindexHeader, b.o.products)
	for i, from := range []string{"the primary", "a replica"} {
		s := &shop{index: index{engine.URL(), fmt.Sprint("reindex", i)}, server: primary, products: b.o.products}
		r := &busyRun{shop: s, busyCase: busyCase{tables: []string{"products"}}, bench: b, replica: []*devstack.Postgres{nil, replica}[i]}
		err := r.withNode(ctx, b.binary, func() error {
			figures, err := r.measureReindex(ctx, primary, replica)
			if fmt.Fprintf(&report, "| %s | %s |\n", from, figures); err == nil && r.replica != nil {
				figures, err = r.measureThrottle(ctx)
				report.WriteString(figures)
			}
			return err
		})
		if err != nil {
			return "", err
		}
	}
	return report.String(), nil
}

func (r *busyRun) measureReindex(ctx context.Context, servers ...*devstack.Postgres) (string, error) {
	var reported, counted [2]float64
	sample := func(i int) (err error) {
		if err := sleep(ctx, lastReport); err != nil {
			return err
		}
		reported[i], err = r.reportedCost(ctx, "")
		for _, server := range servers {
			seconds, failed := statementTime(ctx, server)
			counted[i], err = counted[i]+seconds, cmp.Or(err, failed)
		}
		return err
	}
	if err := sample(0); err != nil {
		return "", err
	}
	f, began := &busyFigures{}, time.Now()
	err := r.runTasks(ctx, storeTimeout, f, r.watchCPU, func(ctx context.Context, _ *pgx.Conn, _ *busyFigures) error {
		return cmp.Or(r.storeCommand(ctx, "rebuild", "search"), r.awaitStore(ctx, "search"), errOver)
	})
	took := time.Since(began)
	err = cmp.Or(err, sample(1))
	return fmt.Sprintf("%.1f | %.2f | %.2f | %.2f", took.Seconds(), f.cpu.Seconds(), reported[1]-reported[0], counted[1]-counted[0]), err
}

// measureThrottle pauses the replica's replay during a reindex, and makes edits meanwhile.
func (r *busyRun) measureThrottle(ctx context.Context) (string, error) {
	var loads float64
	var loadedAt time.Time
	hasLoaded := func(ctx context.Context) (bool, error) {
		now, err := r.reportedCost(ctx, "loads")
		grown := loads > 0 && now > loads
		if loads = max(loads, now); grown {
			loadedAt = time.Now()
		}
		return grown, err
	}
	_, err := hasLoaded(ctx)
	if err := cmp.Or(err, r.storeCommand(ctx, "rebuild", "search")); err != nil {
		return "", err
	}
	err = pollEvery(ctx, 100*time.Millisecond, func() (bool, error) { return hasLoaded(ctx) })
	if err := cmp.Or(err, r.replica.Exec(ctx, "postgres", "SELECT pg_wal_replay_pause()")); err != nil {
		return "", err
	}
	f, paused := &busyFigures{}, time.Now()
	err = r.runTasks(ctx, replayPause, f, r.editAndWatch, func(ctx context.Context, _ *pgx.Conn, _ *busyFigures) error {
		return pollEvery(ctx, 250*time.Millisecond, func() (bool, error) { _, err := hasLoaded(ctx); return false, err })
	})
	resumed := time.Now()
	if err := cmp.Or(err, r.replica.Exec(ctx, "postgres", "SELECT pg_wal_replay_resume()"), r.awaitStore(ctx, "search")); err != nil {
		return "", err
	}
	slices.Sort(f.edits)
	return fmt.Sprintf("\nOnce the replica's replay is paused, the reindex stops after %.1f s, and an edit takes %.0f ms (p99: %.0f). "+
		"It ends %.1f s after the replay resumes.\n",
		loadedAt.Sub(paused).Seconds(), milliseconds(percentile(f.edits, 50)), milliseconds(percentile(f.edits, 99)), time.Since(resumed).Seconds()), nil
}

// reportedCost returns the store's database time in seconds for one kind of work; "" for all.
func (r *busyRun) reportedCost(ctx context.Context, work string) (seconds float64, err error) {
	metrics, err := r.node.node.readMetrics(ctx)
	for name, value := range metrics {
		if strings.HasPrefix(name, `kafkasync_store_database_seconds_total{store="search",work="`+work) {
			seconds += value
		}
	}
	return seconds, err
}

// statementTime returns the seconds that a server has spent on all statements but the benchmark's.
func statementTime(ctx context.Context, server *devstack.Postgres) (seconds float64, err error) {
	conn, err := pgx.Connect(ctx, server.URL("postgres"))
	if err != nil {
		return 0, fmt.Errorf("connecting to Postgres: %w", err)
	}
	const sql = "SELECT coalesce(sum(total_plan_time + total_exec_time), 0) / 1000 FROM pg_stat_statements WHERE query !~ 'pg_stat_(statements|activity)'"
	err = conn.QueryRow(ctx, sql).Scan(&seconds)
	return seconds, errors.Join(err, conn.Close(ctx))
}
