package mysql_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/go-mysql-org/go-mysql/client"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/cascade/cascadetest"
)

// graphsPerServer is how many seeds a run draws for each server.
const graphsPerServer = 5

// Two tenants have random graphs, and one of them is migrated. A consumer that trusts each message
// must equal every table that has no gap, and the other tenant must have none.
func TestCascades_RandomGraphsEndEqual(t *testing.T) {
	tier.Set(t, tier.MySQL)
	t.Parallel()

	first := tier.Seed(t)
	onServersWithoutLoggedCascades(t, func(t *testing.T, server *devstack.MySQL) {
		for seed := first; seed < first+graphsPerServer; seed++ {
			t.Run(fmt.Sprint(seed), func(t *testing.T) { newGraphFixture(t, server, seed).play(t) })
		}
	})
}

type graphFixture struct {
	*cascadeFixture

	random         *rand.Rand
	migrated, calm *cascadetest.Graph
	graphs         map[string]*cascadetest.Graph // by captured table
	tables         map[string]cascadetest.Table
	mirrors        map[string]*mirror
	gaps           int // how many of the recorded gaps are repaired
	compared       int // counts the rows of the migrated tenant that were compared

	// migrating keeps the migrated tenant's writers away from its DDL, with which they could
	// deadlock.
	migrating  sync.RWMutex
	statements []string // of the step's migrations
}

func newGraphFixture(t *testing.T, server *devstack.MySQL, seed uint64) *graphFixture {
	t.Helper()
	random := rand.New(rand.NewPCG(seed, 0))
	f := &graphFixture{
		random:   random,
		migrated: cascadetest.NewGraph(random, "a"),
		calm:     cascadetest.NewGraph(random, "b"),
		graphs:   map[string]*cascadetest.Graph{},
		tables:   map[string]cascadetest.Table{},
		mirrors:  map[string]*mirror{},
	}
	f.cascadeFixture = newCascadeFixture(t, server, slices.Concat(f.migrated.Schema(), f.calm.Schema())...)

	metadata := "DEFAULT"
	if seed%4 == 0 {
		metadata = "FULL"
	}
	f.run(t, "SET NAMES utf8mb4", "SET GLOBAL binlog_row_metadata = "+metadata)

	wanted := columns{"done": nil}
	for _, g := range []*cascadetest.Graph{f.migrated, f.calm} {
		for _, table := range g.Tables() {
			name := f.prefix() + table.Name
			wanted[table.Name] = table.Columns
			f.graphs[name], f.tables[name], f.mirrors[name] = g, table, newMirror()
		}
	}

	f.source = newCascadeSourceWith(t, f.config(), workloadSelector{f.selector(wanted)})
	f.start(t)
	return f
}

// graphStep is some writes and migrations, after which all tables are compared.
type graphStep struct {
	// Each writer runs this many transactions. Without any, a migration has only its own deletes,
	// so that no other miss repairs what it may lose.
	transactions int
	migrations   int
	stream       streamMode
}

type streamMode string

const (
	streamKeepsUp streamMode = "keeps up"
	streamLags    streamMode = "lags" // it reads nothing until the step is over
	streamStops   streamMode = "stops"
)

func (f *graphFixture) play(t *testing.T) {
	steps := []graphStep{{40, 0, streamKeepsUp}}
	for range 3 {
		steps = append(steps, graphStep{0, 1, streamKeepsUp}, graphStep{0, 2, streamLags})
	}
	steps = append(steps, graphStep{30, 3, streamKeepsUp}, graphStep{20, 0, streamKeepsUp}, graphStep{0, 3, streamStops})

	for i, step := range steps {
		if i > 0 && step.transactions > 0 {
			f.awaitNewView(t)
		}

		written := make(chan error, 1)
		write := func() { written <- f.writeStep(t.Context(), step) }

		switch step.stream {
		case streamKeepsUp:
			go write()
		case streamLags:
			write()
		case streamStops:
			f.reader.close(t)
			write()
			f.restart(t)
		}

		f.reader.readUntilDone(t, func(c *source.Change) { f.apply(t, c) })
		if err := <-written; err != nil {
			t.Fatal(err)
		}
		f.compare(t, fmt.Sprintf("step %d %+v", i, step), step.migrations > 0)
	}

	status := f.status()
	t.Logf("followed %d, missed %d, gaps %d, compared %d", status.Followed, status.Missed, f.gaps, f.compared)
	if status.Followed < 20 {
		t.Errorf("got %d followed cascades, want at least 20", status.Followed)
	}
}

