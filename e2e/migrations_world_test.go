package e2e_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// settleLimit exceeds twice the minute for which the sweep of a replaced table waits.
const settleLimit = 3 * time.Minute

// migrationSetup describes a migrationFixture.
type migrationSetup struct {
	db      *migratedDB
	binary  buildVariant
	seed    uint64
	kinds   []migrationKind // each gets a table that it fits
	rules   []ruleOptions
	given   []*migratedTable // further tables, which exist already
	brokers string           // "" for the shared broker

	followsCascades bool
	hasWildcard     *bool // nil lets the seed decide

	// mark returns a migration of a marker that must cause a resend: see settle.
	mark func(*tableModel) []string
}

// migrationFixture is a database with many small tables, three nodes, and a consumer of the Go
// library. There are no delay messages, which would hide a missing resend.
type migrationFixture struct {
	migrationSetup

	t       *testing.T
	random  *rand.Rand
	cluster *testCluster
	round   int

	// resendsAll is set in a round whose outage needs a resend of every table.
	resendsAll bool

	tables, markers []*migratedTable

	migrator, writer sqlSession
	consumerConfig   consumer.Config
	consumer         copyingConsumer
}

// newMigrationFixture creates the tables and the config files. It starts nothing.
func newMigrationFixture(t *testing.T, setup migrationSetup) *migrationFixture {
	w := &migrationFixture{
		migrationSetup: setup,
		t:              t,
		random:         rand.New(rand.NewPCG(setup.seed, 0)),
		tables:         setup.given,
		migrator:       setup.db.connect(),
		writer:         setup.db.connect(),
	}

	for i, kind := range setup.kinds {
		if table := w.createTable(fmt.Sprint("t", i), kind); table != nil {
			w.tables = append(w.tables, table)
		}
	}
	for _, name := range []string{"marker1", "marker2", "marker3"} {
		w.markers = append(w.markers, w.createTable(name, migrationKind{fits: when(isPartitioned)}))
	}

	if w.brokers == "" {
		w.brokers = devtest.Kafka(t).Brokers()
	}

	topic := devtest.Topic(t)
	w.consumerConfig = consumer.Config{Brokers: []string{w.brokers}, Topics: []string{topic}, Name: topic}
	w.cluster = newTestCluster(t, setup.binary, kafkaSection(w.brokers, 2), w.pipeline(topic))
	return w
}

// createTable draws a table that a kind fits. It returns nil if the kind is for another database.
func (f *migrationFixture) createTable(name string, kind migrationKind) *migratedTable {
	for range 2000 {
		model := drawTable(name, f.db.flavour, f.rules, f.random)
		if !kind.fitsTable(model) {
			continue
		}

		table := &migratedTable{tableModel: model, copy: newTableCopy(model.query()), kinds: []migrationKind{kind}}
		f.migrate(table, model.setUp())
		return table
	}
	return nil
}

// migrate runs statements, without writes beside them.
func (f *migrationFixture) migrate(table *migratedTable, statements []string) {
	for _, statement := range statements {
		f.runSteps([]migrationStep{{table: table, statement: statement}})
	}
}

func (f *migrationFixture) allTables() []*migratedTable { return slices.Concat(f.tables, f.markers) }

func (f *migrationFixture) qualified(table *migratedTable) string {
	return f.db.schema + "." + table.name
}

