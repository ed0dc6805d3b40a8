package examples_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/procfs"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestDjangoShop_PassesRepeatedlyAndLeavesNoSlot(t *testing.T) {
	tier.Set(t, tier.Examples)
	requirements := readFile(t, "django-shop/requirements.txt")
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "example-django", requirements)
	if err != nil {
		t.Fatal(err)
	}

	p := newProject(t, "django-shop")
	for _, workers := range []string{"1", "1", "2"} {
		p.assertTestsPass(t, "Ran 4 tests", python, "manage.py", "test", "--parallel", workers)
		p.assertNone(t, "databases", "SELECT datname FROM pg_database WHERE strpos(datname, $1) > 0")
	}
}

func TestDjangoTenants_IndexFollowsTheTenants(t *testing.T) {
	tier.Set(t, tier.Examples)
	requirements := readFile(t, "django-tenants/requirements.txt")
	python, err := devstack.InstallPythonPackages(t.Context(), t.Output(), "example-django-tenants", requirements)
	if err != nil {
		t.Fatal(err)
	}

	p := newProject(t, "django-tenants")
	p.env = append(p.env, "KAFKASYNC_LISTEN="+devtest.FreeAddress(t), "KAFKASYNC_TOKEN=0123456789abcdef")
	p.assertTestsPass(t, "Ran 1 test", python, "manage.py", "test")
}

func TestRailsShop_PassesRepeatedlyAndLeavesNoSlot(t *testing.T) {
	tier.Set(t, tier.Examples)
	devtest.InstallComponents(t, devstack.ComponentRuby)
	p := newProject(t, "rails-shop")
	p.env = append(p.env, "RAILS_ENV=test", "RUBYOPT=-W0")

	for range 2 {
		p.run(t, "bin/rails", "db:create", "db:schema:load")
		p.assertTestsPass(t, "6 runs", "env", "PARALLEL_WORKERS=1", "bin/rails", "test")
		p.run(t, "bin/rails", "db:drop")
		p.assertNone(t, "databases", "SELECT datname FROM pg_database WHERE strpos(datname, $1) > 0")
	}

	p.run(t, "bin/rails", "db:create", "db:schema:load")
	p.assertTestsPass(t, "6 runs", "env", "PARALLEL_WORKERS=2", "bin/rails", "test")
}

// The application has an ordinary role, and kafkasync has another one.
func TestRailsShop_MigratesAndDumpsWhileStoreRuns(t *testing.T) {
	tier.Set(t, tier.Examples)
	devtest.InstallComponents(t, devstack.ComponentRuby)
	p := newProject(t, "rails-shop")
	database := p.database + "_development"
	sql := func(database, text string) string {
		return strings.TrimSpace(string(p.run(t, "env", "psql", "-XAtc", text, p.postgres.URL(database))))
	}

	sql("postgres", "CREATE ROLE "+p.database+" LOGIN CREATEDB")
	p.env = append(p.env, "RAILS_ENV=development", "RUBYOPT=-W0", "PGUSER="+p.database,
		"KAFKASYNC_LISTEN="+devtest.FreeAddress(t), "KAFKASYNC_TOKEN=0123456789abcdef")
	p.run(t, "bin/rails", "db:create", "db:migrate", "VERSION=20261101000000")
	sql(database, "INSERT INTO categories VALUES (1, 'kitchen'); INSERT INTO products VALUES (1, 1, 'teapot')")

	p.startNode(t, "env", "PGUSER=postgres", "PGDATABASE="+database, "kafkasync", "run", "--ephemeral")
	for _, task := range []string{"db:migrate", "db:migrate:redo"} {
		p.run(t, "bin/rails", task)
		p.run(t, "env", "kafkasync", "store", "wait", "search_entries", "--strict", "--timeout", "3m")
		if got, want := sql(database, "SELECT words FROM search_entries"), "'kitchen':2 'teapot':1"; got != want {
			t.Errorf("after %s: got %q, want %q", task, got, want)
		}
	}

	p.run(t, "bin/rails", "runner",
		"ActiveRecord::Tasks::DatabaseTasks.dump_schema(ActiveRecord::Base.connection_db_config, :sql)")
	for _, dump := range []string{"schema.rb", "structure.sql"} {
		if !bytes.Contains(readFile(t, filepath.Join(p.dir, "db", dump)), []byte("index_search_entries_on_words")) {
			t.Errorf("got a %s without the target's index, want the index in it", dump)
		}
	}
}

