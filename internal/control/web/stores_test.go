package web_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func exampleStores() []api.Store {
	began := time.Date(2026, 11, 21, 10, 30, 0, 0, time.UTC)
	return []api.Store{{
		Name: "search", Pipeline: "shop", Table: "public.products",
		State: api.StoreLoading, Processes: 2, Documents: 19998, LagSeconds: 0.25,
		StaleSeconds: 1.5, StaleBoundSeconds: 60, StaleStage: api.StageBacklog,
		Loading:  &api.StoreLoadProgress{Why: "an operator has ordered it", Documents: 5000, Total: 20000},
		Rejected: []record.Rejection{{ID: "7", Why: "<price> is out of range"}},
		Warnings: []kafkasync.Fault{{
			What: "changes of public.brands do not reach its documents", Fix: "add a rule with touches",
		}},
		Reconciliation:   &api.Reconciliation{AgeSeconds: 42},
		SpotChecks:       &api.SpotChecks{AgeSeconds: 4, Sampled: 64},
		UncheckedSeconds: new(40.0),
		Cost: &api.StoreCost{
			Total:  record.Cost{Changes: 120, Lookups: 30, Loads: 400, Passes: 9, Target: 700, Replica: 500},
			Recent: record.Cost{Changes: 3, Loads: 45, Target: 80}, RecentSeconds: 60,
		},
		Replica: &record.ReplicaUse{WaitSeconds: 0.03},
		Drift:   &api.Drift{Documents: 3, Examples: []string{"7"}, Fields: []string{"price"}},
		Embeddings: &api.Embeddings{
			EmbedCounts: record.EmbedCounts{Tokens: 9000, Embedded: 300, Reused: 20, Cut: 1}, Pending: 4,
		},
		Verification: &record.Verification{
			ID: 2, Began: began, Ended: began.Add(time.Second),
			Counts: record.Counts{Checked: 19999, Missing: 1, Examples: []string{"7"}},
		},
	}, {
		Name: "cache", Pipeline: "shop", Table: "public.products",
		State: api.StoreWaiting, Documents: -1, LagSeconds: -1,
		StaleSeconds: -1, StaleBoundSeconds: 60, StaleStage: api.StageLoad,
		LastError: lastError("no process keeps it", "start one with 'kafkasync stores'"),
		Rejected:  []record.Rejection{}, Warnings: []kafkasync.Fault{},
	}}
}

func TestStores_AppearInPageAndMetrics(t *testing.T) {
	status := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "streaming"}}, Stores: exampleStores()}
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(web.StoreMetrics(func() []api.Store { return diagnosistest.Status(status).Stores }))
	url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: status}, registry)

	page := request(t, http.MethodGet, url+"/", "Bearer s3cret").body
	for _, want := range []string{
		"Store search has rejected 1 document", "for example, document 7: &lt;price&gt; is out of range",
		"kafkasync store retry search", "19,998",
		"reindexing", `value="0.250"`,
		"Store search: changes of public.brands do not reach its documents",
		"Store cache is waiting: no process keeps it",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("got a page without %q, want it there", want)
		}
	}

	if strings.Contains(page, "differs from its query") {
		t.Error("got the rejected document reported again as a difference, want it once")
	}
	checkGolden(t, "metrics_stores.txt", request(t, http.MethodGet, url+"/metrics", "").body)
}

func TestPage_ShowsMissingDocumentCountOnce(t *testing.T) {
	page := pageAt(t, "/", &reporter{status: statusWithButtons()}).body
	if !strings.Contains(page, "Store search differs from its query") || strings.Count(page, "1 missing") != 1 {
		t.Errorf("got %s, want the difference as a problem, with its numbers once",
			textOf(between(t, page, "<main>", "</main>")))
	}
}

func TestHealthSummary_DoesNotSayAllIsWellWhileAStoreIsStillLoading(t *testing.T) {
	status := api.Status{
		Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"public.products"}}},
		Stores:    []api.Store{{Name: "search"}},
	}
	for state, want := range map[string]string{
		api.StoreLoading: "store search is still loading", api.StoreFollowing: "All is well",
	} {
		status.Stores[0].State = state
		if got := health.Evaluate(&status, time.Now()).Text; !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", state, got, want)
		}
	}
}
