package stores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// maxListedKinds is how many kinds of request the progress shows for each server.
const maxListedKinds = 25

// requestCounter reads how many requests of each kind a server has got so far.
type requestCounter struct {
	label string
	read  func(context.Context) (map[string]int, error)
}

// measureIdle measures what the stores cost while nothing changes.
func (f *fleet) measureIdle(ctx context.Context) (err error) {
	if err := f.recordRequests(ctx, true); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.recordRequests(ctx, false)) }()

	// The load has changed the catalog, so the queries are analyzed twice more.
	if err := wait.Sleep(ctx, settleTime+time.Minute); err != nil {
		return err
	}

	counters := []requestCounter{
		{manyIdleStatements, f.countStatements},
		{manyIdleEngine, f.countEngineRequests},
		{manyIdleKafka, func(context.Context) (map[string]int, error) { return f.Kafka.LoggedRequests() }},
	}

	before := make([]map[string]int, len(counters))
	for i, counter := range counters {
		if before[i], err = counter.read(ctx); err != nil {
			return err
		}
	}

	f.got[manyIdleCPU], err = idlePercent(ctx, func() (time.Duration, error) {
		used, err := f.usage()
		f.got[manyThreads] = float64(used.Threads)
		return used.CPU, err
	})
	if err != nil {
		return err
	}

	for i, counter := range counters {
		after, err := counter.read(ctx)
		if err != nil {
			return err
		}
		f.reportRequests(counter.label, before[i], after)
	}

	var sessions float64
	err = f.Scan(ctx, &sessions, "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = current_database()")
	f.got[manySessions] = sessions
	return err
}

// reportRequests notes the rate of a server's requests, and prints the most frequent ones.
func (f *fleet) reportRequests(label string, before, after map[string]int) {
	rates := map[string]float64{}
	f.got[label] = 0
	for kind, count := range after {
		if count > before[kind] {
			rates[kind] = float64(count-before[kind]) / idleSpan.Seconds()
			f.got[label] += rates[kind]
		}
	}

	kinds := slices.SortedFunc(maps.Keys(rates), func(a, b string) int {
		return cmp.Or(cmp.Compare(rates[b], rates[a]), cmp.Compare(a, b))
	})
	for _, kind := range kinds[:min(len(kinds), maxListedKinds)] {
		f.Progressf("%s: %6.2f %s", label, rates[kind], kind)
	}
}

// recordRequests switches the counting in Postgres and Kafka, which would slow the other parts.
func (f *fleet) recordRequests(ctx context.Context, on bool) error {
	track := "none"
	if on {
		track = "top"
	}

	return errors.Join(
		f.Exec(ctx, "ALTER SYSTEM SET pg_stat_statements.track = '"+track+"'", "SELECT pg_reload_conf()"),
		f.Kafka.LogRequests(ctx, on),
	)
}

// countStatements takes statements that differ only in their numbers, as in a table's name, for one
// kind.
func (f *fleet) countStatements(ctx context.Context) (map[string]int, error) {
	// An error of Query is also that of the rows.
	rows, _ := f.Conn.Query(ctx, `SELECT regexp_replace(query, '\d+', 'N', 'g'), calls FROM pg_stat_statements
		WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND query !~ 'pg_stat_statements'`)

	counts := map[string]int{}
	var text string
	var calls int
	_, err := pgx.ForEachRow(rows, []any{&text, &calls}, func() error {
		counts[fmt.Sprintf("%.160s", strings.Join(strings.Fields(text), " "))] += calls
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("counting the statements: %w", err)
	}
	return counts, nil
}

func (f *fleet) countEngineRequests(ctx context.Context) (map[string]int, error) {
	var usage struct {
		Nodes map[string]struct {
			Actions map[string]int `json:"rest_actions"`
		}
	}
	if err := f.Named("_nodes").Get(ctx, "/usage", &usage); err != nil {
		return nil, err
	}

	counts := map[string]int{}
	for _, node := range usage.Nodes { // there is one
		maps.Copy(counts, node.Actions)
	}
	delete(counts, "nodes_usage_action")
	return counts, nil
}
