package e2e_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// misconfiguration is an operator's mistake, with the expected diagnosis and its fix.
type misconfiguration struct {
	name  string
	apply func(m *misconfigFixture) // makes the mistake
	// table rules with a {topic} placeholder; "" for all tables of public
	tables    string
	kafka     string                    // further keys under kafka:
	id        string                    // the ID of check's findings
	checked   []string                  // expected in the output of check
	nodeError []string                  // expected in the node's error
	repair    func(m *misconfigFixture) // applies the fix that check prints
}

// misconfigFixture is the database in which one misconfiguration is made and fixed.
type misconfigFixture struct {
	t      *testing.T
	server *devstack.Postgres
	name   string // of the database and the pipeline
	url    string // with superuser credentials
	topic  string
	file   string // the source's config text
	fix    string // the first fix that check printed
}

func (m *misconfigFixture) sql(statements ...string) {
	m.t.Helper()
	execute(m.t, m.url, statements...)
}

func (m *misconfigFixture) restart() {
	m.t.Helper()
	if err := m.server.Restart(m.t.Context(), devstack.Fast); err != nil {
		m.t.Fatal(err)
	}
}

// runPrintedFix runs the statement that check printed.
func runPrintedFix(m *misconfigFixture) {
	m.t.Helper()
	m.sql(m.fix)
}

func misconfigurations() []misconfiguration {
	return []misconfiguration{
		{
			name: "wal_level is not logical", id: "P02",
			apply: func(m *misconfigFixture) {
				m.sql("ALTER SYSTEM SET wal_level = 'replica'")
				m.restart()
			},
			checked:   []string{"wal_level is replica", "ALTER SYSTEM SET wal_level = 'logical'", "restart Postgres"},
			nodeError: []string{"wal_level is replica", "ALTER SYSTEM SET wal_level = 'logical'"},
			repair: func(m *misconfigFixture) {
				runPrintedFix(m)
				m.restart()
			},
		},
		{
			name: "wrong password", id: "P04",
			apply:     func(m *misconfigFixture) { m.sql("ALTER ROLE cdc PASSWORD 'another'") },
			checked:   []string{"the server rejects the password of role cdc", `ALTER ROLE "cdc" PASSWORD`},
			nodeError: []string{"the server rejects the password of role cdc", "source.postgres.password"},
			repair:    func(m *misconfigFixture) { m.sql("ALTER ROLE cdc PASSWORD '" + rolePassword + "'") },
		},
		{
			name: "no slot left", id: "P03",
			apply: func(m *misconfigFixture) {
				m.sql("SELECT pg_create_physical_replication_slot('taken_' || i) " +
					"FROM generate_series(1, current_setting('max_replication_slots')::int) i")
			},
			checked: []string{
				"all 3 replication slots are in use", "max_replication_slots = 13", "drop an unused slot",
			},
			nodeError: []string{"all 3 replication slots are in use", "drop an unused slot"},
			repair: func(m *misconfigFixture) {
				m.sql("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
			},
		},
		{
			name: "the role may not replicate", id: "P04",
			apply:     func(m *misconfigFixture) { m.sql("ALTER ROLE cdc NOREPLICATION") },
			checked:   []string{"role cdc lacks the replication privilege", `ALTER ROLE "cdc" REPLICATION`},
			nodeError: []string{"role cdc lacks the replication privilege", `ALTER ROLE "cdc" REPLICATION`},
			repair:    runPrintedFix,
		},
		{
			name: "the table belongs to somebody else", id: "P07",
			apply: func(m *misconfigFixture) { m.sql("ALTER TABLE products OWNER TO postgres") },
			checked: []string{
				"role cdc is not allowed to create it: the role does not own public.products",
				"CREATE PUBLICATION", "as a superuser",
			},
			nodeError: []string{
				"role cdc is not allowed to create it: the role does not own public.products",
				"CREATE PUBLICATION", "as a superuser",
			},
			repair: runPrintedFix,
		},
		{
			name: "unknown table", id: "T01", tables: "- {match: public.product, topic: '{topic}'}",
			apply:   func(*misconfigFixture) {},
			checked: []string{"there is no table public.product", "set match: public.products in the table rule"},
			nodeError: []string{
				"there is no table public.product in database",
				"set match: public.products in the table rule",
			},
			repair: func(m *misconfigFixture) {
				m.sql("CREATE TABLE product (id int PRIMARY KEY)", "ALTER TABLE product OWNER TO cdc")
			},
		},
		{
			name: "the topic is missing and may not be created", id: "K02", kafka: "topics: {create: false}",
			apply: func(*misconfigFixture) {},
			checked: []string{
				"does not exist, and kafka.topics.create is false", "kafka-topics.sh", "--create --topic",
			},
			nodeError: []string{
				"does not exist, and kafka.topics.create is false", "kafka-topics.sh", "--create --topic",
			},
			repair: func(m *misconfigFixture) { createTopic(m.t, devtest.Kafka(m.t).Brokers(), m.topic) },
		},
	}
}

const rolePassword = "kept in a safe"

// Each misconfiguration produces one message that names the problem and its fix. Once the fix is
// applied, the waiting node continues by itself.
func TestMisconfiguration_IsReportedAndNodeResumesAfterFix(t *testing.T) {
	tier.Set(t, tier.Control)
	t.Parallel()

	kafka := devtest.Kafka(t)
	devtest.InstallComponents(t, devstack.ComponentPostgres)
	server, err := devstack.StartPostgres(t.Context(), devstack.PostgresConfig{
		Password: "superuser", Settings: map[string]string{"max_replication_slots": "3", "fsync": "off"},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})

	execute(t, server.URL("postgres"), "CREATE ROLE cdc LOGIN")
	for i, wrong := range misconfigurations() {
		t.Run(wrong.name, func(t *testing.T) {
			m := &misconfigFixture{t: t, server: server, name: fmt.Sprintf("mistake%d", i), topic: devtest.Topic(t)}
			m.prepare()
			wrong.apply(m)

			tables := wrong.tables
			if tables == "" {
				tables = "- {match: public.*, topic: '{topic}'}"
			}
			pipeline := fmt.Sprintf("- name: %s\n  source: {postgres: %s}\n  backfill: off\n  tables:\n%s",
				m.name, m.file, indent(strings.ReplaceAll(tables, "{topic}", m.topic)))
			s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]\n%s", kafka.Brokers(), wrong.kafka), pipeline)

			wrong.run(m, s)
		})
	}
}

