package e2e_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

const operatorToken = "token-of-the-operator"

// scenario is a pipeline that a test subjects to an incident. Every row written to its two tables
// is recorded as a mark, which says whether the row must reach Kafka.
type scenario struct {
	t       *testing.T
	server  *devstack.Postgres
	name    string // of the pipeline
	url     string
	topic   string
	sandbox *sandbox
	node    *node
	marks   []mark
	stops   int // number of pipeline stops that the node must have logged
}

// mark is a row with the same ID in both tables. It committed between the LSNs after and by.
type mark struct {
	id    int
	after uint64
	by    uint64
	lost  bool
}

// scenarioTables are the tables that a scenario captures. Both have the column id.
var scenarioTables = []string{"products", "orders"}

const (
	scenarioSchema = "CREATE TABLE products (id int PRIMARY KEY, name text); CREATE TABLE orders (id int PRIMARY KEY)"
	insertMark     = "WITH o AS (INSERT INTO orders VALUES (%d)) INSERT INTO products VALUES (%[1]d)"
)

func newScenario(t *testing.T, server *devstack.Postgres, name string) *scenario {
	t.Helper()
	return newScenarioAt(t, server, name, devtest.DatabaseOnPostgres(t, server))
}

// newScenarioAt is newScenario for an existing database.
func newScenarioAt(t *testing.T, server *devstack.Postgres, name, url string) *scenario {
	t.Helper()
	s := &scenario{t: t, server: server, name: name, url: url, topic: devtest.Topic(t)}
	s.sql(scenarioSchema)
	s.configure(s.url, "- {match: public.*, topic: '"+s.topic+"-{table}'}")
	return s
}

// configure rewrites the config file, and keeps the data directory and HTTP address.
func (s *scenario) configure(url, rules string) {
	s.t.Helper()
	kafka := kafkaSection(devtest.Kafka(s.t).Brokers(), 1)
	if s.sandbox == nil {
		s.sandbox = newSandbox(s.t, raceBuild, kafka, pipelineText(s.name, url, rules))
	}
	s.sandbox.rewrite(s.t, kafka, pipelineText(s.name, url, rules))
}

// database returns the name of the database.
func (s *scenario) database() string { return s.url[strings.LastIndexByte(s.url, '/')+1:] }

func (s *scenario) slot() string { return "kafkasync_" + s.name }

func (s *scenario) sql(statements ...string) {
	s.t.Helper()
	execute(s.t, s.url, statements...)
}

// position evaluates an SQL expression that returns an LSN.
func (s *scenario) position(sql string) uint64 {
	s.t.Helper()
	lsn, err := parseLSN(query[string](s.t, s.url, "SELECT ("+sql+")::text"))
	if err != nil {
		s.t.Fatal(err)
	}
	return lsn
}

// write writes a row to each table, in one transaction.
func (s *scenario) write(lost bool) {
	s.t.Helper()
	m := mark{id: len(s.marks) + 1, after: s.position("pg_current_wal_insert_lsn()"), lost: lost}
	s.sql(fmt.Sprintf(insertMark, m.id))
	m.by = s.position("pg_current_wal_lsn()")
	s.marks = append(s.marks, m)
}

// writeLost writes a row that the pipeline will never see.
func (s *scenario) writeLost() {
	s.t.Helper()
	s.write(true)
}

// writePublished writes a row that must be published, and waits until the checkpoint has passed it.
func (s *scenario) writePublished() {
	s.t.Helper()
	s.write(false)
	by := s.marks[len(s.marks)-1].by
	eventually(s.t, time.Minute, func() string {
		p, err := s.sandbox.pipeline(s.t.Context())
		if err != nil {
			return err.Error()
		}
		if at, err := lsnOf(p.Position); err != nil || at < by {
			return fmt.Sprintf("the pipeline is %s at %s (%v), want beyond %s: %s",
				p.State, p.Position, err, formatLSN(by), p.Error)
		}
		return ""
	})
}

func (s *scenario) start() {
	s.t.Helper()
	s.node = s.sandbox.start(s.t)
	s.stops = 0
}

// begin starts the node and waits until the pipeline streams.
func (s *scenario) begin() {
	s.t.Helper()
	s.start()
	s.node.awaitState(s.t, "streaming")
}

