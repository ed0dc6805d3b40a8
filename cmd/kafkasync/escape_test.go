package main_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestOutput_EscapesControlCharactersInRowValues(t *testing.T) {
	const row = "x\x1b[2J\r\u009b\u202e\nAll is well"
	status := api.Status{
		Cluster: api.Cluster{Leader: "a"},
		Backfills: []api.Backfill{{
			ID:        1,
			Table:     "a.b",
			State:     "running",
			Where:     row,
			LastError: api.LastErrorOf(&kafkasync.Fault{What: row}),
		}},
		Stores: []api.Store{{
			Name: "search", Rejected: []record.Rejection{{ID: row, Why: row}, {ID: row, Why: row}},
			Verification: &record.Verification{
				ID:     1,
				Began:  fixedNow(),
				Ended:  fixedNow(),
				Counts: record.Counts{Missing: 1, Examples: []string{row}},
			},
		}},
	}

	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = status
		if r.Method == http.MethodPost {
			answer = api.Result{Done: true, Verification: 1}
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Errorf("answering: %v", err)
		}
	})
	file := configFile(t, "http: {listen: '"+address+"', token: s3cret}")

	for _, line := range []string{
		"status", "store list", "store verify search", "backfill list", "status --json", "store list --json",
	} {
		got := runCommand(t.Context(), append(strings.Fields(line), "-c", file)...)
		said := got.stdout + got.stderr
		if strings.ContainsAny(said, "\x1b\r\u009b\u202e") || !strings.Contains(said, `\u009b\u202e\nAll is well`) {
			t.Errorf("%s: got %q, want the value escaped", line, said)
		}
	}

	var stores []api.Store
	got := runCommand(t.Context(), "store", "list", "--json", "-c", file)
	if err := json.Unmarshal([]byte(got.stdout), &stores); err != nil || stores[0].Rejected[0].ID != row {
		t.Errorf("got %s, %v, want the value unchanged in JSON", got.stdout, err)
	}
}
