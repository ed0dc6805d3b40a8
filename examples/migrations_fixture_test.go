package examples_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

// applicationDB is an empty database for a framework.
type applicationDB struct {
	flavour, schema string
	url, railsURL   string
	env             []string // the same address, for Django
	exec            func(sql string)
}

func newApplicationDB(t *testing.T, flavour string) *applicationDB {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}

	if flavour == "postgres" {
		address, err := url.Parse(devtest.Database(t))
		must(err)

		name := address.Path[1:]
		return &applicationDB{
			flavour: flavour, schema: "public", url: address.String(), railsURL: address.String(),
			env:  []string{"PGDATABASE=" + name},
			exec: func(sql string) { must(devtest.Postgres(t).Exec(t.Context(), name, sql)) },
		}
	}

	start := devtest.MySQL
	if flavour == "mariadb" {
		start = devtest.MariaDB
	}

	server := start(t)
	name := devtest.DatabaseOnMySQL(t, server)
	host, port, _ := strings.Cut(server.Addr(), ":")

	return &applicationDB{
		flavour: flavour, schema: name, url: server.URL(name), railsURL: "mysql2://root@" + server.Addr() + "/" + name,
		env:  []string{"MYSQL_HOST=" + host, "MYSQL_TCP_PORT=" + port, "MYSQL_DATABASE=" + name},
		exec: func(sql string) { must(server.Exec(t.Context(), name, sql)) },
	}
}

// watchedPipeline publishes all tables of a database, and counts how often each is sent.
type watchedPipeline struct {
	db       *applicationDB
	address  string
	consumer consumer.Config
	tables   []string // that existed at the start, without the markers
	marks    int      // how often the markers were migrated

	mu     sync.Mutex
	sweeps map[string]map[int64]bool // by table
}

// markers are tables whose migration needs a resend. Once both were resent, one after the other,
// kafkasync has seen all earlier migrations.
var markers = []string{"marker1", "marker2"}

func startWatchedPipeline(t *testing.T, p *project, db *applicationDB) *watchedPipeline {
	t.Helper()
	for _, marker := range markers {
		db.exec("CREATE TABLE " + marker + " (id int PRIMARY KEY, price decimal(20,10))")
		db.exec("INSERT INTO " + marker + " VALUES (1, 1)")
	}

	brokers, topic := devtest.Kafka(t).Brokers(), devtest.Topic(t)
	w := &watchedPipeline{
		db:       db,
		address:  devtest.FreeAddress(t),
		consumer: consumer.Config{Brokers: []string{brokers}, Topics: []string{topic}, Name: topic},
		sweeps:   map[string]map[int64]bool{},
	}

	p.addFile(t, "watched.yaml", fmt.Appendf(nil, `
name: %[4]s
http: {listen: %[2]q}
kafka: {brokers: [%[3]q], topics: {partitions: 1}}
pipelines:
  - name: %[4]s
    source: {%[5]s: {url: %[6]q}}
    tables: [{match: "%[7]s.*", topic: %[1]s, delay: 0}]
`, topic, w.address, brokers, p.database, db.flavour, db.url, db.schema))
	p.startNode(t, "env", "kafkasync", "run", "-c", "watched.yaml")

	captured := w.awaitRepairs(t)
	w.tables = slices.DeleteFunc(captured, func(table string) bool {
		return strings.HasPrefix(table, db.schema+".marker")
	})

	w.countSweeps(t)
	w.requireNoResend(t, "the start")
	return w
}

// startNode runs a command in the project's dir until the test ends.
func (p *project) startNode(t *testing.T, line ...string) {
	t.Helper()

	node := exec.CommandContext(t.Context(), line[0], line[1:]...)
	node.Dir, node.Env, node.Stderr = p.dir, p.env, t.Output()
	node.Cancel = func() error { return node.Process.Signal(syscall.SIGTERM) }
	node.WaitDelay = waitLimit

	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Wait() }) // it reports the canceled context
}

func (w *watchedPipeline) countSweeps(t *testing.T) {
	c, err := consumer.New(w.consumer)
	if err != nil {
		t.Fatal(err)
	}

	count := func(_ context.Context, batch []kafkasync.Message) error {
		w.mu.Lock()
		defer w.mu.Unlock()

		for _, m := range batch {
			if m.Sweep == 0 {
				continue
			}

			if w.sweeps[m.Table] == nil {
				w.sweeps[m.Table] = map[int64]bool{}
			}
			w.sweeps[m.Table][m.Sweep] = true
		}
		return nil
	}

	ended := make(chan error)
	go func() { ended <- c.Run(t.Context(), consumer.HandlerFunc(count)) }()

	t.Cleanup(func() {
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the consumer: got %v, want it to run until the test ends", err)
		}
	})
}

// resends returns how often a table was sent after its initial snapshot.
func (w *watchedPipeline) resends(table string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.sweeps[table]) - 1
}

// awaitRepairs waits until the tables that existed at the start have no gap, and returns all
// captured tables.
func (w *watchedPipeline) awaitRepairs(t *testing.T) (captured []string) {
	t.Helper()

	devtest.Eventually(t, waitLimit, func() string {
		_, body, err := get(t.Context(), "http://"+w.address+"/api/status")
		if err != nil {
			return err.Error()
		}

		var status struct {
			Pipelines []struct {
				State  string
				Tables []string
			}
			Gaps []struct{ Table, Cause string }
		}
		err = json.Unmarshal(body, &status)
		if err != nil || len(status.Pipelines) != 1 || status.Pipelines[0].State != "streaming" {
			return fmt.Sprintf("got the status %s, want a streaming pipeline", body)
		}

		for _, gap := range status.Gaps {
			if w.tables == nil || slices.Contains(w.tables, gap.Table) {
				return fmt.Sprintf("got the gap %+v, want none", gap)
			}
		}

		captured = status.Pipelines[0].Tables
		return problem(nil, len(captured) > len(markers), "got the tables %q, want the application's", captured)
	})
	return captured
}

// requireNoResend fails the test if a table that existed at the start was sent a second time.
func (w *watchedPipeline) requireNoResend(t *testing.T, after string) {
	t.Helper()

	w.marks++
	retype := "MODIFY price"
	if w.db.flavour == "postgres" {
		retype = "ALTER price TYPE"
	}

	for _, marker := range markers {
		w.db.exec(fmt.Sprintf("ALTER TABLE %s %s decimal(20,%d)", marker, retype, 10-w.marks))
		devtest.Until(t, waitLimit, marker+" is resent", func() bool {
			return w.resends(w.db.schema+"."+marker) >= w.marks
		})
	}

	w.awaitRepairs(t)

	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()

	if err := consumer.Barrier(ctx, w.consumer); err != nil {
		t.Fatal(err)
	}

	for _, table := range w.tables {
		if got := w.resends(table); got != 0 {
			t.Fatalf("after %s: got %d resends of %s, want none", after, got, table)
		}
	}
}
