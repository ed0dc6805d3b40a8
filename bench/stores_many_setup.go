package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

const manyStoresUsersSQL = `
	CREATE TABLE users (id int PRIMARY KEY, name text);
	INSERT INTO users SELECT n, 'User ' || n FROM generate_series(1, 1000) n;
	ALTER TABLE users REPLICA IDENTITY FULL`

const manyStoresTableSQL = `
	CREATE TABLE t%[1]d (id int PRIMARY KEY, title text, user_id int);
	INSERT INTO t%[1]d SELECT n, 'Title ' || n, 1 + n %% 1000 FROM generate_series(1, %[2]d) n;
	CREATE INDEX ON t%[1]d (user_id)`

const manyStoresNodeConfig = `
name: %[1]s
data_dir: %[2]s
http: {listen: %[3]q, token: %[4]s}
kafka: %[5]s
pipelines:
  - name: %[1]s
    source: {postgres: {url: %[6]q}}
%[7]s
stores:
`

const manyStoresStoreConfig = `  - name: s%[1]d
    table: public.t%[1]d
    query: SELECT t.id, t.title, u.name AS author FROM t%[1]d t LEFT JOIN users u ON u.id = t.user_id
    opensearch: {url: %[2]q, index: %[3]s, settings: %[4]q}
`

// manyStores is the fixture for one run of the benchmark with many stores. It holds the test
// database and the kafkasync node that runs the stores.
type manyStores struct {
	shop
	manyStoresSize
	*indexer
	bench        *bench
	embedded     bool
	backfillRate string // "" for the default

	file    string // the config file
	process *devstack.Process
}

// withLoadedStores creates the database, loads the stores, calls measure, and then removes the
// database and the indexes.
func (f *manyStores) withLoadedStores(ctx context.Context, measure func(*manyStores, context.Context, metricValues) error) (_ metricValues, err error) {
	f.server = f.bench.db.(*postgres).server
	if err := f.server.CreateDatabase(ctx, f.name); err != nil {
		return nil, err
	}
	if f.conn, err = pgx.Connect(ctx, f.server.URL(f.name)); err != nil {
		return nil, fmt.Errorf("connecting to Postgres: %w", err)
	}
	defer func() { err = errors.Join(err, f.close(ctx), f.server.DropDatabase(ctx, f.name), f.remove(ctx)) }()
	if err := errors.Join(f.createTables(ctx), f.writeNodeConfig(ctx), f.bench.awaitIdle(ctx)); err != nil {
		return nil, err
	}
	if err := f.startNode(ctx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.process.SignalAndWait(syscall.SIGKILL)) }()
	if err := f.awaitInitialLoad(ctx); err != nil {
		return nil, fmt.Errorf("loading the stores: %w", err)
	}
	got := metricValues{loadTime: time.Since(f.began).Seconds()}
	used, err := readResourceUsage(f.process.PID())
	if err != nil {
		return nil, err
	}
	got[loadCPU] = used.cpu.Seconds()
	return got, measure(f, ctx, got)
}

func (f *manyStores) createTables(ctx context.Context) error {
	statements := []string{manyStoresUsersSQL}
	for i := range f.stores {
		statements = append(statements, fmt.Sprintf(manyStoresTableSQL, i, f.rows))
	}
	for _, sql := range append(statements, "VACUUM ANALYZE", "CHECKPOINT") {
		if err := f.exec(ctx, sql); err != nil {
			return fmt.Errorf("creating the tables: %w", err)
		}
	}
	return nil
}

// searchIndexOfStore returns the index alias of store i. The trailing "x" keeps one store's alias
// (s1) from being a prefix of another store's index names (s10).
func (f *manyStores) searchIndexOfStore(i int) index {
	return index{f.engineURL, fmt.Sprintf("%s-s%dx", f.name, i)}
}

func (f *manyStores) writeNodeConfig(ctx context.Context) error {
	address, err := devstack.FreeAddress(ctx)
	if err != nil {
		return err
	}
	f.file, f.indexer = filepath.Join(f.bench.dir, f.name+".yaml"), &indexer{node: &program{address: address}}
	brokers, rate := fmt.Sprintf("{brokers: [%q]}", f.bench.kafka.Brokers()), ""
	if f.embedded {
		brokers = "embedded"
	}
	if f.backfillRate != "" {
		rate = "    backfill_rate: " + f.backfillRate
	}
	text := fmt.Appendf(nil, manyStoresNodeConfig, f.name, f.file+".data", address, token, brokers, f.server.URL(f.name), rate)
	for i := range f.stores {
		text = fmt.Appendf(text, manyStoresStoreConfig, i, f.engineURL, f.searchIndexOfStore(i).name, f.file+".json")
	}
	settings := []byte(`{"settings": {"number_of_replicas": 0}}`)
	if err := errors.Join(os.WriteFile(f.file, text, 0o600), os.WriteFile(f.file+".json", settings, 0o600)); err != nil {
		return fmt.Errorf("writing the config file: %w", err)
	}
	return nil
}