// prepare creates a correctly configured database.
func (m *misconfigFixture) prepare() {
	m.t.Helper()
	if err := m.server.CreateDatabase(m.t.Context(), m.name); err != nil {
		m.t.Fatal(err)
	}

	m.url = m.server.URL(m.name)
	m.sql("ALTER ROLE cdc REPLICATION PASSWORD '"+rolePassword+"'",
		"GRANT CREATE ON DATABASE "+m.name+" TO cdc",
		"CREATE TABLE products (id int PRIMARY KEY)", "ALTER TABLE products OWNER TO cdc")

	u, err := url.Parse(m.url)
	if err != nil {
		m.t.Fatal(err)
	}
	u.User = url.User("cdc")
	m.file = fmt.Sprintf("{url: %q, password: %q}", u, rolePassword)
}

func (mis *misconfiguration) run(m *misconfigFixture, s *sandbox) {
	t := m.t
	out, _, code := s.command(t, "check", "--json")
	m.fix = mis.findings(t, out, code)

	text, _, code := s.command(t, "check")
	if code != 1 {
		t.Errorf("check: got exit status %d, want 1", code)
	}
	checkContains(t, "check", text, append(mis.checked, "to fix: ")...)

	n := s.start(t)
	table := "products"
	if strings.Contains(mis.tables, "public.product,") {
		table = "product"
	}

	n.awaitState(t, "waiting", mis.nodeError...)
	eventually(t, time.Minute, func() string { return s.restartsProblem(t, 3) })
	isOfOwnerTopic := func(line string) bool { return strings.Contains(line, ".store.owner") } // which can be missing too
	lines := slices.DeleteFunc(linesWith(n.Log(), mis.nodeError[0]), isOfOwnerTopic)
	if len(lines) != 1 || missingText("the log line", lines[0], "level=WARN") != "" {
		t.Errorf("after three runs that failed alike: got %d log lines with the error, want one warning:\n%s",
			len(lines), strings.Join(lines, "\n"))
	}

	mis.repair(m)
	n.awaitState(t, "streaming")
	m.sql("INSERT INTO " + table + " VALUES (1)")
	awaitDrained(t, m.url, "kafkasync_"+m.name)
	if got := endOffsets(t, devtest.Kafka(t).Brokers(), m.topic).total(); got != 1 {
		t.Errorf("got %d messages for the first change after the fix, want 1", got)
	}

	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}

	for _, all := range []string{out, text, n.Log()} {
		if strings.Contains(all, rolePassword) {
			t.Errorf("got the password in the output, want it hidden:\n%s", all)
		}
	}

	if err := m.server.DropDatabase(t.Context(), m.name); err != nil {
		t.Error(err)
	}
}