// pipeline returns the config of the pipeline.
func (f *migrationFixture) pipeline(topic string) string {
	wildcard := f.random.IntN(2) == 0
	if f.hasWildcard != nil {
		wildcard = *f.hasWildcard
	}
	f.t.Logf("a wildcard rule: %t; a binlog without column names: %t", wildcard, f.db.namelessBinlog)

	rule := func(match, options string) string {
		return fmt.Sprintf("  - {match: %q, topic: %s, delay: 0, %s}", match, topic, options)
	}

	lines := []string{fmt.Sprintf("- name: %s\n  source: {%s: {url: %q}}", f.db.name, f.db.flavour, f.db.url)}
	if f.followsCascades {
		lines = append(lines, "  cascades: follow")
	}

	lines = append(lines, "  tables:", fmt.Sprintf("  - {match: %s.refused*, topic: '%s_{table}', delay: 0}", f.db.schema, topic))
	for _, table := range f.allTables() {
		if !wildcard || table.rule.yaml != "" {
			lines = append(lines, rule(f.qualified(table), table.rule.yaml))
		}
	}

	if wildcard {
		lines = append(lines, rule(f.db.schema+".*", ""))
	}
	return strings.Join(lines, "\n")
}

// start starts the nodes and the consumer, and waits for the initial snapshot.
func (f *migrationFixture) start() {
	f.cluster.start(f.t, nodeIDs...)
	f.cluster.leader(f.t)
	f.awaitRepairs()

	f.startConsumer()
	for _, table := range f.allTables() {
		f.awaitResend(table, 0)
	}

	f.awaitRepairs()
	f.awaitConsumer()
	f.beginCounting()
}

func (f *migrationFixture) startConsumer() {
	copies := map[string]*tableCopy{}
	for _, table := range f.allTables() {
		first := f.db.schema + "." + cmp.Or(table.formerName, table.name)
		copies[first] = table.copy
		copies[first+renamedSuffix] = table.copy
	}
	f.consumer = startCopying(f.t, f.consumerConfig, f.db.connect(), copies)
}

func (f *migrationFixture) beginCounting() {
	f.resendsAll = false
	for _, table := range f.tables {
		table.resendsBefore = table.copy.resends()
		table.partsBefore = slices.Clone(table.parts)
		table.copy.forgetResentKeys()
	}
}

// settle returns once the consumer has all that the migrations so far will ever cause.
//
// No status says that kafkasync has inspected a table and found nothing. So a marker table is
// migrated last, and its resend is awaited. A second marker shows that a whole inspection has begun
// after the round.
func (f *migrationFixture) settle() {
	f.cluster.leader(f.t)

	if f.resendsAll {
		for _, table := range f.tables {
			f.awaitResend(table, table.resendsBefore)
		}
	}

	for _, marker := range f.markers[:2] {
		before := marker.copy.resends()
		f.migrate(marker, f.mark(marker.tableModel))
		f.awaitResend(marker, before)
	}

	f.awaitRepairs()
	f.awaitConsumer()
}

// sometimesAwaitInspection lets kafkasync see tables in the middle of their migrations, which are
// over too quickly otherwise. It asks the status, because the consumer cannot load such tables.
func (f *migrationFixture) sometimesAwaitInspection() {
	if f.random.IntN(2) > 0 {
		f.awaitInspection()
	}
}

func (f *migrationFixture) awaitInspection() {
	marker := f.markers[2]
	began := time.Now().Truncate(time.Millisecond)
	f.migrate(marker, f.mark(marker.tableModel))

	eventually(f.t, settleLimit, func() string {
		status, err := f.status()
		isNew := func(r api.Repair) bool { return r.Table == f.qualified(marker) && r.Ended.After(began) }

		if err != nil || !slices.ContainsFunc(status.Repairs, isNew) {
			return fmt.Sprintf("got no repair of %s (%v), want one", marker.name, err)
		}
		return ""
	})

	f.note("kafkasync has caught up")
}

func (f *migrationFixture) awaitResend(table *migratedTable, before int) {
	eventually(f.t, settleLimit, func() string {
		if table.copy.resends() > before {
			return ""
		}

		status, err := f.status()
		return fmt.Sprintf("%s: got no resend, want one\npipeline: %+v (%v)\nconsumer: %+v\n%s",
			table.name, status.Problems, err, f.consumer.Status(), table.describe())
	})
}