// project is a copy of an application whose own test runner starts kafkasync.
type project struct {
	dir      string
	env      []string
	database string // part of the name of each database that the runner creates
	postgres *devstack.Postgres
}

func newProject(t *testing.T, name string) *project {
	t.Helper()
	p := &project{dir: t.TempDir(), postgres: devtest.Postgres(t)}
	// The indexes are named after the database, and other processes share the search engine.
	p.database = fmt.Sprintf("%s_%d", strings.ReplaceAll(name, "-", "_"), time.Now().UnixMilli())
	if err := os.CopyFS(p.dir, os.DirFS(name)); err != nil {
		t.Fatal(err)
	}

	bin := t.TempDir()
	build(t, "..", bin, "./cmd/kafkasync")
	host, port, err := net.SplitHostPort(p.postgres.Addr())
	if err != nil {
		t.Fatal(err)
	}

	// Rails would create and drop the database that an inherited DATABASE_URL names.
	isURL := func(variable string) bool { return strings.Contains(variable, "DATABASE_URL=") }
	p.env = append(slices.DeleteFunc(os.Environ(), isURL),
		"PATH="+strings.Join([]string{bin, p.postgres.BinDir(), os.Getenv("PATH")}, string(filepath.ListSeparator)),
		"PGHOST="+host, "PGPORT="+port, "PGUSER=postgres", "PGDATABASE="+p.database,
		"SEARCH_URL="+devtest.OpenSearch(t).URL())
	return p
}

// run runs a command in the project's dir, and returns its output.
func (p *project) run(t *testing.T, line ...string) []byte {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Dir, cmd.Env = p.dir, p.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

	// A file, unlike a pipe, does not make Run wait for a node that outlives the runner.
	log, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log

	began := time.Now()
	err = cmd.Run()
	if cmd.Process != nil {
		if runsInGroup(t, "kafkasync", cmd.Process.Pid) {
			t.Errorf("%s: got a kafkasync that outlives the command, want none", line)
		}
		_ = cmd.Cancel() // Python's fork server exits only after its parent
	}

	output := readFile(t, log.Name())
	t.Logf("%s took %s:\n%s", line, time.Since(began).Round(time.Millisecond), output)
	if err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return output
}

// runsInGroup reports whether a process group has a process of a program.
func runsInGroup(t *testing.T, program string, group int) bool {
	t.Helper()
	all, err := procfs.AllProcs()
	if err != nil {
		t.Fatal(err)
	}

	return slices.ContainsFunc(all, func(p procfs.Proc) bool {
		stat, err := p.Stat() // fails if the process has ended meanwhile
		return err == nil && stat.PGRP == group && stat.Comm == program
	})
}

// assertTestsPass runs the project's tests, which must print summary and leave no replication slot.
func (p *project) assertTestsPass(t *testing.T, summary string, line ...string) {
	t.Helper()
	if output := p.run(t, line...); !bytes.Contains(output, []byte(summary)) {
		t.Errorf("%s: got no %q in the output, want all tests to run", line, summary)
	}
	p.assertNone(t, "slots", "SELECT slot_name FROM pg_replication_slots WHERE strpos(database, $1) > 0")
}

// assertNone fails the test if a query for the project's databases returns any names.
func (p *project) assertNone(t *testing.T, what, query string) {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), p.postgres.URL("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close(t.Context()) }()

	rows, _ := conn.Query(t.Context(), query, p.database) // CollectRows returns the error
	if names, err := pgx.CollectRows(rows, pgx.RowTo[string]); err != nil || len(names) > 0 {
		t.Errorf("got the %s %q (%v), want none", what, names, err)
	}
}
