// Command bench compares kafkasync with baselines that do the minimum of each task: pg_recvlogical
// writing to /dev/null for reading the WAL, a bare loop over librdkafka for producing to Kafka, and
// prebuilt documents sent to OpenSearch for a store. With -peer, it also measures a competing
// product. Run it with `make bench`.
//
// The programs in a comparison take turns within one run, on the same topic or the same WAL or
// binlog of a real database. A real Kafka acknowledges every row. A lost row is an error; a slow
// result is not. The command uses only servers that it has started.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// options holds the command-line flags, which parseFlags documents.
type options struct {
	rows, txs, rounds, rate int
	products, statementRows int
	gapRows, missed         int
	large                   int
	largeCases              string // comma-separated; "" for all
	latency, rest           time.Duration
	source                  string // a key of databaseKinds
	only                    string // comma-separated benchmark names; "" for all
	peer                    string // peerDebezium, peerPGSync, or "" for none
	format                  string // the format of the message values
	shares                  string // comma-separated values of background_share
	manySizes, restartSizes string // comma-separated STORESxROWS
	brokers                 string // comma-separated: kafka, embedded
	out, binary, before     string
	command                 string // the command line, for the report
	busy                    busyOptions
	cluster                 clusterOptions
	delays                  []time.Duration
	tenants                 []int
	tls                     bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	o, err := parseFlags(os.Args[1:], os.Stderr)
	if err == nil {
		err = run(ctx, o, os.Stdout, os.Stderr)
	}
	switch {
	case errors.Is(err, flag.ErrHelp):
	case err != nil:
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parseFlags(args []string, out io.Writer) (options, error) {
	var o options
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.IntVar(&o.rows, "rows", 1_000_000, "`rows` of the table, all changed by the bulk UPDATE, and messages of a topic")
	flags.IntVar(&o.txs, "txs", 200_000, "`transactions` of one row each; 0: leave this part out")
	flags.IntVar(&o.products, "products", 200_000, "`documents` of the store, which is measured on Postgres; 0: leave out all parts with stores")
	flags.IntVar(&o.rounds, "rounds", 3, "how `often` all is measured; the median counts")
	flags.IntVar(&o.rate, "rate", 1000, "transactions a second while the latency is measured")
	flags.DurationVar(&o.latency, "latency", 20*time.Second, "how long the latency is measured in each round; 0: leave this part out")
	flags.DurationVar(&o.rest, "rest", 30*time.Second, "how `long` to wait at most, before each measurement, for a machine that does nothing else; 0: not at all")
	flags.StringVar(&o.source, "source", "postgres", "the `database` whose log is read: "+sources)
	flags.StringVar(&o.format, "format", "json", "the `format` of the values, in all parts but stores: json, avro, protobuf or json_schema")
	flags.StringVar(&o.only, "only", "", "measure these `parts` alone, with commas between: "+strings.Join(benchmarkNames(), ", "))
	flags.StringVar(&o.shares, "shares", "100%,1%", "the `values` of background_share in the part "+partBackground+", which runs only alone")
	flags.StringVar(&o.manySizes, "many", "40x2000,200x20", "the `sizes` of the part "+partMany+", as STORESxROWS with commas between")
	flags.StringVar(&o.restartSizes, "restarts", "40x2000", "the `sizes` of the part "+partRestarts+", like -many")
	flags.StringVar(&o.brokers, "brokers", "kafka,embedded", "the `brokers` of the parts "+partMany+" and "+partRestarts)
	flags.StringVar(&o.peer, "peer", "", "measure another `program` too: "+peerDebezium+" in the parts commit, latency and cluster, "+peerPGSync+" in stores and indexers")
	flags.StringVar(&o.out, "out", "bench/out/result.md", "write the result into this `file` as well; \"\": nowhere")
	flags.StringVar(&o.binary, "binary", "", "measure this kafkasync `program` instead of one built now")
	flags.StringVar(&o.before, "before", "", "measure this earlier kafkasync `program` too, in the parts commit, latency, stores, indexers and busy")
	flags.IntVar(&o.statementRows, "statement", 500_000, "`rows` of the large statement in the parts "+partCluster+" and "+partDelays)
	flags.IntVar(&o.gapRows, "gap-rows", 20_000_000, "`rows` of all tables in the part "+partGap+", which runs only if -only names it")
	flags.IntVar(&o.missed, "missed", 10_000, "`changes` that are missed in the part "+partGap)
	flags.IntVar(&o.large, "large", 1_000_000, "`documents` of the store in the part "+partLarge+"; 0: leave this part out")
	flags.StringVar(&o.largeCases, "large-cases", "", "measure these `cases` of the part "+partLarge+" alone, with commas between")
	flags.BoolVar(&o.tls, "tls", false, "use TLS to the database in all parts, not only in "+partCluster)
	o.delays = []time.Duration{time.Second, 5 * time.Minute}
	flags.Func("delays", "the `delays` of the part "+partDelays+", which runs only if -only names it (default 1s,5m)", func(list string) (err error) {
		o.delays, err = parseDelays(list)
		return err
	})
	o.tenants = []int{200, 2000}
	flags.Func("tenants", "the `numbers` of tenants in the part "+partTenants+" (default 200,2000)", func(list string) (err error) {
		o.tenants, err = parseTenantCounts(list)
		return err
	})
	o.cluster.addFlags(flags)
	o.busy.addFlags(flags)
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.command = "go run ./bench"
	for _, a := range args {
		if a == "" || strings.ContainsAny(a, " \t") {
			a = strconv.Quote(a)
		}
		o.command += " " + a
	}
	return o, errors.Join(o.validate(), o.checkManyStoresFlags(), o.busy.validate(), o.cluster.validate(), o.validateLarge())
}

func (o options) validate() error {
	if o.rows < 1 || o.statementRows < 1 || o.rounds < 1 || o.rate < 1 || o.txs < 0 || o.latency < 0 || o.rest < 0 {
		return errors.New("sizes must be positive")
	}
	if _, ok := databaseKinds()[o.source]; !ok {
		return fmt.Errorf("-source is %q: want %s", o.source, sources)
	}
	switch {
	case !slices.Contains([]string{"json", "avro", "protobuf", "json_schema"}, o.format):
		return fmt.Errorf("-format is %q: want json, avro, protobuf or json_schema", o.format)
	case o.products != 0 && o.products < minProducts:
		return fmt.Errorf("-products is %d: want 0, or at least %d", o.products, minProducts)
	case o.shouldRunBenchmark(partBackground) && o.only != partBackground:
		return fmt.Errorf("-only is %s: want the part %s alone", o.only, partBackground)
	case o.shouldRunBenchmark(partEmbeddings) && o.only != partEmbeddings:
		return fmt.Errorf("-only is %s: want the part %s alone", o.only, partEmbeddings)
	case o.shouldRunBenchmark(partGap) && (o.missed < 2 || o.missed > o.products || o.gapRows < max(o.missed, gapTables) || o.latencyUpdateCount() < 1):
		return fmt.Errorf("-missed is %d: want at least 2, at most -gap-rows and -products, and a -latency above 0", o.missed)
	case o.peer != "" && o.peer != peerDebezium && o.peer != peerPGSync:
		return fmt.Errorf("-peer is %q: want %s or %s", o.peer, peerDebezium, peerPGSync)
	case o.peer == peerDebezium && !o.shouldRunBenchmark(partCommit) && !o.shouldRunBenchmark(partLatency) && !o.shouldRunBenchmark(partCluster):
		return fmt.Errorf("-peer is measured in the parts %s, %s and %s: want one of them in -only", partCommit, partLatency, partCluster)
	case o.peer == peerPGSync && !o.shouldRunBenchmark(partStores) && !o.shouldRunBenchmark(partIndexers):
		return fmt.Errorf("-peer is measured in the parts %s and %s: want one of them in -only, on Postgres and with -products", partStores, partIndexers)
	case o.only != "" && slices.ContainsFunc(strings.Split(o.only, ","), func(name string) bool { return !o.shouldRunBenchmark(name) }):
		return fmt.Errorf("-only is %s: want of %s, and a source and sizes that leave none of them out", o.only, strings.Join(benchmarkNames(), ", "))
	}
	for _, p := range o.selectedBenchmarks() {
		if p.name == partReaders && o.txs > o.rows || (p.name == partLatency || p.name == partBackfill) && o.latencyUpdateCount() >= o.rows {
			return fmt.Errorf("-txs (%d) and -rate times -latency (%d) take one row each: want more -rows than %d", o.txs, o.latencyUpdateCount(), o.rows)
		}
	}
	return nil
}

// latencyUpdateCount returns how many rows are changed while the latency is measured.
func (o options) latencyUpdateCount() int { return int(float64(o.rate) * o.latency.Seconds()) }

func run(ctx context.Context, o options, out, progress io.Writer) (err error) {
	b, err := setUp(ctx, o, progress)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.close(ctx)) }()
	text, err := b.measureAllAndReport(ctx)
	if err != nil {
		return err
	}
	if _, err := io.WriteString(out, text); err != nil {
		return fmt.Errorf("printing the result: %w", err)
	}
	if o.out == "" {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(o.out), 0o755); err != nil {
		return fmt.Errorf("writing the result: %w", err)
	}
	if err := os.WriteFile(o.out, []byte(text), 0o644); err != nil {
		return fmt.Errorf("writing the result: %w", err)
	}
	return nil
}
