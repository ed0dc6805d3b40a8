package main_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestStoreVerify_PrintsSuggestedRemedyForTransientError(t *testing.T) {
	var inspections atomic.Int32
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		store := api.Store{Name: "search", Verification: &record.Verification{ID: 1, Began: fixedNow()}}
		var answer any = api.Result{Done: true, Verification: 1}
		if r.URL.Path == "/api/status" {
			if inspections.Add(1) <= 2 {
				store.LastError = api.LastErrorOf(fmt.Errorf("verifying: %w", io.ErrUnexpectedEOF))
			} else {
				store.Verification.Ended = fixedNow()
			}
			answer = diagnosistest.Status(api.Status{Cluster: api.Cluster{Leader: "a"}, Stores: []api.Store{store}})
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Errorf("answering: %v", err)
		}
	})

	const want = "Store search is waiting: verifying failed\n  details: unexpected EOF\n" +
		"  at risk: the documents may not be updated until this is fixed\n" +
		"  to fix: wait: kafkasync retries automatically"
	if got := runCommand(t.Context(), "status", "--address", address); !strings.Contains(got.stdout, want) {
		t.Errorf("status: got %+v, want %q", got, want)
	}

	file := configFile(t, "http: {listen: '"+address+"', token: s3cret}")
	got := runCommand(t.Context(), "store", "verify", "search", "-c", file)
	if got.exit != 0 || !strings.Contains(got.stderr, want) {
		t.Errorf("store verify: got %+v, want success, and %q before it", got, want)
	}
}

func TestStoreVerify_SuggestsNoRepairForRejectedDocuments(t *testing.T) {
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		var answer any = api.Result{Done: true, Verification: 1}
		if r.URL.Path == "/api/status" {
			answer = api.Status{Cluster: api.Cluster{Leader: "a"}, Stores: []api.Store{{
				Name: "search", Rejected: []record.Rejection{{ID: "7", Why: "out of range"}},
				Verification: &record.Verification{
					ID:     1,
					Began:  fixedNow(),
					Ended:  fixedNow(),
					Counts: record.Counts{Checked: 9, Missing: 1, Examples: []string{"7"}},
				},
			}}}
		}
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Errorf("answering: %v", err)
		}
	})

	got := runCommand(t.Context(), "store", "verify", "search",
		"-c", configFile(t, "http: {listen: '"+address+"', token: s3cret}"))
	if got.exit != 1 || strings.Contains(got.stdout, "--repair") || !strings.Contains(got.stdout, "rejected") {
		t.Errorf("got %+v, want a failure that names the rejection, and no repair", got)
	}
}
