package busy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/bench/database"
	"github.com/kafkasync/kafkasync/bench/poll"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/search"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

const (
	// replayPause is for how long the replica stops replaying.
	replayPause = 30 * time.Second
	// lastReport is how long a busy store may take to report its cost.
	lastReport = 2 * time.Second
)

// Reindex is the part that measures what a reindex costs the database.
type Reindex struct{ *Options }

// Measure reindexes from the primary, and then from a replica.
func (re Reindex) Measure(ctx context.Context, r *rig.Rig) (_ string, err error) {
	primary, err := devstack.StartPostgres(ctx, devstack.PostgresConfig{Settings: map[string]string{
		"autovacuum":                        "off",
		"shared_preload_libraries":          "pg_stat_statements",
		"pg_stat_statements.track_planning": "on",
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

	var text strings.Builder
	fmt.Fprintf(&text, "\nA reindex of %d products.\n\n", r.Products)
	text.WriteString(report.Header("loads from", "duration, s", "CPU of the primary, s",
		"database time that the store reports, s", "by pg_stat_statements on both servers, s"))

	for i, from := range []struct {
		name    string
		replica *devstack.Postgres
	}{{"the primary", nil}, {"a replica", replica}} {
		t := &trial{
			Shop:        shop.New(r, fmt.Sprint("reindex", i)),
			application: application{tables: []string{"products"}},
			options:     re.Options,
			binary:      r.Binary,
			replica:     from.replica,
			replicaKey:  "bulk_loads",
		}
		t.Server = primary

		err := t.withStores(ctx, func() error {
			cells, err := t.measureReindex(ctx, primary, replica)
			text.WriteString(report.Row(from.name, cells))
			if err != nil || t.replica == nil {
				return err
			}

			sentence, err := t.measureThrottle(ctx)
			text.WriteString(sentence)
			return err
		})
		if err != nil {
			return "", err
		}
	}
	return text.String(), nil
}

func (t *trial) measureReindex(ctx context.Context, servers ...*devstack.Postgres) (string, error) {
	before, err := t.readCost(ctx, servers)
	if err != nil {
		return "", err
	}

	began := time.Now()
	err = t.runTasks(ctx, search.Timeout, t.watchCPU, func(ctx context.Context, _ *pgx.Conn) error {
		return cmp.Or(t.commandAndAwait(ctx, "rebuild", "search"), errOver)
	})
	if err != nil {
		return "", err
	}
	took := time.Since(began)

	after, err := t.readCost(ctx, servers)
	return fmt.Sprintf("%.1f | %.2f | %.2f | %.2f",
		took.Seconds(), t.figures.cpu.Seconds(), after.reported-before.reported, after.counted-before.counted), err
}

// cost is the database time so far, in seconds.
type cost struct {
	reported float64 // by the store
	counted  float64 // by the servers
}

func (t *trial) readCost(ctx context.Context, servers []*devstack.Postgres) (c cost, err error) {
	if err := wait.Sleep(ctx, lastReport); err != nil {
		return c, err
	}
	if c.reported, err = t.reportedSeconds(ctx, ""); err != nil {
		return c, err
	}

	for _, server := range servers {
		seconds, err := statementSeconds(ctx, server)
		if err != nil {
			return c, err
		}
		c.counted += seconds
	}
	return c, nil
}

// measureThrottle pauses the replica's replay during a reindex, and makes edits meanwhile.
func (t *trial) measureThrottle(ctx context.Context) (string, error) {
	var loads float64
	var loadedAt time.Time
	hasLoaded := func(ctx context.Context) (bool, error) {
		now, err := t.reportedSeconds(ctx, "loads")
		grown := loads > 0 && now > loads
		if grown {
			loadedAt = time.Now()
		}

		loads = max(loads, now)
		return grown, err
	}

	if _, err := hasLoaded(ctx); err != nil {
		return "", err
	}
	if err := t.Node.Run(ctx, "store", "rebuild", "search"); err != nil {
		return "", err
	}
	if err := poll.Every(ctx, 100*time.Millisecond, func() (bool, error) { return hasLoaded(ctx) }); err != nil {
		return "", err
	}

	if err := t.replica.Exec(ctx, "postgres", "SELECT pg_wal_replay_pause()"); err != nil {
		return "", err
	}
	paused := time.Now()
	err := t.runTasks(ctx, replayPause, t.editAndWatch, func(ctx context.Context, _ *pgx.Conn) error {
		return poll.Every(ctx, 250*time.Millisecond, func() (bool, error) {
			_, err := hasLoaded(ctx)
			return false, err
		})
	})

	resumed := time.Now()
	if err := cmp.Or(err, t.replica.Exec(ctx, "postgres", "SELECT pg_wal_replay_resume()"), t.awaitStore(ctx, "search")); err != nil {
		return "", err
	}

	edits := t.figures.edits
	return fmt.Sprintf("\nOnce the replica's replay is paused, the reindex stops after %.1f s, and an edit takes %.0f ms (p99: %.0f). "+
		"It ends %.1f s after the replay resumes.\n",
		loadedAt.Sub(paused).Seconds(), report.PercentileMillis(edits, 50), report.PercentileMillis(edits, 99),
		time.Since(resumed).Seconds()), nil
}

// reportedSeconds returns the store's database time for one kind of work; "" for all.
func (t *trial) reportedSeconds(ctx context.Context, work string) (seconds float64, err error) {
	metrics, err := t.Node.Metrics(ctx)
	for name, value := range metrics {
		if strings.HasPrefix(name, `kafkasync_store_database_seconds_total{store="search",work="`+work) {
			seconds += value
		}
	}
	return seconds, err
}

// statementSeconds returns the time that a server has spent on all statements but the benchmark's.
func statementSeconds(ctx context.Context, server *devstack.Postgres) (seconds float64, err error) {
	s, err := database.ConnectPostgres(ctx, server.URL("postgres"))
	if err != nil {
		return 0, err
	}

	err = s.Scan(ctx, &seconds, "SELECT coalesce(sum(total_plan_time + total_exec_time), 0) / 1000 "+
		"FROM pg_stat_statements WHERE query !~ 'pg_stat_(statements|activity)'")
	return seconds, errors.Join(err, s.Close(ctx))
}
