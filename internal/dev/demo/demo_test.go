package demo_test

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/demo"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

const rows = 20_000

// demoProcess is a running demo with its own temporary directory, so that a test sees what it
// leaves behind.
type demoProcess struct {
	cmd     *exec.Cmd
	tmp     string
	printed *bufio.Reader
	stderr  *bytes.Buffer
}

// build builds the program and returns its path.
func build(t *testing.T) string {
	t.Helper()
	tier.Claim(t, "binary kafkasync")

	program := filepath.Join(t.TempDir(), "kafkasync")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-o", program, "../../../cmd/kafkasync")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building the program: %v\n%s", err, out)
	}
	return program
}

// startDemo starts the demo as a user does.
func startDemo(t *testing.T, program string, args ...string) *demoProcess {
	t.Helper()
	// Not t.TempDir: the user postgres cannot enter its parent directory.
	tmp, err := os.MkdirTemp("/tmp", "demo-test-") //nolint:usetesting // see above
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(tmp, 0o755); err != nil {
		t.Fatal(err)
	}

	s := &demoProcess{tmp: tmp, stderr: &bytes.Buffer{}}
	s.cmd = exec.CommandContext(t.Context(), program, append([]string{"demo"}, args...)...)
	s.cmd.Env = append(os.Environ(), "TMPDIR="+tmp)
	s.cmd.Stderr = s.stderr
	out, err := s.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	s.printed = bufio.NewReader(out)
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		if s.cmd.ProcessState == nil { // the test has failed before end
			_ = s.cmd.Process.Kill()
			_ = s.cmd.Wait()
		}
		if err := os.RemoveAll(tmp); err != nil {
			t.Error(err)
		}
	})
	return s
}

// readUntil returns the output up to the first line that contains text.
func (p *demoProcess) readUntil(t *testing.T, text string) string {
	t.Helper()
	var all strings.Builder
	for {
		line, err := p.printed.ReadString('\n')
		all.WriteString(line)
		switch {
		case strings.Contains(line, text):
			return all.String()
		case err != nil:
			_ = p.cmd.Process.Kill()
			_ = p.cmd.Wait() // stderr is written to until Wait returns
			t.Fatalf("got %q, %v and on stderr %q, want a line with %q", all.String(), err, p.stderr.String(), text)
		}
	}
}

// end sends a signal and returns the exit status and the rest of the output.
func (p *demoProcess) end(t *testing.T, signal os.Signal) (int, string) {
	t.Helper()
	if err := p.cmd.Process.Signal(signal); err != nil {
		t.Fatal(err)
	}
	rest, err := io.ReadAll(p.printed)
	if err != nil {
		t.Fatal(err)
	}

	var exit *exec.ExitError
	if err := p.cmd.Wait(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return p.cmd.ProcessState.ExitCode(), string(rest)
}

// leftovers lists the demo's remaining files, and the command lines of its processes that still
// run.
func (p *demoProcess) leftovers(t *testing.T) []string {
	t.Helper()
	var found []string
	entries, err := os.ReadDir(p.tmp)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		found = append(found, e.Name())
	}

	lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range lines {
		line, err := os.ReadFile(path)
		// an error means that the process has exited
		if err == nil && bytes.Contains(line, []byte(p.tmp)) {
			found = append(found, strings.ReplaceAll(string(line), "\x00", " "))
		}
	}
	return found
}