func (s *scenario) end() {
	s.t.Helper()
	if code := s.node.terminate(s.t); code != 0 {
		s.t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// freeze suspends the node, so that it sees the following steps only once all are done.
func (s *scenario) freeze() {
	s.t.Helper()
	s.node.signal(s.t, syscall.SIGSTOP)
}

func (s *scenario) thaw() {
	s.t.Helper()
	s.node.signal(s.t, syscall.SIGCONT)
}

// terminateReader terminates the slot's reader and waits until it has exited.
func (s *scenario) terminateReader() {
	s.t.Helper()
	s.sql("SELECT pg_terminate_backend(active_pid, 10000) FROM pg_replication_slots WHERE active AND slot_name = '" +
		s.slot() + "'")
}

// awaitHalted waits until the pipeline is in the given state with an error that contains parts, and
// returns the error. The API, the status command and the log must agree, and the log must have the
// error once.
func (s *scenario) awaitHalted(state string, parts ...string) (message string) {
	s.t.Helper()
	s.node.awaitState(s.t, state, parts...)
	p, err := s.sandbox.pipeline(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	what, risk, fix := partsOf(p.Error)
	s.t.Logf("the pipeline is %s\n\twhat: %s\n\trisk: %s\n\tfix:  %s", state, what, risk, fix)

	var out string
	// A waiting pipeline is briefly "starting" at each retry.
	eventually(s.t, time.Minute, func() string {
		var code int
		out, _, code = s.sandbox.command(s.t, "status")
		problem := missingText("status", oneLine(out),
			append(strings.Split(oneLine(what), ": "), s.name, state, oneLine(fix))...)
		if problem != "" || code != 0 {
			return fmt.Sprintf("got exit status %d, want 0; %s", code, problem)
		}
		return ""
	})

	if risk != "" {
		if problem := missingText("status", out, "at risk: "+risk); problem != "" {
			s.t.Error(problem)
		}
	}
	s.checkLoggedOnce(state, p.Error)
	return p.Error
}

// checkLoggedOnce checks that the node has logged the message, once for each stop.
func (s *scenario) checkLoggedOnce(state, message string) {
	s.t.Helper()
	level, msg := "level=ERROR", "the pipeline has stopped"
	if state == "waiting" {
		level, msg = "level=WARN", "the pipeline is waiting"
	} else {
		s.stops++
	}

	var output []string
	for _, line := range linesWith(s.node.Log(), msg) {
		_, quoted, _ := strings.Cut(line, " err=")
		text, err := strconv.Unquote(quoted)
		if err != nil || !strings.Contains(line, level) {
			s.t.Errorf("got the line %s (%v), want %s and a quoted error", line, err, level)
		}
		output = append(output, text)
	}

	// the log also names the step that has failed
	if len(output) == 0 || !strings.HasSuffix(output[len(output)-1], message) {
		s.t.Errorf("got %q in the log, want the last to end with what the API says: %q", output, message)
	}
	if state == "stopped" && len(output) != s.stops {
		s.t.Errorf("got %d log lines, want one for each of %d stops:\n%s",
			len(output), s.stops, strings.Join(output, "\n"))
	}
}

// partsOf splits the text of a fault into its fields.
func partsOf(message string) (what, risk, fix string) {
	what, fix, _ = strings.Cut(message, "; to fix: ")
	what, risk, _ = strings.Cut(what, "; at risk: ")
	return what, risk, fix
}

// commandIn extracts the recover command from an error, as a user would copy it.
func (s *scenario) commandIn(message string) []string {
	s.t.Helper()
	_, fix, _ := strings.Cut(message, "; to fix: ")
	_, rest, ok := strings.Cut(fix, "kafkasync recover ")
	if !ok {
		s.t.Fatalf("got the message %q, want a recover command in it", message)
	}

	command, _, _ := strings.Cut(rest, " #") // a shell ignores the comment
	command, _, _ = strings.Cut(command, " (")
	return append([]string{"recover"}, strings.Fields(command)...)
}

// runFix runs a command, after which the pipeline must stream without further action.
func (s *scenario) runFix(args ...string) (out string) {
	s.t.Helper()
	out, stderr, code := s.sandbox.command(s.t, args...)
	s.t.Logf("kafkasync %s\n%s%s", strings.Join(args, " "), out, stderr)
	if code != 0 {
		s.t.Fatalf("kafkasync %s: got exit status %d, want 0: %s", strings.Join(args, " "), code, stderr)
	}
	s.node.awaitState(s.t, "streaming")
	return out
}

func (s *scenario) status() api.Status {
	s.t.Helper()
	status, err := s.sandbox.status(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	return status
}

// gaps waits for want gaps, checks that the status command and the metrics show them, and returns
// them.
func (s *scenario) gaps(want int) []api.Gap {
	s.t.Helper()
	return s.gapsBetween(want, want)
}

func (s *scenario) gapsBetween(minGaps, maxGaps int) []api.Gap {
	s.t.Helper()
	var gaps []api.Gap
	eventually(s.t, time.Minute, func() string { // Capturing a table again takes a moment.
		gaps = s.status().Gaps
		open := slices.ContainsFunc(gaps, func(g api.Gap) bool { return g.To == "" })
		if len(gaps) < minGaps || len(gaps) > maxGaps || open {
			return fmt.Sprintf("got the gaps %+v, want %d to %d with an end", gaps, minGaps, maxGaps)
		}
		return ""
	})

	out, _, _ := s.sandbox.command(s.t, "status")
	for _, g := range gaps {
		if problem := missingText("status", oneLine(out), g.Table, g.From, g.To, g.Cause, g.Fix); problem != "" {
			s.t.Error(problem)
		}
	}

	_, metrics, err := s.sandbox.get(s.t.Context(), "/metrics")
	if err != nil {
		s.t.Fatal(err)
	}
	problem := missingText("/metrics", string(metrics),
		fmt.Sprintf("kafkasync_pipeline_gaps_open{pipeline=%q} %d\n", s.name, len(gaps)))
	if problem != "" {
		s.t.Errorf("got %s in the metrics, want %d",
			strings.Join(linesWith(string(metrics), "gaps_open{"), " "), len(gaps))
	}
	return gaps
}

// oneLine collapses all whitespace to single spaces.
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// published returns how often Kafka has each id of a table.
func (s *scenario) published(table string) map[int]int {
	s.t.Helper()
	brokers := devtest.Kafka(s.t).Brokers()
	found := map[int]int{}
	readTo(s.t, brokers, endOffsets(s.t, brokers, s.topic+"-"+table), func(r *kgo.Record) {
		m := parseRecord(s.t, r)
		id, err := strconv.Atoi(string(m.Key))
		if err != nil || m.Table != "public."+table {
			s.t.Errorf("got a message with the key %s of %s, want an id of %s", m.Key, m.Table, table)
		}
		found[id]++
	})
	return found
}

// checkMarks checks that exactly the marks that were not lost are in Kafka.
func (s *scenario) checkMarks() {
	s.t.Helper()
	for _, table := range scenarioTables {
		found := s.published(table)
		for _, m := range s.marks {
			if (found[m.id] > 0) == m.lost {
				s.t.Errorf("%s %d: got it %d times in Kafka, want it there: %v", table, m.id, found[m.id], !m.lost)
			}
		}
	}
}

// checkGaps calls checkMarks, and checks that every lost mark is in a gap. Unless wide is set, no
// other mark may be in one.
func (s *scenario) checkGaps(gaps []api.Gap, wide bool) {
	s.t.Helper()
	s.checkMarks()
	for _, table := range scenarioTables {
		for _, m := range s.marks {
			in, partly := s.within(gaps, "public."+table, m)
			if m.lost && !in || !m.lost && partly && !wide {
				s.t.Errorf("%s %d (lost: %v), committed between %s and %s: got the gaps %+v, "+
					"want it in one only if lost",
					table, m.id, m.lost, formatLSN(m.after), formatLSN(m.by), gaps)
			}
		}
	}
}

// within reports whether a mark certainly (in) or possibly (partly) lies in a gap of the table.
func (s *scenario) within(gaps []api.Gap, table string, m mark) (in, partly bool) {
	s.t.Helper()
	for _, g := range gaps {
		if g.Table != table {
			continue
		}
		to, err := lsnOf(g.To)
		from := uint64(0) // the table's beginning
		if err == nil && g.From != "" {
			from, err = lsnOf(g.From)
		}
		if err != nil {
			s.t.Fatal(err)
		}

		// A gap may begin after m.after: if other sessions write WAL too, the pipeline advances
		// until the row is written.
		in = in || from < m.by && m.by <= to
		partly = partly || from < m.by && m.after < to
	}
	return in, partly
}
