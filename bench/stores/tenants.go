package stores

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/kafkasync/kafkasync/bench/machine"
	"github.com/kafkasync/kafkasync/bench/program"
	"github.com/kafkasync/kafkasync/bench/report"
	"github.com/kafkasync/kafkasync/bench/rig"
	"github.com/kafkasync/kafkasync/bench/shop"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
)

// The labels of the rows that only Tenants has.
const (
	tenantCPU      = "CPU for each tenant in the initial load, ms"
	tenantCreated  = "a new tenant is searchable, s"
	tenantDropped  = "a dropped tenant is gone, s"
	tenantStatus   = "`kafkasync status`, s"
	tenantFailover = "from `kill -9` of the leader until an edit arrives, s"
)

// Each tenant has tenantTables tables of tenantRows rows. The store joins two of them.
const tenantTables, tenantRows = 20, 50

// Tenants is the part that measures one store over many tenants, on three nodes.
type Tenants struct{ *Options }

// Measure measures each number of tenants once, and then the rows of the last in one schema.
func (tn Tenants) Measure(ctx context.Context, r *rig.Rig) (string, error) {
	var columns []column
	for i := range len(tn.tenants) + 1 {
		t := &tenancy{
			Shop:    shop.New(r, fmt.Sprintf("tenants%dx", i)),
			tenants: tn.tenants[min(i, len(tn.tenants)-1)],
			groups:  1,
			merged:  i == len(tn.tenants),
			got:     values{},
		}

		title := fmt.Sprint(t.tenants, " tenants")
		if tn.tenantsDiffer {
			t.groups = tenantGroups
			title += fmt.Sprintf(" in %d groups", t.groups)
		}
		if t.merged {
			title = "the same rows in one schema"
		}

		r.Progressf("creating %s", title)
		if err := t.WithDatabase(ctx, t.tables(), func() error { return t.run(ctx) }); err != nil {
			return "", fmt.Errorf("%s: %w", title, err)
		}

		r.Progressf("%s: %v", title, t.got)
		columns = append(columns, column{title, []values{t.got}})
	}

	rows := []row{
		{loadTime, 1},
		{tenantCPU, 1},
		{manyEdit, 0},
		{tenantCreated, 1},
		{tenantDropped, 1},
		{manyIdleCPU, 1},
		{storeMemory, 0},
		{tenantStatus, 2},
		{tenantFailover, 1},
	}
	const caption = "One store for all tenants, on three nodes. CPU and memory are those of the leader and the store process:"
	return formatTable(caption, rows, columns, false), nil
}

