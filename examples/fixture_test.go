package examples_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/kafka/tail"
)

// waitLimit is how long a test waits for a condition.
const waitLimit = time.Minute

// delay is the delay of the table "products".
const delay = 8 * time.Second

// fixture is a Postgres with the table "products", a Kafka, and a kafkasync node between them.
type fixture struct {
	bin      string // the directory of the built binaries
	url      string
	primary  *pgxpool.Pool
	brokers  string
	topic    string
	address  string // the node's HTTP address
	config   string // the node's config file
	programs []*devstack.Program

	bigint string // the pipeline's key
	rules  string // its key tables
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	return newFixtureWithBigint(t, "number")
}

func newFixtureWithBigint(t *testing.T, bigint string) *fixture {
	t.Helper()
	w := prepareFixture(t, "./searchindex", "./cache", "./indexer")
	w.bigint = bigint
	w.rules = w.productRules(t)

	w.createTables(t)
	w.startNode(t)
	return w
}

// prepareFixture builds the node and some examples, and connects to an empty database.
func prepareFixture(t *testing.T, examples ...string) *fixture {
	t.Helper()
	w := &fixture{
		bigint:  "number",
		bin:     t.TempDir(),
		url:     devtest.Database(t),
		brokers: devtest.Kafka(t).Brokers(),
		topic:   strings.ToLower(devtest.Topic(t)), // also the name of an index
	}
	build(t, "..", w.bin, "./cmd/kafkasync")
	build(t, ".", w.bin, examples...)

	var err error
	if w.primary, err = pgxpool.New(t.Context(), w.url); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(w.primary.Close)
	return w
}

func (f *fixture) startNode(t *testing.T) {
	t.Helper()
	f.address = f.run(t, "kafkasync", 1, func(dir string, ports []int) []string {
		f.config = f.writeConfig(t, dir, ports[0])
		return []string{filepath.Join(f.bin, "kafkasync"), "run", "-c", f.config}
	}, respondsAt("/healthz")).Addr()
	f.eventually(t, func() string {
		state, err := f.state(t.Context())
		return problem(err, state == "streaming", "got the state %s, want streaming", state)
	})
}

// build builds programs of a module of this repository into dir.
func build(t *testing.T, module, dir string, packages ...string) {
	t.Helper()
	tier.Claim(t, "binaries")

	args := append([]string{"-C", module, "build", "-o", dir + "/"}, packages...)
	cmd := exec.CommandContext(t.Context(), "go", args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", packages, err, out)
	}
}

// createTables creates the tables that the config file names.
func (f *fixture) createTables(t *testing.T) {
	t.Helper()
	f.exec(t, string(readmeBlock(t, "sql")))
	f.exec(t, "CREATE TABLE offers (id bigint PRIMARY KEY)") // shares the topic of products
}

func (f *fixture) productRules(t *testing.T) string {
	t.Helper()
	rules := strings.Replace(string(readmeBlock(t, "yaml")), "- match: public.products\n",
		fmt.Sprintf("- {match: public.products, topic: %s, delay: %s}\n", f.topic, delay), 1)
	rules += fmt.Sprintf("      - {match: public.offers, topic: %s, delay: %s}\n", f.topic, delay)
	return strings.Replace(rules, "- match: public.categories\n",
		"- match: public.categories\n        topic: "+f.topic+"-categories\n", 1)
}

