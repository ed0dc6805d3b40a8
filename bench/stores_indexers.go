package main

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

const storeConfig = `
name: %[1]s
data_dir: %[2]s
http: {listen: %[3]q, token: %[9]s}
kafka: %[4]s
pipelines:
  - name: %[1]s
    source: {postgres: {url: %[5]q}}
    backfill_rate: %[12]s
    background_share: %[10]s
    tables:
      - {match: public.products, topic: %[1]s, delay: %[6]s}
stores:
  - {name: search, table: public.products, query: %[7]q, %[11]s%[8]s}
`

// storeSetup holds the kafkasync settings that differ between the benchmark scenarios.
type storeSetup struct {
	embedded bool          // use kafka: embedded, where the node starts the store process
	delay    time.Duration // time until each change is delivered a second time
	table    string        // the SQL table to write to; "" writes to the search index
	stock    bool          // add stockTable to the schema, and use stockQuery
	rate     string        // the backfill_rate; "" for max

	backgroundShare string // "" for the default
	embed           string // embedConfig, or ""
}

// kafkasyncStarter returns a function that starts a node and its store process.
func (b *bench) kafkasyncStarter(setup storeSetup) func(context.Context, *shop) (*indexer, error) {
	return func(ctx context.Context, s *shop) (*indexer, error) {
		address, err := devstack.FreeAddress(ctx)
		if err != nil {
			return nil, err
		}
		file, brokers := filepath.Join(b.dir, s.name+".yaml"), fmt.Sprintf("{brokers: [%q]}", b.kafka.Brokers())
		if setup.embedded {
			brokers = "embedded"
		}
		query, migration := shopQuery, "ALTER TABLE variants REPLICA IDENTITY FULL; ALTER TABLE categories REPLICA IDENTITY FULL;"
		if setup.stock {
			query, migration = stockQuery, migration+fmt.Sprintf(stockTable, s.products)
		}
		target := fmt.Sprintf("opensearch: {url: %q, index: %s}", s.engineURL, s.name)
		if setup.table != "" {
			target = fmt.Sprintf("postgres: {url: %q, table: %s}", s.server.URL(s.name), setup.table)
		}
		text := fmt.Sprintf(storeConfig, s.name, file+".data", address, brokers, s.server.URL(s.name), setup.delay, query, target, token,
			cmp.Or(setup.backgroundShare, "1%"), setup.embed, cmp.Or(setup.rate, "max"))
		if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), s.exec(ctx, migration), b.awaitIdle(ctx)); err != nil {
			return nil, fmt.Errorf("preparing: %w", err)
		}
		command := func(ctx context.Context, args ...string) *exec.Cmd {
			return exec.CommandContext(ctx, b.binary, append(args, "-c", file)...)
		}
		p := &indexer{began: time.Now(), node: &program{address: address}, command: command}
		node, err := devstack.StartProcess("kafkasync", command(ctx, "run", fmt.Sprint("--stores=", setup.embedded)), file+".node.log")
		if err != nil {
			return nil, err
		}
		if setup.embedded {
			p.helperPID, p.alive, p.end = node.PID(), process{node}.checkAlive, process{node}.stop
			return p, nil
		}
		stores, err := devstack.StartProcess("kafkasync stores", command(ctx, "stores"), file+".stores.log")
		if err != nil {
			return nil, errors.Join(err, node.SignalAndWait(syscall.SIGKILL))
		}
		p.main, p.helperPID = stores.PID(), node.PID()
		p.alive = func() error { return errors.Join(process{stores}.checkAlive(), process{node}.checkAlive()) }
		p.end = func() error {
			return errors.Join(stores.SignalAndWait(syscall.SIGKILL), node.SignalAndWait(syscall.SIGKILL))
		}
		return p, nil
	}
}

// peerPGSync is the value of -peer for PGSync.
const peerPGSync = "pgsync"

//go:embed pgsync.txt
var pgsyncPackages []byte

// pgsyncSchema describes the same documents as shopQuery.
const pgsyncSchema = `[{"database": %[1]q, "index": %[1]q, "nodes": {"table": "products", "columns": ["id", "name", "price"], "children": [
  {"table": "categories", "label": "category", "columns": ["name"], "relationship": {"type": "one_to_one", "variant": "scalar"}},
  {"table": "variants", "label": "skus", "columns": ["sku"], "relationship": {"type": "one_to_many", "variant": "scalar"}}]}}]`

