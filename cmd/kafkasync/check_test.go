package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
)

func findings() []main.Finding {
	return []main.Finding{
		{Finding: kafkasync.Finding{ID: "C02", Severity: kafkasync.SeverityOK, What: "data_dir ./data is writable"}},
		{Finding: kafkasync.Finding{
			ID: "K03", Severity: kafkasync.SeverityWarning, What: "the topic products is on the only broker",
			Why: "what it holds is lost with that broker's disk", Fix: "run three brokers in production",
		}},
		{Pipeline: "shop", Finding: kafkasync.Finding{
			ID: "P02", Severity: kafkasync.SeverityError, What: "wal_level is replica",
			Why: "the log does not say which rows changed",
			Fix: "ALTER SYSTEM SET wal_level = 'logical';\n-- then restart Postgres",
		}},
		{Pipeline: "shop", Finding: kafkasync.Finding{
			ID: "K02", Severity: kafkasync.SeverityError,
			What: "the topic of public.größe would be \"größe\"", Fix: "topic: sizes",
		}},
	}
}

func TestCheck_ListsErrorsLastInTextAndFirstInJSON(t *testing.T) {
	for name, asJSON := range map[string]bool{"check.txt": false, "check.json": true} {
		var out bytes.Buffer
		if err := main.ReportFindings(&out, findings(), asJSON); !errors.Is(err, main.ErrReported) {
			t.Errorf("%s: got %v, want a failure for the errors", name, err)
		}
		checkGolden(t, name, out.String())
	}
}

func TestCheck_WarningsDoNotFail(t *testing.T) {
	var out bytes.Buffer
	if err := main.ReportFindings(&out, findings()[:2], false); err != nil {
		t.Errorf("got %v, want nil", err)
	}
	if want := "\n0 errors, 1 warning, 1 ok\n"; !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q, want %q at its end", out.String(), want)
	}
}

func TestCheck_LabelsResultAsHintIfItPassesButSuggestsAChange(t *testing.T) {
	for want, asJSON := range map[string]bool{"T04  hint  looked up\n": false, `"severity": "ok"`: true} {
		var out bytes.Buffer
		all := []main.Finding{{
			Finding: kafkasync.Finding{
				ID: "T04", Severity: kafkasync.SeverityOK, What: "looked up", Fix: "name the column",
			},
		}}
		if err := main.ReportFindings(&out, all, asJSON); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("got %q and %v, want %q in it", out.String(), err, want)
		}
	}
}

func TestCheck_ExplainsProblemOnceIfManyTablesShareIt(t *testing.T) {
	var many []main.Finding
	for _, table := range []string{"a", "b", "c"} {
		many = append(many, main.Finding{Pipeline: "shop", Finding: kafkasync.Finding{
			ID: "P11", Severity: kafkasync.SeverityError, What: table + " has no key",
			Why: "updates fail", Fix: "ALTER TABLE " + table,
		}})
	}
	many = append(many, main.Finding{Pipeline: "shop", Finding: kafkasync.Finding{
		ID: "P12", Severity: kafkasync.SeverityError, What: "d has another key",
		Why: "updates fail", Fix: "ALTER TABLE d",
	}}, main.Finding{Pipeline: "shop", Finding: kafkasync.Finding{
		ID: "P12", Severity: kafkasync.SeverityError, What: "d has it twice", Why: "updates fail", Fix: "ALTER TABLE d",
	}})

	var out bytes.Buffer
	if err := main.ReportFindings(&out, many, false); !errors.Is(err, main.ErrReported) {
		t.Errorf("got %v, want a failure for the errors", err)
	}

	text := out.String()
	if whys, fixes := strings.Count(text, "why: "), strings.Count(text, "to fix: "); whys != 2 || fixes != 4 {
		t.Errorf("got %d reasons and %d fixes in\n%s\nwant a reason for each of two checks, and each fix once",
			whys, fixes, text)
	}

	out.Reset()
	err := main.ReportFindings(&out, many, true)
	if !errors.Is(err, main.ErrReported) || strings.Count(out.String(), "updates fail") != 5 {
		t.Errorf("got %v and %s, want everything in the JSON", err, out.String())
	}
}

func TestCheck_NoFindingsIsEmptyJSONArray(t *testing.T) {
	var out bytes.Buffer
	if err := main.ReportFindings(&out, nil, true); err != nil || out.String() != "[]\n" {
		t.Errorf("got %q, %v, want an empty array", out.String(), err)
	}
}

func TestCheck_FailsIfOutputCannotBeWritten(t *testing.T) {
	reader, writer := io.Pipe()
	reader.CloseWithError(io.ErrClosedPipe)
	for _, asJSON := range []bool{false, true} {
		if err := main.ReportFindings(writer, findings()[:1], asJSON); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("json %t: got %v, want the writer's error", asJSON, err)
		}
	}
}

func TestCheck_ContinuesWhenDatabaseIsDown(t *testing.T) {
	path := configFileWithBroker(t, startKafka(t),
		"http: {listen: '"+devtest.FreeAddress(t)+"'}", "data_dir: '"+t.TempDir()+"'")
	got := runFailingCheck(t, path)
	for id, want := range map[string]string{
		"P04": "error shop", "K01": "ok ", "K02": "ok ", "C02": "ok ", "C05": "ok ",
	} {
		if got[id] != want {
			t.Errorf("%s: got %q, want %q in %v", id, got[id], want, got)
		}
	}
}

// runFailingCheck returns the severity and the pipeline of each finding of a check that fails.
func runFailingCheck(t *testing.T, path string, flags ...string) map[string]string {
	t.Helper()
	got := runCommand(t.Context(), append([]string{"check", "--json", "-c", path}, flags...)...)
	if got.exit != 1 || got.stderr != "" {
		t.Errorf("got exit %d and %q, want 1 and nothing but the findings", got.exit, got.stderr)
	}

	var found []struct{ ID, Severity, Pipeline string }
	if err := json.Unmarshal([]byte(got.stdout), &found); err != nil {
		t.Fatalf("reading %q: %v", got.stdout, err)
	}

	said := map[string]string{}
	for _, f := range found {
		said[f.ID] = f.Severity + " " + f.Pipeline
	}
	return said
}

func TestCheck_FailsWhenInterrupted(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	got := runCommand(ctx, "check", "-c", configFile(t))
	if got.exit != 1 || got.stdout != "" || !strings.Contains(got.stderr, "interrupted") {
		t.Errorf("got %+v, want exit 1, no findings and the reason", got)
	}
}
