package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// Each tenant has tenantTables tables of tenantRows rows. The store joins two of them.
const tenantTables, tenantRows = 20, 50

const tenantsConfig = `
name: %[1]s
http: {token: %[2]s}
cluster: {nodes: [%[3]s]}
kafka: {brokers: [%[4]q]}
pipelines:
  - name: %[1]s
    source: {postgres: {url: %[5]q}}
    backfill_rate: max
stores:
  - name: products
    %[6]s
    query: SELECT p.id, p.name, c.name AS category FROM t1 p JOIN t2 c ON c.id = p.parent_id
    opensearch: {url: %[7]q, index: %[1]s, settings: settings.json}
`

// storeProcess is the key of the store process among a rig's processes.
const storeProcess = "stores"

// tenantRig is a database with tenants, three nodes and a store process.
type tenantRig struct {
	shop
	*indexer

	b       *bench
	tenants int
	merged  bool // the rows of all tenants are in one schema

	dir       string
	addresses map[string]string // of the nodes' HTTP servers, by their IDs
	processes map[string]*devstack.Process
}

func (r *tenantRig) String() string {
	if r.merged {
		return "the same rows in one schema"
	}
	return fmt.Sprintf("%d tenants", r.tenants)
}

func schemaSQL(schema string, rows int) string {
	var sql strings.Builder
	fmt.Fprintf(&sql, "CREATE SCHEMA IF NOT EXISTS %s;", schema)

	for t := 1; t <= tenantTables; t++ {
		fmt.Fprintf(&sql, "CREATE TABLE %s.t%d (id int PRIMARY KEY, name varchar(100), parent_id int);", schema, t)
		fmt.Fprintf(&sql, "INSERT INTO %s.t%d SELECT n, 'Name ' || n, n FROM generate_series(1, %d) n;", schema, t, rows)
	}

	fmt.Fprintf(&sql, "CREATE INDEX ON %s.t1 (parent_id)", schema)
	return sql.String()
}

// prepare creates the database and the config file.
func (r *tenantRig) prepare(ctx context.Context) (err error) {
	r.server = r.b.db.(*postgres).server
	if err := r.server.CreateDatabase(ctx, r.name); err != nil {
		return err
	}
	if r.conn, err = pgx.Connect(ctx, r.server.URL(r.name)); err != nil {
		return fmt.Errorf("connecting to Postgres: %w", err)
	}

	r.b.progressf("creating %s", r)
	if err := r.createTables(ctx); err != nil {
		return fmt.Errorf("creating the tables: %w", err)
	}
	return errors.Join(r.writeConfig(ctx), r.b.awaitIdle(ctx))
}

func (r *tenantRig) createTables(ctx context.Context) error {
	statements := []string{schemaSQL("public", r.tenants*tenantRows)}
	if !r.merged {
		statements = nil
		for n := 1; n <= r.tenants; n++ {
			statements = append(statements, schemaSQL(fmt.Sprint("tenant_", n), tenantRows))
		}
	}

	for _, sql := range append(statements, "ANALYZE", "CHECKPOINT") {
		if err := r.exec(ctx, sql); err != nil {
			return err
		}
	}
	return nil
}

func (r *tenantRig) writeConfig(ctx context.Context) error {
	r.addresses = map[string]string{}
	var nodes []string
	for _, id := range []string{"a", "b", "c"} {
		raft, raftErr := devstack.FreeAddress(ctx)
		web, webErr := devstack.FreeAddress(ctx)
		if err := errors.Join(raftErr, webErr); err != nil {
			return err
		}

		r.addresses[id] = web
		nodes = append(nodes, fmt.Sprintf("{id: %s, raft: %q, http: %q}", id, raft, web))
	}

	table := "table: t1\n    tenants: {match: 'tenant_*'}"
	if r.merged {
		table = "table: public.t1"
	}
	text := fmt.Appendf(nil, tenantsConfig, r.name, token, strings.Join(nodes, ", "), r.b.kafka.Brokers(), r.server.URL(r.name), table, r.engineURL)

	r.dir = filepath.Join(r.b.dir, r.name)
	return errors.Join(
		os.Mkdir(r.dir, 0o700),
		os.WriteFile(filepath.Join(r.dir, "kafkasync.yaml"), text, 0o600),
		os.WriteFile(filepath.Join(r.dir, "settings.json"), []byte(`{"settings": {"number_of_replicas": 0}}`), 0o600),
	)
}

func (r *tenantRig) start(ctx context.Context) error {
	binary, err := filepath.Abs(r.b.binary)
	if err != nil {
		return fmt.Errorf("locating kafkasync: %w", err)
	}

	r.processes = map[string]*devstack.Process{}
	r.indexer = &indexer{began: time.Now(), alive: r.checkAlive}
	r.command = func(ctx context.Context, args ...string) *exec.Cmd {
		cmd := exec.CommandContext(ctx, binary, args...)
		cmd.Dir = r.dir
		return cmd
	}

	commands := map[string][]string{storeProcess: {"stores"}}
	for id := range r.addresses {
		commands[id] = []string{"run", "--node", id}
	}

	for name, args := range commands {
		p, err := devstack.StartProcess(ownProgram, r.command(ctx, args...), filepath.Join(r.dir, "log-"+name))
		if err != nil {
			return err
		}
		r.processes[name] = p
	}
	return nil
}

func (r *tenantRig) checkAlive() (err error) {
	for _, p := range r.processes {
		err = errors.Join(err, process{p}.checkAlive())
	}
	return err
}

func (r *tenantRig) leader(ctx context.Context) (string, error) {
	var status api.Status
	if _, err := (&program{address: r.addresses["a"]}).callHTTPAPI(ctx, http.MethodGet, "/api/status", nil, &status); err != nil {
		return "", err
	}
	if status.Cluster.Leader == "" {
		return "", errors.New("the nodes have no leader")
	}
	return status.Cluster.Leader, nil
}

// usage sums the resources of the leader and the store process.
func (r *tenantRig) usage(ctx context.Context) (resourceUsage, error) {
	leader, err := r.leader(ctx)
	if err != nil {
		return resourceUsage{}, err
	}

	node, nodeErr := readResourceUsage(r.processes[leader].PID())
	stores, storesErr := readResourceUsage(r.processes[storeProcess].PID())
	return resourceUsage{cpu: node.cpu + stores.cpu, peak: node.peak + stores.peak}, errors.Join(nodeErr, storesErr)
}

// end removes all that the rig has created.
func (r *tenantRig) end(ctx context.Context) (err error) {
	for _, p := range r.processes {
		err = errors.Join(err, p.SignalAndWait(syscall.SIGKILL))
	}
	if r.conn != nil {
		err = errors.Join(err, r.close(ctx))
	}
	return errors.Join(err, r.server.DropDatabase(ctx, r.name), r.remove(ctx))
}
