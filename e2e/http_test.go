package e2e_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestNode_ServesStatusMetricsAndCommands(t *testing.T) {
	tier.Set(t, tier.Control)

	url := devtest.Database(t)
	topic := devtest.Topic(t)
	execute(t, url, "CREATE TABLE products (id int PRIMARY KEY)")
	s := newSandbox(t, plainBuild, fmt.Sprintf("brokers: [%s]", devtest.Kafka(t).Brokers()),
		pipelineText("told", url, fmt.Sprintf("- {match: public.products, topic: %s}", topic)))

	_, stderr, code := s.command(t, "status")
	if code != 1 || missingText("", stderr, "no node responds at "+s.http, "kafkasync run") != "" {
		t.Errorf("status without a node: got exit status %d and %q, want 1 and a hint to start one", code, stderr)
	}

	n := s.start(t)
	n.awaitState(t, "streaming")
	execute(t, url, "INSERT INTO products VALUES (1), (2)")
	awaitDrained(t, url, "kafkasync_told")

	for path, want := range map[string][]string{
		"/healthz":    {"ok"},
		"/readyz":     {"ready"},
		"/":           {"<html", "told", "public.products"},
		"/api/status": {`"state": "streaming"`},
		"/metrics": {
			"kafkasync_leader 1", `kafkasync_pipeline_streaming{pipeline="told"} 1`,
			"kafkasync_raft_commit_seconds_count",
			`kafkasync_pipeline_changes_total{op="c",pipeline="told",table="public.products"} 2`,
			fmt.Sprintf(`kafkasync_pipeline_published_total{pipeline="told",topic="%s"} 2`, topic),
		},
	} {
		code, body, err := s.get(t.Context(), path)
		if err != nil || code != http.StatusOK {
			t.Errorf("GET %s: got %d, %v, want 200", path, code, err)
		}
		checkContains(t, path, string(body), want...)
	}

	s.checkStatusMatchesAPI(t)

	out, _, code := s.command(t, "check")
	if code != 0 {
		t.Errorf("check: got exit status %d, want 0", code)
	}
	checkContains(t, "check", out,
		"has not advanced past the pipeline's checkpoint",
		"the pipeline can resume on this server",
		"the running node confirmed a heartbeat",
		"kafkasync backfill start told --table public.products")

	s.checkBackfillCommands(t, topic)
	s.checkSecondProcessFails(t)
	if code := n.terminate(t); code != 0 {
		t.Errorf("got exit status %d after SIGTERM, want 0", code)
	}
}

// checkStatusMatchesAPI compares the output of the status command with the API.
func (s *sandbox) checkStatusMatchesAPI(t *testing.T) {
	t.Helper()
	out, _, code := s.command(t, "status", "--json")
	var status api.Status
	if err := json.Unmarshal([]byte(out), &status); err != nil || code != 0 || len(status.Pipelines) != 1 {
		t.Fatalf("status --json: got exit status %d, %v and %s, want 0 and one pipeline", code, err, out)
	}

	got := status.Pipelines[0]
	want, err := s.pipeline(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if got.Name != "told" || got.State != want.State || got.Epoch != want.Epoch || got.Error != "" ||
		got.Holder != "a" || status.Cluster.Leader != "a" || !slices.Equal(got.Tables, []string{"public.products"}) {
		t.Errorf("status --json: got %s, want what /api/status says: %+v", out, want)
	}

	text, _, code := s.command(t, "status")
	if problem := missingText("status", text, "told", "streaming"); problem != "" || code != 0 {
		t.Errorf("status: got exit status %d, want 0; %s", code, problem)
	}
}

// checkBackfillCommands runs the backfill and gap commands. The pipeline is paused, so that no
// backfill finishes between two of them.
func (s *sandbox) checkBackfillCommands(t *testing.T, topic string) {
	t.Helper()
	s.mustRun(t, "pipeline", "pause", "told")
	s.mustRun(t, "backfill", "start", "told", "--table", "public.products")

	backfillProblem := func(gaps int, states ...string) string {
		status, err := s.fullStatus(t.Context())
		if err != nil {
			return err.Error()
		}
		var got []string
		for _, b := range status.Backfills {
			got = append(got, b.State)
		}
		if len(status.Gaps) != gaps || !slices.Equal(got, states) {
			return fmt.Sprintf("got the gaps %+v and backfills that are %q, want %d and %q",
				status.Gaps, got, gaps, states)
		}
		return ""
	}

	for _, step := range []struct{ command, state string }{
		{"pause", "paused"},
		{"resume", "running"},
		{"cancel", "canceled"},
	} {
		s.mustRun(t, "backfill", step.command, "1")
		if problem := backfillProblem(1, step.state); problem != "" {
			t.Errorf("backfill %s: %s", step.command, problem)
		}
	}

	s.mustRun(t, "consumer", "rebuild", "indexer", "--new", "--topic", topic)
	s.mustRun(t, "pipeline", "resume", "told")
	eventually(t, time.Minute, func() string { return backfillProblem(1, "canceled", "done") })

	command := []string{"gap", "close", "told", "public.products"}
	if out, _, code := s.command(t, command...); code != 1 || !strings.Contains(out, "Nothing was changed") {
		t.Errorf("gap close without --yes: got exit status %d and %s, want 1 and no change", code, out)
	}
	if problem := backfillProblem(1, "canceled", "done"); problem != "" {
		t.Error(problem)
	}

	s.mustRun(t, append(command, "--yes")...)
	if problem := backfillProblem(0, "canceled", "done"); problem != "" {
		t.Error(problem)
	}
}

// checkSecondProcessFails starts further processes next to the running one, which must exit with an
// error.
func (s *sandbox) checkSecondProcessFails(t *testing.T) {
	t.Helper()
	text, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}

	elsewhere := strings.Replace(string(text), s.http, devtest.FreeAddress(t), 1)
	for _, second := range []struct{ name, file, want string }{
		{"the same file", string(text), "the HTTP address " + s.http + " is in use by another process"},
		{"another address, the same data_dir", elsewhere, "another process is using the data directory"},
	} {
		s.write(t, second.file)
		_, stderr, code := s.command(t, "run")
		if code != 1 {
			t.Errorf("%s: got exit status %d of the second process, want 1", second.name, code)
		}
		if output := linesWith(stderr, second.want); len(output) != 1 || !strings.HasPrefix(output[0], "kafkasync: ") {
			t.Errorf("%s: got %q from the second process, want one message with %q", second.name, stderr, second.want)
		}
		checkContains(t, second.name, stderr, "to fix: ")
	}

	s.write(t, string(text))
}