// startPGSync starts PGSync with its own Redis. It first runs PGSync's bootstrap, which creates the
// triggers and the replication slot and is not timed.
func (b *bench) startPGSync(ctx context.Context, s *shop) (_ *indexer, err error) {
	python, err := devstack.InstallPythonPackages(ctx, b.progress, peerPGSync, pgsyncPackages)
	if err != nil {
		return nil, err
	}
	redis, err := devstack.StartRedis(ctx, devstack.RedisConfig{})
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, redis.Close())
		}
	}()
	// With the default timeout of 10 s, the initial load fails on a busy machine.
	env := []string{"PG_USER=postgres", "OPENSEARCH=true", "ELASTICSEARCH=false", "ELASTICSEARCH_TIMEOUT=180"}
	for name, addr := range map[string]string{"PG": s.server.Addr(), "ELASTICSEARCH": strings.TrimPrefix(s.engineURL, "http://"), "REDIS": redis.Addr()} {
		host, port, _ := net.SplitHostPort(addr)
		env = append(env, name+"_HOST="+host, name+"_PORT="+port)
	}
	file := filepath.Join(b.dir, s.name+".json")
	command := func(program string, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, filepath.Join(filepath.Dir(python), program), append(args, "--config", file)...)
		// Do not inherit environment variables, because they could point PGSync at another server.
		cmd.Dir, cmd.Env = b.dir, env
		return cmd
	}
	if err := os.WriteFile(file, fmt.Appendf(nil, pgsyncSchema, s.name), 0o600); err != nil {
		return nil, fmt.Errorf("writing the schema: %w", err)
	}
	if out, err := command("bootstrap").CombinedOutput(); err != nil {
		return nil, fmt.Errorf("running bootstrap: %w\n%s", err, out)
	}
	if err := b.awaitIdle(ctx); err != nil {
		return nil, err
	}
	began := time.Now()
	daemon, err := devstack.StartProcess("PGSync", command("pgsync", "--daemon"), file+".log")
	if err != nil {
		return nil, err
	}
	return &indexer{
		began: began, main: daemon.PID(), helperPID: redis.PID(), alive: process{daemon}.checkAlive,
		end: func() error { return errors.Join(daemon.SignalAndWait(syscall.SIGKILL), redis.Close()) },
	}, nil
}

// measureBulkAPIBaseline sends prebuilt documents: 5,000 per request, on four connections, to an
// index that is refreshed only at the end.
func (b *bench) measureBulkAPIBaseline(ctx context.Context, s *shop) (metricValues, error) {
	if _, err := s.sendRequest(ctx, http.MethodPut, "", []byte(`{"settings": {"refresh_interval": -1}}`)); err != nil {
		return nil, err
	}
	loaded, err := b.timeDirectBulkIndexing(ctx, s, "true", "*", s.products)
	if err != nil {
		return nil, err
	}
	if _, err := s.timeBulkPriceUpdate(ctx); err != nil {
		return nil, fmt.Errorf("changing prices: %w", err)
	}
	changed, err := b.timeDirectBulkIndexing(ctx, s, "price >= 1000", "price:>=1000", s.products/2)
	return metricValues{initialLoadRate: float64(s.products) / loaded, pricesTime: changed}, err
}

// timeDirectBulkIndexing indexes the documents that satisfy an SQL condition, and returns the
// seconds until the wanted number of documents match a search query.
func (b *bench) timeDirectBulkIndexing(ctx context.Context, s *shop, sqlCondition, searchQuery string, want int) (float64, error) {
	rows, _ := s.conn.Query(ctx, `SELECT string_agg(format(E'{"index":{"_id":"%s"}}\n%s\n', id, to_jsonb(q)), '') FROM (`+shopQuery+`) q `+
		`WHERE `+sqlCondition+` GROUP BY (id - 1) / 5000`)
	bodies, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
	if err != nil {
		return 0, fmt.Errorf("making the documents: %w", err)
	}
	if err := b.awaitIdle(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	errs := make([]error, 4)
	var senders sync.WaitGroup
	for n := range errs {
		senders.Go(func() {
			for i := n; i < len(bodies) && errs[n] == nil; i += len(errs) {
				_, errs[n] = s.sendRequest(ctx, http.MethodPost, "/_bulk?filter_path=errors", bodies[i])
			}
		})
	}
	senders.Wait()
	got, err := s.count(ctx, searchQuery)
	if err = errors.Join(append(errs, err)...); err == nil && got != want {
		err = fmt.Errorf("got %d documents, want %d", got, want)
	}
	return time.Since(began).Seconds(), err
}

// measureDatabaseBaseline measures the database alone, with no replication running. First it times
// reading all documents over one connection, with the same SQL that kafkasync would use. Then it
// times an UPDATE of half of the product prices.
func (b *bench) measureDatabaseBaseline(ctx context.Context, s *shop) (f metricValues, err error) {
	const load = `SELECT i.n, d.* FROM unnest($1::bigint[]) WITH ORDINALITY i(id, n) CROSS JOIN LATERAL (SELECT * FROM (` + shopQuery + `) q WHERE q.id = i.id OFFSET 0) d`
	if err := errors.Join(s.exec(ctx, "SET jit = off"), b.awaitIdle(ctx)); err != nil {
		return nil, err
	}
	began := time.Now()
	for first := 1; first <= s.products; first += 1000 {
		ids := make([]int64, min(1000, s.products-first+1))
		for i := range ids {
			ids[i] = int64(first + i)
		}
		if tag, err := s.conn.Exec(ctx, load, ids); err != nil {
			return nil, fmt.Errorf("reading documents: %w", err)
		} else if tag.RowsAffected() != int64(len(ids)) {
			return nil, fmt.Errorf("reading documents: got %d, want %d", tag.RowsAffected(), len(ids))
		}
	}
	f = metricValues{initialLoadRate: float64(s.products) / time.Since(began).Seconds()}
	f[updateTime], err = s.timeBulkPriceUpdate(ctx)
	return f, err
}