// writeConfig writes the node's config file and returns its path.
func (f *fixture) writeConfig(t *testing.T, dir string, port int) string {
	t.Helper()
	path := filepath.Join(dir, "kafkasync.yaml")
	text := fmt.Sprintf(`
name: %.40s
data_dir: %s
http: {listen: "127.0.0.1:%d", token: examples}
kafka:
  brokers: [%q]
  topics: {partitions: 6}
pipelines:
  - name: shop
    bigint: %s
    source:
      postgres: {url: %q}
%s`, f.topic, filepath.Join(dir, "data"), port, f.brokers, f.bigint, f.url, f.rules)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// readmeBlock returns the README's first code block in a language, so that the README is tested.
func readmeBlock(t *testing.T, language string) []byte {
	t.Helper()
	return readmeBlockAfter(t, "", language)
}

func readmeBlockAfter(t *testing.T, heading, language string) []byte {
	t.Helper()
	_, section, _ := bytes.Cut(readFile(t, "README.md"), []byte(heading))
	_, after, _ := bytes.Cut(section, []byte("```"+language+"\n"))
	text, _, found := bytes.Cut(after, []byte("```"))
	if !found {
		t.Fatalf("the README has no block of %s", language)
	}
	return text
}

// run starts a program, which ends with the test.
func (f *fixture) run(
	t *testing.T, name string, ports int,
	line func(dir string, ports []int) []string, ready func(context.Context, []int) bool,
) *devstack.Program {
	t.Helper()
	started, err := devstack.StartPrograms(t.Context(), devstack.ProgramsConfig{
		Name: name, Names: []string{name}, Ports: ports, Ready: ready,
		Lines: func(dir string, ports [][]int) ([][]string, error) { return [][]string{line(dir, ports[0])}, nil },
	})
	if err != nil {
		t.Fatal(err)
	}

	p := started.All[0]
	f.programs = append(f.programs, p)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("%s said:\n%s", name, p.Log())
		}
		if err := started.Close(); err != nil {
			t.Error(err)
		}
	})
	return p
}

// startExample starts one of the examples, as its README says.
func (f *fixture) startExample(t *testing.T, name string, ports int, store string, line ...string) *devstack.Program {
	t.Helper()
	return f.run(t, name, ports, func(_ string, ports []int) []string {
		env := []string{
			"env", "DATABASE_URL=" + f.url, "KAFKA_BROKERS=" + f.brokers, "TOPIC=" + f.topic,
			"CATEGORIES_TOPIC=" + f.topic + "-categories", "GROUP=" + f.group(name), "STORE=" + store,
			"TABLE=public.products",
		}
		for _, port := range ports {
			env = append(env, fmt.Sprintf("LISTEN=127.0.0.1:%d", port))
		}
		return append(env, line...)
	}, func(ctx context.Context, listening []int) bool {
		return len(listening) == 0 || respondsAt("/")(ctx, listening)
	})
}

// respondsAt returns a readiness check that requests path.
func respondsAt(path string) func(ctx context.Context, ports []int) bool {
	return func(ctx context.Context, ports []int) bool {
		_, _, err := get(ctx, fmt.Sprintf("http://127.0.0.1:%d%s", ports[0], path))
		return err == nil
	}
}

func get(ctx context.Context, url string) (code int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return 0, nil, err
	}

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

// state returns the state of the pipeline.
func (f *fixture) state(ctx context.Context) (string, error) {
	_, body, err := get(ctx, "http://"+f.address+"/api/status")
	if err != nil {
		return "", err
	}
	var status struct{ Pipelines []struct{ State string } }
	if err := json.Unmarshal(body, &status); err != nil || len(status.Pipelines) != 1 {
		return "", fmt.Errorf("the status is %s: %w", body, err)
	}
	return status.Pipelines[0].State, nil
}

// awaitTouches waits until all products that a category change has touched are published.
func (f *fixture) awaitTouches(t *testing.T) {
	t.Helper()
	f.eventually(t, func() string {
		_, body, err := get(t.Context(), "http://"+f.address+"/api/status")
		return problem(err, !bytes.Contains(body, []byte(`"touch"`)), "got the status %s, want no pending touch", body)
	})
}

// exec runs a statement on the primary.
func (f *fixture) exec(t *testing.T, sql string, args ...any) {
	t.Helper()
	if _, err := f.primary.Exec(t.Context(), sql, args...); err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
}

// group returns the consumer group of an example. The fixtures share their Kafka.
func (f *fixture) group(example string) string { return f.topic + "-" + example }

func (f *fixture) position(ctx context.Context) (pos string, err error) {
	err = f.primary.QueryRow(ctx, "SELECT (pg_current_wal_insert_lsn() - 1)::text").Scan(&pos)
	return pos, err
}