// migrationStatus is the status, as a client of the HTTP API reads it.
type migrationStatus struct {
	Pipelines []api.Pipeline
	Gaps      []api.Gap
	Backfills []api.Backfill
	Repairs   []api.Repair
	Problems  []api.Problem
	Notices   []migrationNotice
}

type migrationNotice struct{ Table, Cause, Fix string }

// status fails the test if the pipeline has stopped.
func (f *migrationFixture) status() (status migrationStatus, _ error) {
	_, body, err := f.cluster.anyNode().get(f.t.Context(), "/api/status")
	if err != nil {
		return status, err
	}

	if err := json.Unmarshal(body, &status); err != nil || len(status.Pipelines) != 1 {
		return status, fmt.Errorf("got the status %s, want one with a pipeline", body)
	}

	switch p := status.Pipelines[0]; p.State {
	case "streaming":
		return status, nil
	case "stopped":
		f.t.Fatalf("got a stopped pipeline, want no migration to stop it: %s\n%s", p.Error, f.describeNamed(p.Error))
	}
	return status, fmt.Errorf("the pipeline is %s: %s", status.Pipelines[0].State, status.Pipelines[0].Error)
}

// describeNamed describes the tables that a text names.
func (f *migrationFixture) describeNamed(text string) (described string) {
	words := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" .,:;\"`", r) })
	for _, table := range f.allTables() {
		if slices.Contains(words, table.name) {
			described += table.describe() + "\n"
		}
	}
	return described
}

// awaitRepairs waits until every table is captured, and has neither a gap nor a running backfill.
func (f *migrationFixture) awaitRepairs() (status migrationStatus) {
	eventually(f.t, settleLimit, func() string {
		var err error
		if status, err = f.status(); err != nil {
			return err.Error() + "\n" + f.describeNamed(err.Error())
		}

		f.hastenRepeatedRepairs(&status)

		for _, table := range f.allTables() {
			pending := status.pendingWork(f.qualified(table))
			if former := f.db.schema + "." + table.formerName; slices.Contains(status.Pipelines[0].Tables, former) {
				pending += status.pendingWork(former)
			}

			if pending != "" {
				return fmt.Sprintf("%s: got %s, want it repaired\n%s", table.name, pending, table.describe())
			}
		}
		return ""
	})
	return status
}

// hastenRepeatedRepairs starts the routine repairs that would come only in an hour, as the status
// advises. A table's first one must come by itself.
func (f *migrationFixture) hastenRepeatedRepairs(status *migrationStatus) {
	for _, g := range status.Gaps {
		isFarOff := g.Turn != nil && g.Turn.NotBefore != nil && time.Until(*g.Turn.NotBefore) > settleLimit
		hadRepair := len(status.causes(g.Table)) > 0
		isRunning := func(b api.Backfill) bool { return b.Table == g.Table && b.State == "running" }

		if isFarOff && hadRepair && !slices.ContainsFunc(status.Backfills, isRunning) {
			f.cluster.anyNode().mustRun(f.t, "backfill", "start", f.db.name, "--table", g.Table)
		}
	}
}

func (s *migrationStatus) pendingWork(table string) string {
	for _, b := range s.Backfills {
		if b.Table == table && b.State == "running" {
			return fmt.Sprintf("the backfill %+v", b)
		}
	}

	for _, g := range s.Gaps {
		if g.Table == table {
			return fmt.Sprintf("the gap %+v", g)
		}
	}

	for _, u := range s.Pipelines[0].Uncaptured {
		if u.Table == table {
			return "a table that is not captured: " + u.Why
		}
	}

	if !slices.Contains(s.Pipelines[0].Tables, table) {
		return "a table that is not captured"
	}
	return ""
}

func (f *migrationFixture) awaitConsumer() {
	ctx, cancel := context.WithTimeout(f.t.Context(), settleLimit)
	defer cancel()

	if err := consumer.Barrier(ctx, f.consumerConfig); err != nil {
		f.t.Fatalf("waiting for the consumer: %v: %+v", err, f.consumer.Status())
	}
}
