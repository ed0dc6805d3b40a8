package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// partBusy names the benchmark of a store beside an application that never stops writing.
const partBusy = "busy"

// busyOptions holds the flags of the part busy.
type busyOptions struct {
	cases        string
	lasts        time.Duration
	factor       float64
	stores       int
	table, kafka bool
}

func (o *busyOptions) addFlags(flags *flag.FlagSet) {
	flags.StringVar(&o.cases, "busy", busyCaseNames, "the `cases` of the part "+partBusy+"; "+busySoak+" runs the first seven together, and fails unless lag and resources level off")
	flags.DurationVar(&o.lasts, "busy-for", 2*time.Minute, "how `long` each case runs; 0: leave this part out")
	flags.Float64Var(&o.factor, "busy-factor", 1, "multiply the application's rate by this `number`")
	flags.IntVar(&o.stores, "busy-stores", 1, "the `number` of stores with the same query")
	flags.BoolVar(&o.table, "busy-table", false, "write to a Postgres table instead of OpenSearch")
	flags.BoolVar(&o.kafka, "busy-kafka", false, "use Kafka instead of the embedded broker")
}

func (o *busyOptions) validate() error {
	if o.factor <= 0 || o.stores < 1 || o.lasts < 0 {
		return errors.New("-busy-factor, -busy-stores and -busy-for must be positive")
	}
	for name := range strings.SplitSeq(o.cases, ",") {
		if _, ok := busyCases(minProducts)[name]; !ok {
			return fmt.Errorf("-busy has %q: want of %s, or %s", name, busyCaseNames, busySoak)
		}
	}
	return nil
}

const busyHeader = `
A store of %d products beside a busy application, for %s each.

| case | initial load, s | transactions/s | documents written | database CPU, %% of a core | stalest document, s | an edit, p50 ms | p99 ms | through a small seller, p50 ms | worst ms | current after, s | then a seller of 10%% renamed, s | then half of all rows updated, s |
|---|---|---|---|---|---|---|---|---|---|---|---|---|
`

// compareBusyCases runs each case once, and returns the report.
func (b *bench) compareBusyCases(ctx context.Context, engine *devstack.OpenSearch) (string, error) {
	o, runs := &b.o.busy, 0
	var report, singles strings.Builder
	fmt.Fprintf(&report, busyHeader, b.o.products, o.lasts)
	for name := range strings.SplitSeq(o.cases, ",") {
		for _, side := range [][2]string{{b.binary, ""}, {b.o.before, ", before"}} {
			if side[0] == "" {
				continue
			}
			runs++
			s := &shop{index: index{engine.URL(), fmt.Sprintf("busy%03d", runs)}, server: b.db.(*postgres).server, products: b.o.products}
			r := &busyRun{shop: s, busyCase: busyCases(s.products)[name], bench: b, soak: name == busySoak}
			measure := func() error {
				if r.single != nil {
					result, err := r.single(r, ctx)
					b.progressf("%s%s: %s", name, side[1], result)
					fmt.Fprintf(&singles, "\n- `%s`%s: %s\n", name, side[1], result)
					return err
				}
				figures, err := r.run(ctx)
				line := fmt.Sprintf("| `%s`%s | %s", name, side[1], figures)
				b.progressf("%s", line)
				report.WriteString(line + "\n")
				return err
			}
			if err := r.withNetwork(ctx, func() error { return r.withNode(ctx, side[0], measure) }); err != nil {
				return "", fmt.Errorf("the case %s%s of the part %s: %w", name, side[1], partBusy, err)
			}
		}
	}
	return report.String() + singles.String(), nil
}

// busyRun is one run of a case.
type busyRun struct {
	*shop
	busyCase

	bench *bench
	soak  bool
	// replica is set if bulk loads read it.
	replica *devstack.Postgres
	node    *indexer

	receiver receiver
	proxies  []string // pairs of a server's address and its proxy's
}

const busyConfig = `
name: %[1]s
data_dir: %[2]s.data
http: {listen: %[3]q, token: %[4]s}
kafka: %[5]s
pipelines:
  - {name: %[1]s, backfill_rate: max, source: {postgres: {url: %[6]q%[7]s}
stores:
`