// figure returns a number of the summary.
func figure(t *testing.T, printed, name string) int {
	t.Helper()
	found := regexp.MustCompile(`(?m)^  ` + name + ` +([0-9,]+)   `).FindStringSubmatch(printed)
	if found == nil {
		t.Fatalf("got %s, want a summary with a line %q", printed, name)
	}

	n, err := strconv.Atoi(strings.ReplaceAll(found[1], ",", ""))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// run runs the printed command that contains text, with more appended.
func run(t *testing.T, commands, text, more string) string {
	t.Helper()
	for line := range strings.Lines(commands) {
		if !strings.Contains(line, text) {
			continue
		}
		out, err := exec.CommandContext(t.Context(), "/bin/sh", "-c", strings.TrimSpace(line)+" "+more).CombinedOutput()
		if err != nil {
			t.Fatalf("running %q: %v\n%s", line, err, out)
		}
		return string(out)
	}
	t.Fatalf("got %s, want a command with %q", commands, text)
	return ""
}

func TestDemo_RunsAndCleansUp(t *testing.T) {
	tier.Set(t, tier.Delivery)
	program := build(t)

	for _, c := range []struct{ source, store, client string }{
		{"postgres", "opensearch", "psql|-Atc"},
		{"mysql", "redis", "/mysql |-N -e"},
		{"mariadb", "redis", "/mariadb |-N -e"},
	} {
		t.Run("counts every row of "+c.source+" and stays until Ctrl-C", func(t *testing.T) {
			checkFullRun(t, program, c.source, c.store, c.client)
		})
	}
	t.Run("interrupted, says so and leaves nothing", func(t *testing.T) { checkInterrupt(t, program) })
	t.Run("killed, leaves nothing", func(t *testing.T) { checkKill(t, program) })
}

func checkFullRun(t *testing.T, program, source, store, client string) {
	s := startDemo(t, program, "--source", source, "--store", store, "--keep", "--rows", strconv.Itoa(rows))
	printed := s.readUntil(t, "Status page of node c:")

	if strings.Contains(printed, "\x1b") {
		t.Errorf("got %q, want no colours outside a terminal", printed)
	}
	// The inserted row, the small bulk update, the large one (which includes the inserted row), and
	// the row after the kill.
	changed := 1 + rows/200 + (rows + 1) + 1
	if !regexp.MustCompile(`other load +\d+%`).MatchString(printed) {
		t.Errorf("got %s, want the load of other programs in the summary", printed)
	}
	if got := figure(t, printed, "rows changed"); got != changed {
		t.Errorf("rows changed: got %d, want %d", got, changed)
	}
	if got := figure(t, printed, "lost"); got != 0 {
		t.Errorf("lost: got %d, want 0", got)
	}
	if instant, repeated := figure(t, printed, "instant"), figure(t, printed, "repeated"); instant != changed+repeated {
		t.Errorf("got %d messages, %d of them repeated, want every row once besides", instant, repeated)
	}
	if got := figure(t, printed, "store"); got != rows+2 {
		t.Errorf("store: got %d documents as in the tables, want all %d", got, rows+2)
	}
	for _, want := range []string{
		"started empty, and now has all 20,000 documents",
		`"category":"category 1"`,
		`"category":"teapots"`,
		"matches the join of products, categories and variants",
	} {
		if !strings.Contains(printed, want) {
			t.Errorf("got %s, want %q", printed, want)
		}
	}
	expectFailover(t, printed)

	_, commands, _ := strings.Cut(printed, "In other terminals:")
	checkPrintedCommands(t, s, commands, client)

	exit, goodbye := s.end(t, syscall.SIGINT)
	if exit != 0 || !strings.Contains(goodbye, "stopping the servers and nodes") {
		t.Errorf("Ctrl-C: got exit %d, %q and on stderr %q, want 0 and a goodbye", exit, goodbye, s.stderr)
	}
	if left := s.leftovers(t); len(left) != 0 {
		t.Errorf("got %q after the end, want nothing", left)
	}
}

// expectFailover checks that a node was killed, that another one took over, and that the first one
// came back.
func expectFailover(t *testing.T, printed string) {
	t.Helper()
	story := regexp.MustCompile(`(?s)kill -9 ([0-9]+)   node ([abc]), the leader.*` +
		` node ([abc]) has taken over automatically.*` +
		`while node ([abc]) was down\n.*KAFKASYNC_NODE=([abc]) kafkasync run   process ([0-9]+): up after .*, ` +
		`(?:as a follower of node [abc]|and is the leader again)\n.*\n  failover time `).
		FindStringSubmatch(printed)
	if story == nil {
		t.Fatalf("got %s, want the kill of the leader, a takeover, and the return of the killed node", printed)
	}

	killed, pid := story[2], story[1]
	if story[3] == killed || story[4] != killed || story[5] != killed || story[6] == pid {
		t.Errorf("got %q, want a takeover from %s, and its return as another process than %s", story[1:], killed, pid)
	}
}

// checkPrintedCommands runs the commands that the demo prints.
func checkPrintedCommands(t *testing.T, s *demoProcess, commands, client string) {
	t.Helper()
	client, option, _ := strings.Cut(client, "|")
	if got := run(t, commands, "consume products", "--from-beginning --limit 1"); !strings.Contains(got, `{"id":`) {
		t.Errorf("the printed consume: got %q, want a message", got)
	}
	got := run(t, commands, client, option+" 'SELECT count(*) FROM products'")
	if want := strconv.Itoa(rows + 2); strings.TrimSpace(got) != want {
		t.Errorf("the printed client of the database: got %q, want %s rows", got, want)
	}
	got = run(t, commands, regexp.MustCompile(`(redis-cli|curl) `).FindString(commands), "")
	if !strings.Contains(got, "200-blue") {
		t.Errorf("the printed client of the store: got %q, want a document with its new variant", got)
	}

	run(t, commands, "store verify", "")
	// Try again for a while, because on a very busy machine the leader may just be changing.
	for deadline := time.Now().Add(time.Minute); ; {
		got := run(t, commands, "status -c", "")
		if strings.Contains(got, "streaming") {
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("the printed status: got %q for a minute, want a pipeline that streams", got)
		}
	}

	run(t, commands, "kill -9", "")
	s.readUntil(t, " is back after ")
}

func checkInterrupt(t *testing.T, program string) {
	s := startDemo(t, program, "--store", "redis", "--rows", strconv.Itoa(rows))
	s.readUntil(t, "streams changes from Postgres")

	exit, _ := s.end(t, syscall.SIGTERM)
	if exit != 1 ||
		!strings.Contains(s.stderr.String(), "the demo was interrupted, and has stopped its servers and nodes") {
		t.Errorf("got exit %d and %q, want 1 and a message about the interruption", exit, s.stderr)
	}
	if left := s.leftovers(t); len(left) != 0 {
		t.Errorf("got %q after the end, want nothing", left)
	}
}

func checkKill(t *testing.T, program string) {
	s := startDemo(t, program, "--store", "redis", "--rows", strconv.Itoa(rows))
	s.readUntil(t, "streams changes from Postgres")
	// at least two directories and their processes; fewer means that leftovers misses some
	if left := s.leftovers(t); len(left) < 4 {
		t.Fatalf("got %q while it runs, want its folders and processes", left)
	}

	s.end(t, syscall.SIGKILL)
	// The guards clean up only after the demo's process has ended.
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(time.Minute); len(s.leftovers(t)) != 0; {
		if now := <-tick.C; now.After(deadline) {
			t.Fatalf("got %q a minute after the kill, want nothing", s.leftovers(t))
		}
	}
}

func TestRun_RejectsUnknownSource(t *testing.T) {
	var out bytes.Buffer
	err := demo.Run(t.Context(), demo.Config{Rows: demo.MinRows, Source: "oracle", Out: &out})
	if err == nil || !strings.Contains(err.Error(), "expected postgres, mysql or mariadb") || out.Len() != 0 {
		t.Errorf("got %v and %q, want a refusal before anything is started", err, out.String())
	}
}

func TestRun_RejectsUnknownStore(t *testing.T) {
	var out bytes.Buffer
	err := demo.Run(t.Context(), demo.Config{Rows: demo.MinRows, Store: "solr", Out: &out})
	if err == nil || !strings.Contains(err.Error(), "expected redis or opensearch") || out.Len() != 0 {
		t.Errorf("got %v and %q, want a refusal before anything is started", err, out.String())
	}
}

func TestDemo_RejectsTableSizeBelow1000Rows(t *testing.T) {
	var out bytes.Buffer
	err := demo.Run(t.Context(), demo.Config{Rows: 999, Out: &out})
	if err == nil || !strings.Contains(err.Error(), "the row count 999 is too low: the minimum is 1000") ||
		out.Len() != 0 {
		t.Errorf("got %v and %q, want a refusal before anything is started", err, out.String())
	}
}