// findings parses the output of check --json and returns the first fix. Every error must stem from
// this misconfiguration.
func (mis *misconfiguration) findings(t *testing.T, out string, code int) (fix string) {
	t.Helper()
	var all []kafkasync.Finding
	if err := json.Unmarshal([]byte(out), &all); err != nil {
		t.Fatalf("check --json: %v: %s", err, out)
	}

	bad := slices.DeleteFunc(all, func(f kafkasync.Finding) bool { return f.Severity != kafkasync.SeverityError })
	for _, f := range bad {
		if f.ID != mis.id || f.Fix == "" {
			t.Errorf("check: got the error %+v, want only errors %s, each with what fixes it", f, mis.id)
		}
	}
	if len(bad) == 0 || code != 1 {
		t.Fatalf("check --json: got %d errors and exit status %d, want an error and 1", len(bad), code)
	}

	checkContains(t, "check's first error", bad[0].What+"\n"+bad[0].Why+"\n"+bad[0].Fix, mis.checked...)
	return bad[0].Fix
}

// restartsProblem returns a problem unless the pipeline has restarted at least want times.
func (s *sandbox) restartsProblem(t testing.TB, want int) (problem string) {
	t.Helper()
	if got := s.restarts(t); got < want {
		return fmt.Sprintf("got %d restarts, want %d", got, want)
	}
	return ""
}

func (s *sandbox) restarts(t testing.TB) int {
	t.Helper()
	_, body, err := s.get(t.Context(), "/metrics")
	if err != nil {
		t.Fatal(err)
	}

	counter := regexp.MustCompile(`(?m)^kafkasync_pipeline_restarts_total\{.*\} (\d+)$`)
	total := 0
	for _, match := range counter.FindAllSubmatch(body, -1) {
		n, err := strconv.Atoi(string(match[1]))
		if err != nil {
			t.Fatal(err)
		}
		total += n
	}
	return total
}

func linesWith(text, part string) []string {
	return slices.DeleteFunc(strings.Split(text, "\n"), func(line string) bool { return !strings.Contains(line, part) })
}

func TestInvalidConfig_IsRejectedWithAllErrors(t *testing.T) {
	tier.Set(t, tier.Control)
	pipeline := pipelineText("shop", "postgres://cdc@127.0.0.1/shop", "- match: public.*")
	s := newSandbox(t, plainBuild, "brokers: [127.0.0.1:9092]", pipeline)

	s.write(t, `kafka:
  broker: [127.0.0.1:9092]
  topics: {partitions: many}
pipelines:
  - name: shop
    source: {postgres: {url: "postgres://cdc:very-secret@127.0.0.1/shop"}}
    tables: []
`)

	for _, command := range []string{"check", "run"} {
		_, stderr, code := s.command(t, command)
		if code != 1 {
			t.Errorf("%s: got exit status %d, want 1", command, code)
		}
		checkContains(t, command, stderr, "kafkasync.yaml:2:3: ", `did you mean "brokers"?`,
			"kafkasync.yaml:3:24: ", "kafkasync.yaml:7:", "to fix: ")
		if strings.Contains(stderr, "very-secret") {
			t.Errorf("%s: got the password in the output, want it hidden:\n%s", command, stderr)
		}
	}

	s.write(t, "kafka: [\n")
	_, stderr, code := s.command(t, "run")
	if code != 1 || missingText("", stderr, "kafkasync.yaml:", "invalid YAML", "to fix: ") != "" {
		t.Errorf("got exit status %d and %q, want 1 and the position of the invalid YAML", code, stderr)
	}
}