func (f *graphFixture) apply(t *testing.T, c *source.Change) {
	t.Helper()
	table := f.tables[c.Table.Name]

	for _, row := range [][]source.Value{c.Old, c.New} {
		values := slicesx.Map(row, func(v source.Value) string { return string(v.Bytes) })
		isWhole := !slices.ContainsFunc(row, func(v source.Value) bool { return v.Kind == source.Absent })

		if row != nil && isWhole && !f.graphs[c.Table.Name].CanHold(table.Name, values) {
			f.mirrors[c.Table.Name].misread = fmt.Sprintf("%s, whose values belong to other columns", formatChange(c))
		}
	}
	f.mirrors[c.Table.Name].apply(table, c)
}

// compare judges the tables that have no new gap, and resends the others.
func (f *graphFixture) compare(t *testing.T, when string, wasMigrated bool) {
	t.Helper()
	all := f.reader.memory.Gaps()
	gaps := all[f.gaps:]
	f.gaps = len(all)

	for _, name := range slices.Sorted(maps.Keys(f.tables)) {
		table, m := f.tables[name], f.mirrors[name]
		want := f.rowsOf(t, table)

		gap := slicesx.Find(gaps, func(g source.Gap) bool { return g.Table == name })
		if gap != nil {
			if !wasMigrated || f.graphs[name] == f.calm {
				t.Fatalf("%s: got the gap %+v, want none for a tenant without DDL", when, *gap)
			}
			m.reset(want)
			continue
		}

		if f.graphs[name] == f.migrated && wasMigrated {
			f.compared += len(want)
		}
		if diff := m.diff(want); diff != "" {
			t.Fatalf("%s: %s\ngaps: %v\n%s", when, diff, gaps, strings.Join(slices.Concat(f.graphs[name].Schema(), f.statements), "\n"))
		}
	}
}

// writeStep runs two writers for each tenant, and then inserts a row into the table done.
func (f *graphFixture) writeStep(ctx context.Context, step graphStep) error {
	graphs := []*cascadetest.Graph{f.migrated, f.migrated, f.calm, f.calm}
	f.statements = nil

	errs := make([]error, len(graphs))
	var writers sync.WaitGroup
	for i, g := range graphs {
		own, seed := step, f.random.Uint64()
		if i > 0 {
			own.migrations = 0
		}
		writers.Go(func() { errs[i] = f.write(ctx, g, seed, own) })
	}
	writers.Wait()

	f.marks++
	return errors.Join(append(errs, f.server.Exec(ctx, f.name, fmt.Sprintf("INSERT INTO done VALUES (%d)", f.marks)))...)
}

func (f *graphFixture) write(ctx context.Context, g *cascadetest.Graph, seed uint64, step graphStep) error {
	conn, err := f.server.Connect(ctx, f.name)
	if err != nil {
		return err
	}
	defer conn.Close()

	random := rand.New(rand.NewPCG(seed, 1))
	w := cascadetest.NewWriterOf(g, seed)

	err = runWorkload(conn, []string{"SET NAMES utf8mb4"})
	for _, turn := range random.Perm(step.migrations + step.transactions) {
		switch {
		case err != nil:
		case turn < step.migrations:
			err = f.migrate(conn, random)
		default:
			err = f.transact(conn, g, w.Transaction())
		}
	}
	return err
}

func (f *graphFixture) migrate(conn *client.Conn, random *rand.Rand) error {
	f.migrating.Lock()
	defer f.migrating.Unlock()

	statements := f.migrated.Migration(random, f.name)
	f.statements = append(f.statements, statements...)
	return runWorkload(conn, statements)
}

func (f *graphFixture) transact(conn *client.Conn, g *cascadetest.Graph, statements []string) error {
	if g == f.migrated {
		f.migrating.RLock()
		defer f.migrating.RUnlock()
	}
	return runWorkload(conn, statements)
}

// onServersWithoutLoggedCascades runs a test on a MySQL and a MariaDB of its own.
func onServersWithoutLoggedCascades(t *testing.T, test func(*testing.T, *devstack.MySQL)) {
	t.Helper()

	t.Run("MySQL", func(t *testing.T) {
		test(t, startNativeMySQL(t, "gtid_mode", "ON", "enforce_gtid_consistency", "ON"))
	})
	t.Run("MariaDB", func(t *testing.T) { test(t, startServer(t, "MariaDB", nil)) })
}
