package stores

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
)

const usersSQL = `
	CREATE TABLE users (id int PRIMARY KEY, name text);
	INSERT INTO users SELECT n, 'User ' || n FROM generate_series(1, 1000) n;
	ALTER TABLE users REPLICA IDENTITY FULL`

const fleetTableSQL = `
	CREATE TABLE t%[1]d (id int PRIMARY KEY, title text, user_id int);
	INSERT INTO t%[1]d SELECT n, 'Title ' || n, 1 + n %% 1000 FROM generate_series(1, %[2]d) n;
	CREATE INDEX ON t%[1]d (user_id)`

// fleetPart is a benchmark of many stores on one node, whose queries all join the same table.
type fleetPart struct {
	name, caption string
	rows          []row

	sizes        []size
	brokers      []string
	backfillRate string // "" for the default

	measure func(*fleet, context.Context) error // after the initial load
}

// run measures the rounds for each size and kind of broker, and returns the report.
func (p fleetPart) run(ctx context.Context, r *rig.Rig) (string, error) {
	var columns []column
	for _, size := range p.sizes {
		for _, broker := range p.brokers {
			c := column{title: fmt.Sprintf("%d stores of %d rows, %s", size.stores, size.rows, broker)}

			for round := 1; round <= r.Rounds; round++ {
				f := &fleet{shop.New(r, fmt.Sprintf("%s%dr%d", p.name, len(columns), round)), size, values{}}
				if err := f.WithDatabase(ctx, f.tables(), func() error { return f.run(ctx, p, broker) }); err != nil {
					return "", fmt.Errorf("round %d: %s: %w", round, c.title, err)
				}

				for _, label := range slices.Sorted(maps.Keys(f.got)) {
					r.Progressf("round %d: %s: %s: %.1f", round, c.title, label, f.got[label])
				}
				c.rounds = append(c.rounds, f.got)
			}
			columns = append(columns, c)
		}
	}
	return formatTable(p.caption, p.rows, columns, false), nil
}

// fleet is one round of a fleetPart: a new database, and a node that runs the stores.
type fleet struct {
	*shop.Shop
	size

	got values
}

func (f *fleet) tables() []string {
	statements := []string{"CREATE EXTENSION pg_stat_statements", usersSQL}
	for i := range f.stores {
		statements = append(statements, fmt.Sprintf(fleetTableSQL, i, f.rows))
	}
	return append(statements, "VACUUM ANALYZE", "CHECKPOINT")
}

// run starts the node, measures the initial load, and then what the part is about.
func (f *fleet) run(ctx context.Context, p fleetPart, broker string) (err error) {
	if err := errors.Join(f.Configure(ctx, f.config(p.backfillRate, broker)), f.AwaitIdle(ctx)); err != nil {
		return err
	}

	if err := f.Node.Start(ctx, "run"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Node.Kill()) }()

	if err := f.awaitInitialLoad(ctx); err != nil {
		return fmt.Errorf("loading the stores: %w", err)
	}
	f.got[loadTime] = time.Since(f.Node.Began).Seconds()

	used, err := f.usage()
	if err != nil {
		return err
	}
	f.got[loadCPU] = used.CPU.Seconds()

	return p.measure(f, ctx)
}

func (f *fleet) config(backfillRate, broker string) program.Config {
	c := program.Config{Pipeline: program.Keys{}}
	if backfillRate != "" {
		c.Pipeline["backfill_rate"] = backfillRate
	}
	if broker == program.Embedded {
		c.Kafka = broker
	}

	for i := range f.stores {
		c.Stores = append(c.Stores, program.Keys{
			"name":       fmt.Sprint("s", i),
			"table":      fmt.Sprint("public.t", i),
			"query":      fmt.Sprintf("SELECT t.id, t.title, u.name AS author FROM t%d t LEFT JOIN users u ON u.id = t.user_id", i),
			"opensearch": program.Keys{"url": f.URL, "index": f.alias(i), "settings": program.NoReplicas},
		})
	}
	return c
}

// alias returns the index alias of store i. The trailing "x" keeps one store's alias (s1) from
// being a prefix of another store's index names (s10).
func (f *fleet) alias(i int) string { return fmt.Sprintf("%s-s%dx", f.Name, i) }

// usage returns what the node and its store process use together.
func (f *fleet) usage() (machine.Resources, error) { return machine.ReadResources(f.Node.PID()) }

// awaitInitialLoad waits until each store's index alias exists, and the indexes have the expected
// number of documents.
func (f *fleet) awaitInitialLoad(ctx context.Context) error {
	all := f.Named(f.Name + "-*x")

	err := f.Await(ctx, 100*time.Millisecond, func() (bool, error) {
		aliases, err := f.Named("_cat").Send(ctx, http.MethodGet, "/aliases/"+all.Name+"?h=alias", nil)
		return len(bytes.Fields(aliases)) == f.stores, err
	})
	if err != nil {
		return err
	}
	return all.AwaitCount(ctx, "*", f.stores*f.rows)
}

// awaitTextInAll polls one document of every store until each contains text.
func (f *fleet) awaitTextInAll(ctx context.Context, id int, text string) error {
	var pending []string
	for i := range f.stores {
		pending = append(pending, fmt.Sprintf(`{"_index": %q, "_id": "%d"}`, f.alias(i), id))
	}

	return f.Await(ctx, 10*time.Millisecond, func() (bool, error) {
		body, err := f.Named("_mget").Post(ctx, "", []byte(`{"docs": [`+strings.Join(pending, ",")+`]}`))
		if err != nil {
			return false, err
		}

		var found struct{ Docs []json.RawMessage }
		if err := json.Unmarshal(body, &found); err != nil || len(found.Docs) != len(pending) {
			return false, errors.Join(err, fmt.Errorf("got %d documents, want %d", len(found.Docs), len(pending)))
		}

		var stale []string
		for i, doc := range found.Docs {
			if !bytes.Contains(doc, []byte(text)) {
				stale = append(stale, pending[i])
			}
		}
		pending = stale
		return len(pending) == 0, nil
	})
}

// awaitCurrent repeats `store wait` for one store until the wait succeeds.
func (f *fleet) awaitCurrent(ctx context.Context, store int) error {
	return f.Await(ctx, 20*time.Millisecond, func() (bool, error) {
		code, err := f.Node.CommandStore(ctx, fmt.Sprint("s", store), "wait")
		if err == nil && code != http.StatusOK && code < http.StatusInternalServerError {
			err = fmt.Errorf("waiting for store s%d: got the status %d", store, code)
		}
		return code == http.StatusOK, err
	})
}

func (f *fleet) awaitAllCurrent(ctx context.Context) error {
	return inParallel(8, f.stores, func(store int) error { return f.awaitCurrent(ctx, store) })
}
