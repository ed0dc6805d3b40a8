package e2e_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/source"
)

// sandbox is the environment of a test's node: its binary, config file, directory and HTTP address.
type sandbox struct {
	binary string
	name   string
	dir    string
	file   string
	http   string
	env    []string
	pid    atomic.Int64 // of the node that was started last
}

// newSandbox writes the config file of a single node. kafka and pipelines are the unindented
// contents of those sections.
func newSandbox(t testing.TB, f buildVariant, kafka, pipelines string) *sandbox {
	t.Helper()
	s := &sandbox{binary: binary(t, f), dir: t.TempDir(), http: devtest.FreeAddress(t)}
	s.file = filepath.Join(s.dir, "kafkasync.yaml")
	s.name = uniqueName()

	s.rewrite(t, kafka, pipelines)
	return s
}

var lastID atomic.Int64

// rewrite replaces the node's config file.
func (s *sandbox) rewrite(t testing.TB, kafka, pipelines string) {
	t.Helper()
	s.write(t, fmt.Sprintf("name: %s\ndata_dir: %s\nhttp: {listen: %q, token: %s}\nkafka:\n%s\npipelines:\n%s\n",
		s.name, filepath.Join(s.dir, "data"), s.http, operatorToken, indent(kafka), indent(pipelines)))
}

func (s *sandbox) write(t testing.TB, text string) {
	t.Helper()
	if err := os.WriteFile(s.file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

// useOwnName gives a file of init a name that no other test has on the shared Kafka.
func (s *sandbox) useOwnName(t testing.TB) {
	t.Helper()
	s.name = uniqueName()
	s.write(t, s.text(t)+"name: "+s.name+"\n")
}

// uniqueName returns a name for an installation. The tests share a Kafka, where a name has one owner.
func uniqueName() string { return fmt.Sprintf("e2e-%d-%d", os.Getpid(), lastID.Add(1)) }

// kafkaSection returns the contents of the config section "kafka".
func kafkaSection(brokers string, partitions int) string {
	return fmt.Sprintf("brokers: [%s]\ntopics: {partitions: %d}", brokers, partitions)
}

// withBackfill makes a pipeline publish the existing rows of its tables.
func withBackfill(pipeline string) string {
	return strings.Replace(pipeline, "backfill: off", "backfill: all", 1)
}

func indent(text string) string {
	return "  " + strings.ReplaceAll(strings.Trim(text, "\n"), "\n", "\n  ")
}

// command runs kafkasync to its end and returns what it printed and its exit status.
func (s *sandbox) command(t testing.TB, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	var out, errs bytes.Buffer
	cmd := inOwnSession(s.newCmd(ctx, args...))
	cmd.Stdout, cmd.Stderr = &out, &errs

	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("kafkasync %s: %v", strings.Join(args, " "), err)
	}

	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// mustRun runs a command that must succeed, and returns what it prints.
func (s *sandbox) mustRun(t testing.TB, args ...string) string {
	t.Helper()
	out, errs, code := s.command(t, args...)
	if code != 0 {
		t.Fatalf("kafkasync %s: got exit status %d, want 0:\n%s%s", strings.Join(args, " "), code, out, errs)
	}
	return out
}

func (s *sandbox) newCmd(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.binary, append(args, "-c", s.file)...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), s.env...)
	return cmd
}

// node is a running `kafkasync run`.
type node struct {
	process

	sandbox *sandbox
}

// start runs a node, which ends with the test.
func (s *sandbox) start(t testing.TB) *node {
	t.Helper()
	n := &node{launch(t, "kafkasync", s.newCmd(context.WithoutCancel(t.Context()), "run")), s}
	s.pid.Store(int64(n.PID()))
	return n
}

// terminate sends SIGTERM to the node and returns its exit status.
func (n *node) terminate(t testing.TB) int {
	t.Helper()
	// Until it logs its first line, the node has no signal handler, and SIGTERM would kill it.
	eventually(t, time.Minute, func() string {
		if n.alive() && n.Log() == "" {
			return "kafkasync has not logged anything yet"
		}
		return ""
	})

	n.signal(t, syscall.SIGTERM)
	return n.exit(t)
}

// get sends a GET request to the node.
func (s *sandbox) get(ctx context.Context, path string) (code int, body []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.http+path, nil)
	if err != nil {
		return 0, nil, err
	}
	req.Header.Set("Authorization", "Bearer "+operatorToken)
	req.Close = true // an idle connection would outlive the process that is killed

	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()

	body, err = io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

// status returns the node's status, without the gaps in which no change is missing: those for rows
// that existed before the first start, and those for a table rewrite by ALTER TABLE.
func (s *sandbox) status(ctx context.Context) (api.Status, error) {
	status, err := s.fullStatus(ctx)
	status.Gaps = slices.DeleteFunc(status.Gaps, func(g api.Gap) bool {
		return g.Kind == source.GapInitial ||
			strings.HasPrefix(g.Cause, "ALTER TABLE rewrote the table's rows")
	})
	return status, err
}

// fullStatus returns the node's status with all gaps.
func (s *sandbox) fullStatus(ctx context.Context) (api.Status, error) {
	code, body, err := s.get(ctx, "/api/status")
	if err != nil {
		return api.Status{}, err
	}

	var status api.Status
	if err := json.Unmarshal(body, &status); err != nil {
		return api.Status{}, fmt.Errorf("status %d: %w: %s", code, err, body)
	}
	if len(status.Pipelines) != 1 {
		return api.Status{}, fmt.Errorf("got %d pipelines, want 1: %s", len(status.Pipelines), body)
	}

	return status, nil
}

// pipeline returns the state of the node's only pipeline.
func (s *sandbox) pipeline(ctx context.Context) (api.Pipeline, error) {
	status, err := s.status(ctx)
	if err != nil {
		return api.Pipeline{}, err
	}
	return status.Pipelines[0], nil
}

// gaps returns the gaps that status reports.
func (s *sandbox) gaps(t testing.TB) []api.Gap {
	t.Helper()
	status, err := s.status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return status.Gaps
}

// awaitState waits until the pipeline is in the given state and its error contains all parts.
func (n *node) awaitState(t testing.TB, state string, parts ...string) {
	t.Helper()
	eventually(t, time.Minute, func() string {
		if !n.alive() {
			t.Fatalf("waiting for the state %s: kafkasync has ended", state)
		}

		p, err := n.sandbox.pipeline(t.Context())
		switch {
		case err != nil:
			return err.Error()
		case p.State != state:
			return fmt.Sprintf("the pipeline is %s (%s), want %s", p.State, p.Error, state)
		}

		return missingText("the pipeline's error", p.Error, parts...)
	})
}
