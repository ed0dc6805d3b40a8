package main_test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
)

func respondWith(t *testing.T, answer any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		if err := json.NewEncoder(w).Encode(answer); err != nil {
			t.Errorf("responding: %v", err)
		}
	}
}

func TestEvents_PrintsTextAsText(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
	address := serveNode(t, respondWith(t, []api.Event{
		{Time: at, Kind: api.EventLeader, Text: "Node a became the leader"},
		{
			Time:        at,
			Kind:        api.EventProblem,
			Store:       "cache",
			OtherStores: []string{"search"},
			Text:        "Store cache is waiting",
			Detail:      "a\nb\x1b[2J",
		},
	}))

	const want = `TIME                     KIND     EVENT
2026-03-04 05:06:07 UTC  leader   Node a became the leader
2026-03-04 05:06:07 UTC  problem  Store cache is waiting
                                    details: a\nb\u001b[2J
`
	if got := runCommand(t.Context(), "events", "--address", address); got.stdout != want {
		t.Errorf("got %+v, want %q", got, want)
	}

	for store, want := range map[string]int{"search": 1, "other": 0} {
		got := runCommand(t.Context(), "events", "--address", address, "--store", store, "--json")

		var events []api.Event
		if err := json.Unmarshal([]byte(got.stdout), &events); err != nil || events == nil || len(events) != want {
			t.Errorf("store %s: got %+v and %v, want a list of %d events", store, got, err, want)
		}
	}
}

func TestStatus_SaysSinceWhenOneCauseHasLasted(t *testing.T) {
	at := time.Date(2020, 3, 4, 5, 6, 7, 0, time.UTC)
	down := api.LastError{Error: "the target is down"}

	address := serveNode(t, statusHandler(t, api.Status{
		Cluster: api.Cluster{Leader: "a"},
		Stores:  []api.Store{{Name: "cache", LastError: down}, {Name: "search", LastError: down}},
		Problems: []api.Problem{
			{ID: "store/cache/error", Since: at.Add(time.Hour)},
			{ID: "store/search/error", Since: at},
		},
	}))

	for _, words := range [][]string{{"status"}, {"store", "list"}} {
		got := runCommand(t.Context(), append(words, "--address", address)...)
		if want := "\n  since: 2020-03-04 05:06:07 UTC ("; !strings.Contains(got.stdout, want) {
			t.Errorf("%s: got %+v, want %q", words, got, want)
		}
	}
}