// startNode starts the node, which also runs the stores.
func (f *manyStores) startNode(ctx context.Context) error {
	f.began = time.Now()
	started, err := devstack.StartProcess("kafkasync", exec.CommandContext(ctx, f.bench.binary, "run", "-c", f.file), f.file+".log")
	if err == nil {
		f.process, f.alive = started, process{started}.checkAlive
	}
	return err
}

// awaitInitialLoad waits for the initial load of all stores: until each store's index alias exists,
// and the indexes have the expected number of documents.
func (f *manyStores) awaitInitialLoad(ctx context.Context) error {
	all := index{f.engineURL, f.name + "-*x"}
	err := pollUntilDone(ctx, f.indexer, 100*time.Millisecond, func() (bool, error) {
		aliases, err := index{f.engineURL, "_cat"}.sendRequest(ctx, http.MethodGet, "/aliases/"+all.name+"?h=alias", nil)
		return len(bytes.Fields(aliases)) == f.stores, err
	})
	if err != nil {
		return err
	}
	return all.waitUntilDocumentsMatch(ctx, f.indexer, "*", f.stores*f.rows)
}

// awaitTextInAllStores polls one document of every store until each contains text.
func (f *manyStores) awaitTextInAllStores(ctx context.Context, id int, text string) error {
	var pending []string
	for i := range f.stores {
		pending = append(pending, fmt.Sprintf(`{"_index": %q, "_id": "%d"}`, f.searchIndexOfStore(i).name, id))
	}
	return pollUntilDone(ctx, f.indexer, 10*time.Millisecond, func() (bool, error) {
		body, err := index{f.engineURL, "_mget"}.sendRequest(ctx, http.MethodPost, "", []byte(`{"docs": [`+strings.Join(pending, ",")+`]}`))
		var found struct{ Docs []json.RawMessage }
		if err = errors.Join(err, json.Unmarshal(body, &found)); err != nil || len(found.Docs) != len(pending) {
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

// awaitStoreCaughtUp repeats `store wait` for one store until the wait succeeds.
func (f *manyStores) awaitStoreCaughtUp(ctx context.Context, store int) error {
	return pollUntilDone(ctx, f.indexer, 20*time.Millisecond, func() (bool, error) {
		code, err := f.node.callHTTPAPI(ctx, http.MethodPost, fmt.Sprintf("/api/stores/s%d/wait", store), struct{}{}, &api.Result{})
		if err == nil && code != http.StatusOK && code < http.StatusInternalServerError {
			err = fmt.Errorf("waiting for store s%d: got the status %d", store, code)
		}
		return code == http.StatusOK, err
	})
}

func (f *manyStores) awaitAllStoresCaughtUp(ctx context.Context) error {
	const concurrent = 8
	errs := make(chan error)
	for first := range concurrent {
		go func() {
			var err error
			for i := first; i < f.stores && err == nil; i += concurrent {
				err = f.awaitStoreCaughtUp(ctx, i)
			}
			errs <- err
		}()
	}
	var err error
	for range concurrent {
		err = errors.Join(err, <-errs)
	}
	return err
}

// resourceUsage is what the node and its child processes use together.
type resourceUsage struct {
	cpu     time.Duration
	threads int
	peak    int64 // bytes
	child   int   // the PID of the store process
}

func readResourceUsage(node int) (u resourceUsage, err error) {
	for pids := []int{node}; len(pids) > 0; pids = pids[1:] {
		cpu, cpuErr := cpuTime(pids[0])
		peak, peakErr := peakMemory(pids[0])
		threads, globErr := filepath.Glob(fmt.Sprintf("/proc/%d/task/[0-9]*", pids[0]))
		if err := errors.Join(cpuErr, peakErr, globErr); err != nil {
			return u, err
		}
		u.cpu, u.peak, u.threads = u.cpu+cpu, u.peak+peak, u.threads+len(threads)
		for _, thread := range threads {
			children, _ := os.ReadFile(filepath.Join(thread, "children")) // the thread may have exited
			for child := range strings.FieldsSeq(string(children)) {
				if pid, err := strconv.Atoi(child); err == nil {
					pids, u.child = append(pids, pid), pid
				}
			}
		}
	}
	return u, nil
}
