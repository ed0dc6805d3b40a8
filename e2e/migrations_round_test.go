package e2e_test

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// migratedTable is a table, its consumer's copy, and what has happened to them.
type migratedTable struct {
	*tableModel

	copy    *tableCopy
	history []string // all statements, for a failure's message

	kinds         []migrationKind // of the current round
	written       bool            // in the current round
	resendsBefore int             // the current round
	partsBefore   []int           // the current round
}

// migrationStep is a statement of a migration, and a write of the application that races with it.
// It may have only one of the two.
type migrationStep struct {
	table            *migratedTable
	statement, write string
	// deploy is called before the statement.
	deploy func()
}

// migrationOutage is what happens to kafkasync during a part of a round.
type migrationOutage struct {
	name  string
	begin func(*migrationFixture) (end func())
}

var noOutage = migrationOutage{"no outage", func(*migrationFixture) func() { return func() {} }}

var migrationOutages = []migrationOutage{
	noOutage,
	{"a pause", func(w *migrationFixture) func() {
		w.cluster.anyNode().mustRun(w.t, "pipeline", "pause", w.db.name)
		return func() { w.cluster.anyNode().mustRun(w.t, "pipeline", "resume", w.db.name) }
	}},
	{"a stop", func(w *migrationFixture) func() {
		for _, id := range nodeIDs {
			w.cluster.terminate(w.t, id)
		}
		return func() { w.cluster.start(w.t, nodeIDs...) }
	}},
	{"a kill", func(w *migrationFixture) func() {
		for _, id := range nodeIDs {
			w.cluster.kill(w.t, id)
		}
		return func() { w.cluster.start(w.t, nodeIDs...) }
	}},
	{"a failover", func(w *migrationFixture) func() {
		leader := w.cluster.leader(w.t)
		w.cluster.kill(w.t, leader)
		return func() { w.cluster.start(w.t, leader) }
	}},
	{"a frozen leader", func(w *migrationFixture) func() {
		leader := w.cluster.nodes[w.cluster.leader(w.t)]
		leader.signal(w.t, syscall.SIGSTOP)
		return func() { leader.signal(w.t, syscall.SIGCONT) }
	}},
	{"a refused topic", refuseTopicOfNewTable},
}

// crashOf pauses the pipeline, and lets its Postgres server crash before the pipeline resumes. All
// that kafkasync then learns of the migrations has been through recovery.
func crashOf(server *devstack.Postgres) migrationOutage {
	return migrationOutage{"a crash of Postgres", func(w *migrationFixture) func() {
		w.cluster.anyNode().mustRun(w.t, "pipeline", "pause", w.db.name)

		return func() {
			must(w.t, server.Restart(w.t.Context(), devstack.Immediate))
			w.cluster.anyNode().mustRun(w.t, "pipeline", "resume", w.db.name)
		}
	}}
}

// assignKinds gives each kind to a table that it fits, as far as there are any. In the first round,
// each table gets the kind that it was drawn for.
func (f *migrationFixture) assignKinds(kinds []migrationKind) {
	if f.round == 1 {
		return
	}

	for _, table := range f.tables {
		table.kinds = nil
	}

	tables := shuffled(f, f.tables)
	for _, kind := range shuffled(f, kinds) {
		i := slices.IndexFunc(tables, func(table *migratedTable) bool {
			return table.kinds == nil && kind.fitsTable(table.tableModel)
		})
		if i >= 0 {
			tables[i].kinds = []migrationKind{kind}
		}
	}
}