// awaitPublished waits until all changes so far are in Kafka.
func (f *fixture) awaitPublished(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()

	pos, err := f.position(ctx)
	if err == nil {
		err = consumer.Publisher{Nodes: []string{f.address}}.Await(ctx, pos)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// awaitConsumed waits until the examples have handled all changes so far.
func (f *fixture) awaitConsumed(t *testing.T, examples ...string) {
	t.Helper()
	f.awaitPublished(t)

	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	for _, name := range examples {
		cfg := consumer.Config{Brokers: []string{f.brokers}, Topics: []string{f.topic}, Name: f.group(name)}
		if err := consumer.Barrier(ctx, cfg); err != nil {
			t.Fatal(err)
		}
	}
}

// backfill publishes the existing rows of products, unless the flags name another table.
func (f *fixture) backfill(t *testing.T, flags ...string) {
	t.Helper()
	args := []string{"backfill", "start", "shop", "-c", f.config, "--table", "public.products", "--watch"}
	cmd := exec.CommandContext(t.Context(), filepath.Join(f.bin, "kafkasync"), append(args, flags...)...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("starting a backfill: %v\n%s", err, out)
	}
}

// awaitLastSweep waits for the second sweep of the last backfill, unless that has taken too long to
// need one.
func (f *fixture) awaitLastSweep(t *testing.T) {
	t.Helper()
	f.eventually(t, func() string {
		var last kafkasync.Message
		topic := tail.Options{Brokers: []string{f.brokers}, Topic: f.topic, FromBeginning: true, ToEnd: true}
		err := tail.Run(t.Context(), topic, func(m kafkasync.Message) error {
			if m.Sweep > last.Sweep {
				last = m
			}
			return nil
		})

		isLast := last.Routine || last.Committed.Sub(time.UnixMicro(last.Sweep)) >= delay
		return problem(err, isLast, "got no second sweep, want one")
	})
}

// awaitSweep returns the message that ended a backfill for one consumer.
func (f *fixture) awaitSweep(t *testing.T, name string) kafkasync.Message {
	t.Helper()
	c, err := consumer.New(consumer.Config{Brokers: []string{f.brokers}, Topics: []string{f.topic}, Name: name})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	last := make(chan kafkasync.Message, 1)
	err = c.Run(ctx, consumer.HandlerFunc(func(_ context.Context, batch []kafkasync.Message) error {
		for _, m := range batch {
			if m.Sweep != 0 && m.For == name {
				last <- m
				cancel()
			}
		}
		return nil
	}))

	select {
	case m := <-last:
		return m
	default:
		t.Fatalf("got no sweep for %s and the error %v, want one", name, err)
		return kafkasync.Message{}
	}
}

// problem builds the result of a function that eventually polls.
func problem(err error, good bool, format string, args ...any) string {
	switch {
	case err != nil:
		return err.Error()
	case good:
		return ""
	}
	return fmt.Sprintf(format, args...)
}

// eventually polls ask until it returns "". It fails the test after waitLimit, or if a program
// exits.
func (f *fixture) eventually(t *testing.T, ask func() (problem string)) {
	t.Helper()
	devtest.Eventually(t, waitLimit, func() string {
		for _, p := range f.programs {
			select {
			case <-p.Ended():
				t.Fatalf("%s has ended by itself", p.Name())
			default:
			}
		}
		return ask()
	})
}

// terminate sends SIGTERM to a program and waits for it to exit.
func (f *fixture) terminate(t *testing.T, p *devstack.Program) {
	t.Helper()
	f.programs = slices.DeleteFunc(f.programs, func(other *devstack.Program) bool { return other == p })
	ended := p.Ended()
	if err := syscall.Kill(p.PID(), syscall.SIGTERM); err != nil {
		t.Fatalf("sending SIGTERM to %s: %v", p.Name(), err)
	}

	select {
	case <-ended:
	case <-time.After(waitLimit):
		t.Fatalf("got %s still running after SIGTERM, want it to exit", p.Name())
	}
}