// prepare creates the tables, writes the config file, and returns the names of the stores. The
// first store is called search, and its index or table has the shop's name.
func (r *busyRun) prepare(ctx context.Context, file, address string) (stores []string, err error) {
	o, url, brokers := &r.bench.o.busy, r.server.URL(r.name), "embedded"
	if o.kafka || r.kafka {
		brokers = fmt.Sprintf("{brokers: [%q]}", r.bench.kafka.Brokers())
	}
	rest := "}}"
	if r.replica != nil {
		rest = fmt.Sprintf(", read_url: %q}}, bulk_loads: replica", r.replica.URL(r.name))
	}
	var config, sql strings.Builder
	fmt.Fprintf(&config, busyConfig, r.name, file, address, token, brokers, url, rest)
	sql.WriteString(fmt.Sprintf(busyTables, r.products, busySellers(r.products)) + r.setup)
	for i := range o.stores * len(r.tables) {
		table, suffix := r.tables[i%len(r.tables)], strings.TrimSuffix(fmt.Sprint("_", i), "_0")
		query, target := cmp.Or(r.query, busyQueries()[table]), fmt.Sprintf("opensearch: {url: %q, index: %s}", r.engineURL, r.name+suffix)
		if r.receiver.url != "" {
			target = fmt.Sprintf("http: {url: '%s/%d', token: %s}", r.receiver.url, i, token)
		} else if o.table {
			target = fmt.Sprintf("postgres: {url: %q, table: search.%s}", url, r.name+suffix)
			fmt.Fprintf(&sql, "CREATE TABLE search.%[1]s AS %[2]s WITH NO DATA; ALTER TABLE search.%[1]s ADD PRIMARY KEY (id);", r.name+suffix, query)
		}
		stores = append(stores, "search"+suffix)
		fmt.Fprintf(&config, "  - {name: search%s, table: public.%s, query: %q, %s}\n", suffix, table, query, target)
	}
	if r.neighbour {
		stores = append(stores, "slow")
		fmt.Fprintf(&config, "  - {name: slow, table: public.reports, query: 'SELECT id, slowly(id) AS n FROM reports', postgres: {url: %q, table: search.reports}}\n", url)
	}
	text := strings.NewReplacer(r.proxies...).Replace(config.String())
	return stores, cmp.Or(os.WriteFile(file, []byte(text), 0o600), r.exec(ctx, sql.String()), r.exec(ctx, "VACUUM ANALYZE"), r.bench.awaitIdle(ctx))
}

// withNode creates the database, starts a node, and calls do once the stores are loaded.
func (r *busyRun) withNode(ctx context.Context, binary string, do func() error) error {
	address, err := devstack.FreeAddress(ctx)
	if err != nil {
		return err
	}
	file := filepath.Join(r.bench.dir, r.name+".yaml")
	_, err = r.withDatabase(ctx, func(ctx context.Context, _ *shop) (_ metricValues, err error) {
		stores, err := r.prepare(ctx, file, address)
		if err != nil {
			return nil, fmt.Errorf("preparing: %w", err)
		}
		r.node = &indexer{began: time.Now(), node: &program{address: address}, command: func(ctx context.Context, args ...string) *exec.Cmd {
			return exec.CommandContext(ctx, binary, append(args, "-c", file)...)
		}}
		node, err := devstack.StartProcess("kafkasync", r.node.command(ctx, "run"), file+".log")
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, process{node}.stop()) }()
		r.node.helperPID = node.PID()
		for _, name := range stores {
			if err := r.awaitStore(ctx, name); err != nil {
				return nil, err
			}
		}
		return nil, do()
	})
	return err
}

// run runs the case, and returns the figures of its row in the report.
func (r *busyRun) run(ctx context.Context) (string, error) {
	loaded := time.Since(r.node.began)
	figures, err := r.measure(ctx)
	if err != nil {
		return "", err
	}
	cells := []string{fmt.Sprintf("%.1f", loaded.Seconds()), figures}
	for _, sql := range []string{"SELECT", "UPDATE sellers SET name = 'renamed' WHERE id = 1", fmt.Sprintf("UPDATE %s SET name = 'new' WHERE id %% 2 = 0", r.tables[0])} {
		err, committed := r.exec(ctx, sql), time.Now()
		if err := cmp.Or(err, r.awaitStore(ctx, "search")); err != nil {
			return "", err
		}
		cells = append(cells, fmt.Sprintf("%.1f", time.Since(committed).Seconds()))
	}
	return strings.Join(cells, " | ") + " |", nil
}

func (r *busyRun) awaitStore(ctx context.Context, name string) error {
	return r.storeCommand(ctx, "wait", name, "--timeout", storeTimeout.String())
}

func (r *busyRun) storeCommand(ctx context.Context, args ...string) error {
	if out, err := r.node.command(ctx, append([]string{"store"}, args...)...).CombinedOutput(); err != nil {
		return fmt.Errorf("running store %s: %w\n%s", args[0], err, out)
	}
	return nil
}