func shuffled[T any](w *migrationFixture, list []T) []T {
	list = slices.Clone(list)
	w.random.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// planRound returns the steps of all tables, interleaved. After the first round, some tables get a
// harmless migration on top, which must not hide the other.
func (f *migrationFixture) planRound(kinds []migrationKind) (steps []migrationStep) {
	plans := map[int][]migrationStep{}
	for i, table := range f.tables {
		table.written = f.random.IntN(3) > 0
		if table.kinds == nil {
			if table.formerName != "" {
				plans[i] = []migrationStep{{table: table, write: table.write(table.name)}}
			}
			continue
		}

		plans[i] = table.plan(&table.kinds[0])

		second := drawOne(f.random, kinds...)
		if f.round > 1 && second.mayFollow(&table.kinds[0]) && second.fitsTable(table.tableModel) {
			table.kinds = append(table.kinds, second)
			plans[i] = append(plans[i], table.plan(&second)...)
		}
	}

	for len(plans) > 0 {
		i := drawOne(f.random, slices.Sorted(maps.Keys(plans))...)
		steps = append(steps, plans[i][0])

		plans[i] = plans[i][1:]
		if len(plans[i]) == 0 {
			delete(plans, i)
		}
	}
	return steps
}

// mayFollow reports whether the expectations of both kinds hold if they migrate a table in a row.
// Without older rows, Postgres cannot prove a partition's new file harmless.
func (k *migrationKind) mayFollow(first *migrationKind) bool {
	return k.isHarmless() && !k.replacesRows && !first.replacesRows && k.name != first.name
}

// plan returns the steps of one migration.
func (m *migratedTable) plan(kind *migrationKind) (steps []migrationStep) {
	if m.written {
		steps = append(steps, migrationStep{table: m, write: m.write(m.name)})
	}

	queryBefore := m.query()
	statements := kind.statements(m.tableModel)
	query := m.query()

	// Frameworks run a migration in one transaction. Without the lock, it could deadlock.
	if m.onPostgres() && !kind.noTransaction && m.random.IntN(2) == 0 {
		statements = []string{"BEGIN; LOCK TABLE " + m.name + "; " + strings.Join(m.withSavepoints(statements), "; ") + "; COMMIT"}
	}

	if query != queryBefore {
		steps = append(steps, migrationStep{table: m, deploy: func() { m.copy.deploy("") }})
	}

	for _, statement := range statements {
		step := migrationStep{table: m, statement: statement}
		if m.written && !kind.noWrites {
			step.write = m.write(m.name)
		}
		steps = append(steps, step)
	}

	last := migrationStep{table: m, deploy: func() { m.copy.deploy(query) }}
	if m.written {
		last.write = m.write(m.name)
	}
	return append(steps, last)
}

// withSavepoints runs some of the statements in a savepoint, as a block with EXCEPTION does.
func (m *migratedTable) withSavepoints(statements []string) []string {
	statements = slices.Clone(statements)
	for i, statement := range statements {
		if m.random.IntN(2) == 0 {
			statements[i] = "SAVEPOINT step; " + statement + "; RELEASE step"
		}
	}
	return statements
}

// runRound runs a round of migrations, with an outage during most of it, and verifies the result.
func (f *migrationFixture) runRound(kinds []migrationKind, outage migrationOutage) {
	f.round++
	f.t.Logf("round %d, with %s", f.round, outage.name)

	f.assignKinds(kinds)
	steps := f.planRound(kinds)

	begin := f.random.IntN(len(steps) / 2)
	end := min(len(steps), len(steps)/2+f.random.IntN(len(steps)))

	f.note(fmt.Sprint("round ", f.round))
	f.runSteps(steps[:begin])
	f.sometimesAwaitInspection()

	f.note("begin of " + outage.name)
	endOutage := outage.begin(f)
	f.runSteps(steps[begin:end])

	f.note("end of " + outage.name)
	endOutage()
	f.sometimesAwaitInspection()
	f.runSteps(steps[end:])

	f.settle()
	f.verifyRound()
}

// note adds a comment to the history of every table.
func (f *migrationFixture) note(text string) {
	for _, table := range f.tables {
		table.history = append(table.history, "-- "+text)
	}
}

// causedByCapture matches the errors that a publication or a lock of kafkasync would cause.
var causedByCapture = regexp.MustCompile("(?i)replica identity|publication|lock timeout|lock wait")

// writesRows matches the statements that no write may race with in InnoDB. Row locks can deadlock
// there, and the victim may be the migration. A deadlock with DDL always fails the write.
var writesRows = regexp.MustCompile("^(INSERT|UPDATE|DELETE) ")

func (f *migrationFixture) runSteps(steps []migrationStep) {
	for _, step := range steps {
		table := step.table
		if step.deploy != nil {
			step.deploy()
		}

		var writeErr, err error
		var racing sync.WaitGroup

		table.copy.loading.RLock()
		if step.write != "" {
			racing.Go(func() { _, writeErr = f.writer(step.write) })
		}
		if !table.onPostgres() && writesRows.MatchString(step.statement) {
			racing.Wait()
		}
		if step.statement != "" {
			_, err = f.migrator(step.statement)
			table.history = append(table.history, step.statement+";")
		}
		racing.Wait()
		table.copy.loading.RUnlock()

		// A write may fail, as when the migration has taken a column away.
		if step.write != "" && writeErr == nil {
			table.history = append(table.history, step.write+"; -- the application")
		}

		if err == nil && writeErr != nil && causedByCapture.MatchString(writeErr.Error()) {
			err = fmt.Errorf("%s: %w", step.write, writeErr)
		}
		if err != nil {
			f.t.Fatalf("got %v, want no statement to fail\n%s", err, table.describe())
		}
	}
}

// describe returns all that is needed to repeat what has happened to a table.
func (m *migratedTable) describe() string {
	return fmt.Sprintf("-- the rule's options: {%s}\n%s", m.rule.yaml, strings.Join(m.history, "\n"))
}
