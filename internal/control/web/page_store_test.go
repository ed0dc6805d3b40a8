package web_test

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// busyStore returns a status with one healthy store that reads three tables.
func busyStore() api.Status {
	return api.Status{Stores: []api.Store{{
		Name: "search", Table: "public.products", State: api.StoreFollowing,
		Processes: 1, Documents: 20000, Generation: "20261121-103000",
		Cost: exampleStores()[0].Cost, Tables: []api.StoreTable{
			{Name: "public.products", Mode: api.TableTraced, Updates: 100},
			{Name: "public.sellers", Mode: api.TableTraced, Updates: 300},
			{Name: "public.ranks", Mode: api.TableReconciled, Reason: "it is a materialized view"},
		},
	}}}
}

func TestStorePage_ShowsTablesAndCost(t *testing.T) {
	url := startServer(t, web.Config{}, &reporter{status: busyStore()}, prometheus.NewRegistry())
	got := textOf(between(t, request(t, http.MethodGet, url+"/store?name=search", "").body, "<main>", "</main>"))
	for _, want := range []string{
		"public.products traced not known 25%", "public.sellers traced not known 75%",
		"Database: loads 75.0% of a connection 400.0 s", "Target 1.3 connections 700.0 s",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}

// leaderlessStatus is what a follower reports by itself.
func leaderlessStatus() *api.Status {
	return &api.Status{Pipelines: []api.Pipeline{{
		Name: "shop", State: "waiting", LagSeconds: -1,
		LastError: lastError("no leader can be elected", "start or reconnect node a"),
	}}}
}

func TestStorePage_TellsMissingLeaderFromMissingStore(t *testing.T) {
	r := healthyStores(1)
	r.status.Cluster.Leader = "a"

	url := startServer(t, web.Config{}, r, prometheus.NewRegistry())
	got := request(t, http.MethodGet, url+"/store?name=other", "")
	if got.code != http.StatusNotFound || !strings.Contains(got.body, "no such store") {
		t.Errorf("got %d and %q, want 404 and a page that says so", got.code, got.body)
	}

	r.later.Store(leaderlessStatus())
	got = pageAt(t, "/store?name=products", r)
	if got.code != http.StatusOK || !strings.Contains(got.body, "start or reconnect node a") {
		t.Errorf("got %d and %q, want the fix for the missing leader", got.code, got.body)
	}
}

func TestStorePage_ShowsDifferencesUntilRepairHasEnded(t *testing.T) {
	found := &record.Verification{ID: 1, Began: time.Now(), Ended: time.Now(), Counts: record.Counts{Checked: 90, Missing: 10}}
	known := record.Record{Verification: found}
	known.StartVerification(false, time.Now())

	r := healthyStores(1)
	r.status.Stores[0].Verification = known.StartVerification(true, time.Now())

	got := textOf(between(t, pageAt(t, "/store?name=products", r).body, "<main>", `<section id="fields">`))
	if !strings.Contains(got, "10 missing") || !strings.Contains(got, "the repair is running") ||
		strings.Contains(got, "in sync") || strings.Contains(got, "Repair") {
		t.Errorf("got %q, want the differences and a running repair, without its button", got)
	}
}

func TestStorePage_NamesItsStoreFirstInSharedEvents(t *testing.T) {
	r := healthyStores(1)
	r.events = []api.Event{{
		Time: time.Now(), Kind: api.EventProblem, Store: "cache", OtherStores: []string{"products", "report"},
		Text: "Store cache is waiting (likewise products and report)", AfterStore: " is waiting",
	}}

	const want = "Store products is waiting (likewise cache and report)"
	if got := pageAt(t, "/store?name=products", r).body; !strings.Contains(got, want) || r.events[0].OtherStores[0] != "products" {
		t.Errorf("got %q from %+v, want %q, and the event unchanged", got, r.events, want)
	}
}

func TestStorePage_DoesNotSayThatStalenessExceedsItself(t *testing.T) {
	r := healthyStores(1)
	r.status.Stores[0].StaleSeconds = 61

	if got := textOf(pageAt(t, "/store?name=products", r).body); !strings.Contains(got, "1.0 min just over its bound") {
		t.Errorf("got %q, want a staleness just over its bound", got)
	}
}

func TestStorePage_LabelsItsDetails(t *testing.T) {
	examples := &reporter{status: api.Status{Stores: exampleStores()}}
	troubled := troubledStores(10)

	for _, test := range []struct {
		of          *reporter
		store, want string
	}{
		{examples, "search", "Reindex or repair 5,000 of about 20,000 documents because an operator has ordered it"},
		{examples, "search", "19,999 documents checked: 1 missing, 0 different, 0 extra (examples: 7)"},
		{examples, "search", "Pending vectors 4 Embedded texts 300 1 were cut Tokens 9,000 Reused vectors 20"},
		{troubled, "reviews", "Staleness 46 s healthy up to 3.3 min Oldest change waits for a pass"},
		{
			troubled, "products",
			"Last spot check 4.0 s ago of 64 documents Damage 13 of 64 sampled documents were missing found at ",
		},
		{
			troubled, "products",
			"Target opensearch products Table public.products Pipeline shop Processes 1 Fill 20261121-103000",
		},
	} {
		got := textOf(between(t, pageAt(t, "/store?name="+test.store, test.of).body,
			`<section id="fields">`, "</section>"))
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q in it", test.store, got, test.want)
		}
	}
}

func TestStorePage_ShowsAProblemThatItSharesWithOtherStores(t *testing.T) {
	got := textOf(between(t, pageAt(t, "/store?name=users_cache", troubledStores(20)).body,
		`<section id="problems"`, "</section>"))

	if !strings.Contains(got, "connection refused") || strings.Contains(got, "nickname") {
		t.Errorf("got %q, want the outage of its target, and no problem of another store", got)
	}
}

func TestStorePage_IsGreenOnlyIfHealthyAndOffersOnlyPossibleActions(t *testing.T) {
	rejected := []record.Rejection{{ID: "7"}}
	for name, test := range map[string]struct {
		edit    func(*api.Store)
		green   bool
		actions string
	}{
		"healthy":    {func(*api.Store) {}, true, "verify rebuild pause"},
		"write-only": {func(s *api.Store) { s.WriteOnly = true }, true, "rebuild pause"},
		"lagging":    {func(s *api.Store) { s.StaleSeconds = 90 }, false, "verify rebuild pause"},
		"throttled":  {func(s *api.Store) { s.Throttle = &api.Throttle{Why: "lag"} }, false, "verify rebuild pause"},
		"rejecting":  {func(s *api.Store) { s.Rejected = rejected }, false, "verify rebuild pause retry"},
		"paused": {func(s *api.Store) {
			s.PausedSince = &time.Time{}
			s.LastError = lastError("paused", "resume")
			s.Rejected = rejected
		}, false, "resume"},
		"removed": {func(s *api.Store) { s.Removed, s.LastError = true, lastError("removed", "drop") }, false, ""},
	} {
		status := busyStore()
		test.edit(&status.Stores[0])
		page := pageAt(t, "/store?name=search", &reporter{status: status}).body

		var actions []string
		button := regexp.MustCompile(`data-path="api/stores/search/(\w+)"`)
		for _, found := range button.FindAllStringSubmatch(page, -1) {
			actions = append(actions, found[1])
		}
		got := strings.Join(slices.Compact(actions), " ")
		green := strings.Contains(page, `"state good"`)
		if got != test.actions || green != test.green {
			t.Errorf("%s: got %q and green: %t, want %q and %t", name, got, green, test.actions, test.green)
		}
	}
}