// tenancy is a database with tenants, three nodes and a store process.
type tenancy struct {
	*shop.Shop

	tenants int
	groups  int  // of tenants that are alike
	merged  bool // the rows of all tenants are in one schema

	nodes map[string]*devstack.Process // by their IDs
	got   values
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

const tenantGroups = 5

// differenceSQL continues schemaSQL with what sets a group of tenants apart.
func differenceSQL(schema string, group int) string {
	differences := [tenantGroups]string{
		"",
		"; ALTER TABLE $.t1 ALTER id TYPE bigint, ALTER parent_id TYPE bigint; ALTER TABLE $.t2 ALTER id TYPE bigint",
		"; CREATE INDEX ON $.t1 (name)",
		"; ALTER TABLE $.t2 REPLICA IDENTITY FULL",
		"; CREATE TYPE $.state AS ENUM ('live'); ALTER TABLE $.t1 ADD state $.state",
	}
	return strings.ReplaceAll(differences[group], "$", schema)
}

func (t *tenancy) tables() (statements []string) {
	if t.merged {
		statements = append(statements, schemaSQL("public", t.tenants*tenantRows))
	} else {
		for n := range t.tenants {
			schema := fmt.Sprint("tenant_", n+1)
			statements = append(statements, schemaSQL(schema, tenantRows)+differenceSQL(schema, n%t.groups))
		}
	}
	return append(statements, "ANALYZE", "CHECKPOINT")
}

func (t *tenancy) config() program.Config {
	store := program.Keys{
		"name":       "products",
		"table":      "public.t1",
		"query":      "SELECT p.id, p.name, c.name AS category FROM t1 p JOIN t2 c ON c.id = p.parent_id",
		"opensearch": program.Keys{"url": t.URL, "index": t.Name, "settings": program.NoReplicas},
	}
	if !t.merged {
		store["table"] = "t1"
		store["tenants"] = program.Keys{"match": "tenant_*"}
	}

	return program.Config{
		Nodes:    []string{"a", "b", "c"},
		Pipeline: program.Keys{"backfill_rate": "max"},
		Stores:   []program.Keys{store},
	}
}

func (t *tenancy) run(ctx context.Context) (err error) {
	config := t.config()
	if err := errors.Join(t.Configure(ctx, config), t.AwaitIdle(ctx)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Node.Kill()) }()

	t.nodes = map[string]*devstack.Process{}
	for _, id := range config.Nodes {
		if err := t.Node.Start(ctx, "run", "--node", id); err != nil {
			return err
		}
		t.nodes[id] = t.Node.Newest()
	}
	if err := t.Node.Start(ctx, "stores"); err != nil {
		return err
	}

	for _, measure := range []func(context.Context) error{
		t.measureLoad, t.measureIdle, t.measureEdits, t.measureNewTenant, t.measureStatus, t.measureFailover,
	} {
		if err := measure(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (t *tenancy) leader(ctx context.Context) (*devstack.Process, error) {
	status, err := t.Node.Status(ctx)
	if err == nil && status.Cluster.Leader == "" {
		err = errors.New("the nodes have no leader")
	}
	return t.nodes[status.Cluster.Leader], err
}

// usage sums the resources of the leader and the store process.
func (t *tenancy) usage(ctx context.Context) (machine.Resources, error) {
	leader, err := t.leader(ctx)
	if err != nil {
		return machine.Resources{}, err
	}
	return machine.ReadResources(leader.PID(), t.Node.PID())
}

func (t *tenancy) measureLoad(ctx context.Context) error {
	// The alias appears when the load is complete.
	if err := t.AwaitCount(ctx, "*", t.tenants*tenantRows); err != nil {
		return fmt.Errorf("loading the store: %w", err)
	}
	t.got[loadTime] = time.Since(t.Node.Began).Seconds()

	used, err := t.usage(ctx)
	t.got[tenantCPU] = report.Millis(used.CPU) / float64(t.tenants)
	return err
}

func (t *tenancy) measureIdle(ctx context.Context) (err error) {
	if err := wait.Sleep(ctx, settleTime); err != nil {
		return err
	}

	t.got[manyIdleCPU], err = idlePercent(ctx, func() (time.Duration, error) {
		used, err := t.usage(ctx)
		return used.CPU, err
	})
	return err
}

// measureEdits edits a random tenant each time, so most edits are the first of their tenant.
func (t *tenancy) measureEdits(ctx context.Context) (err error) {
	t.got[manyEdit], err = medianMillis(ctx, 41, func(int) (time.Duration, error) { return t.edit(ctx, 1+rand.N(t.tenants)) })
	return err
}

// edit changes a product of a tenant, and returns the time from the commit to its document.
func (t *tenancy) edit(ctx context.Context, tenant int) (time.Duration, error) {
	schema := fmt.Sprint("tenant_", tenant)
	row := 1
	document := fmt.Sprintf(`[%q,1]`, schema)
	if t.merged {
		schema = "public"
		row = tenant * tenantRows
		document = strconv.Itoa(row)
	}

	text := fmt.Sprint("edit-", rand.Int64())
	return t.TimeChange(ctx, fmt.Sprintf("UPDATE %s.t1 SET name = '%s' WHERE id = %d", schema, text, row), func() error {
		return t.AwaitText(ctx, document, text)
	})
}

func (t *tenancy) measureNewTenant(ctx context.Context) error {
	if t.merged {
		return nil
	}

	for _, change := range []struct {
		label, sql string
		documents  int
	}{
		{tenantCreated, schemaSQL("tenant_new", tenantRows), tenantRows},
		{tenantDropped, "DROP SCHEMA tenant_new CASCADE", 0},
	} {
		if err := wait.Sleep(ctx, 10*time.Second); err != nil {
			return err
		}

		took, err := t.TimeChange(ctx, change.sql, func() error {
			return t.Await(ctx, 100*time.Millisecond, func() (bool, error) {
				n, err := t.Count(ctx, "tenant:tenant_new")
				return n == change.documents, err
			})
		})
		if err != nil {
			return err
		}
		t.got[change.label] = took.Seconds()
	}
	return nil
}

func (t *tenancy) measureStatus(ctx context.Context) error {
	began := time.Now()
	if err := t.Node.Run(ctx, "status"); err != nil {
		return err
	}
	t.got[tenantStatus] = time.Since(began).Seconds()

	used, err := t.usage(ctx)
	t.got[storeMemory] = report.Megabytes(used.Peak)
	return err
}

func (t *tenancy) measureFailover(ctx context.Context) error {
	leader, err := t.leader(ctx)
	if err != nil {
		return err
	}

	began := time.Now()
	if err := t.Node.End(leader, syscall.SIGKILL); err != nil {
		return err
	}

	_, err = t.edit(ctx, 1)
	t.got[tenantFailover] = time.Since(began).Seconds()
	return err
}
