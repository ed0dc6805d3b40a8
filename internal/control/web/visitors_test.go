package web_test

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// storeScene is a state of the store products, with what its readers see.
type storeScene struct {
	name string
	edit func(*api.Status)

	path   string
	shown  []string // to everybody
	secret []string // shown only after the login
	absent []string
}

func storeScenes() []storeScene {
	return []storeScene{
		{
			name: "failing tenants", edit: failTwoTenants, path: "",
			shown:  []string{"Store products: 2 of 20 tenants fail (t_3 and t_7)", "waits for the tenants that are not updated"},
			secret: []string{"no column of_t_3", "no column of_t_7", "migrate the tables of these tenants"},
			absent: []string{"reconcile_share", "correct the store's query", "Other problems"},
		},
		{
			name: "tables of failing tenants", edit: failTwoTenants, path: "tables",
			shown: []string{"the query of store products fails for this tenant"},
		},
		{
			name: "stopped target", edit: stopTargetDuringVerification, path: "store?name=products",
			shown:  []string{"Store products is waiting: ", "does not respond", "it continues once the store does"},
			secret: []string{"cache:6379"},
			absent: []string{"0 documents so far", "add http.token"},
		},
		{
			name: "new leader", edit: inheritStoppedConsumer, path: "",
			shown:  []string{"Consumer indexer is not running", "has not been checked again yet", "1.0 h ago"},
			secret: []string{"in full"},
			absent: []string{"All is well"},
		},
		{
			name: "retry", edit: func(s *api.Status) { s.Stores[0].MoreRejected = true }, path: "",
			shown:  []string{"Store products has rejected more than 100 documents, and is loading all rows again"},
			absent: []string{"All is well", "Retry"},
		},
		{
			name: "reindex", edit: beginReindex, path: "",
			shown:  []string{"store products is being reindexed; its current documents stay readable"},
			absent: []string{"still loading"},
		},
		{
			name: "verification", edit: endVerificationWithRepairs, path: "store?name=products",
			shown:  []string{"2 different"},
			secret: []string{"examples: id_1 and id_2"},
			absent: []string{"examples: " + api.Hidden},
		},
	}
}

func failTwoTenants(s *api.Status) {
	tenants := record.Tenants{Known: map[string]string{}, Failing: []string{"t_3", "t_7"}, Faults: map[string]*kafkasync.Fault{}}
	s.Pipelines = []api.Pipeline{{Name: "shop", State: "streaming"}}

	for i := range 20 {
		name := fmt.Sprint("t_", i)
		tenants.Known[name] = "1"
		s.Pipelines[0].Tables = append(s.Pipelines[0].Tables, name+".products")
	}
	for _, name := range tenants.Failing {
		tenants.Faults[name] = record.FaultFor(&kafkasync.Fault{
			Kind: faultkind.InvalidQuery, What: "the query cannot be used", Fix: "correct the store's query", Err: errors.New("no column of_" + name),
		})
	}

	one := &s.Stores[0]
	one.Table = "t_*.products"
	one.StaleStage, one.StaleSeconds = api.StagePass, 400
	one.Tenants = &api.StoreTenants{Count: 20, Failing: tenants.Failing}

	known := &record.Record{Live: &record.Generation{Name: one.Generation, Tenants: tenants}}
	one.SetConditions(diagnosis.Conditions(&diagnosis.Facts{Store: one, Record: known}))
}

func stopTargetDuringVerification(s *api.Status) {
	one := &s.Stores[0]
	one.Updates = record.UpdatesStopped
	one.Verification = &record.Verification{ID: 1, Began: time.Now()}
	one.LastError = api.LastErrorOf(&kafkasync.Fault{
		Kind: faultkind.TargetUnreachable, What: "Redis at cache:6379 does not respond", Fix: "start Redis",
	})
}

func inheritStoppedConsumer(s *api.Status) {
	const headline = "Consumer indexer is not running"
	s.Unconfirmed = []api.UnconfirmedProblem{{
		ID: "consumer/indexer/idle", Since: time.Now().Add(-time.Hour), Text: headline + ", in full", ForVisitors: headline,
	}}
}

func beginReindex(s *api.Status) {
	s.Stores[0].State = api.StoreLoading
	s.Stores[0].Loading = &api.StoreLoadProgress{Why: "an operator has ordered it"}
}

func endVerificationWithRepairs(s *api.Status) {
	counts := record.Counts{Checked: 9, Different: 2, Repaired: 2, Examples: []string{"id_1", "id_2"}}
	s.Stores[0].Verification = &record.Verification{ID: 1, Began: time.Now(), Ended: time.Now(), Repair: true, Counts: counts}
}

// check fails the test unless a page's text is that of the scene.
func (s *storeScene) check(t *testing.T, text string, loggedIn bool) {
	t.Helper()
	expect := func(parts []string, want bool) {
		for _, part := range parts {
			if got := strings.Contains(text, part); got != want {
				t.Errorf("%s, logged in %t: got %q shown: %t, want %t, on the page:\n%s", s.name, loggedIn, part, got, want, text)
			}
		}
	}

	expect(s.shown, true)
	expect(s.secret, loggedIn)
	expect(s.absent, false)
}

func TestPages_ShowScenesWithAndWithoutToken(t *testing.T) {
	for _, scene := range storeScenes() {
		node := healthyStores(1)
		scene.edit(&node.status)
		url := startServer(t, web.Config{Token: "s3cret"}, node, prometheus.NewRegistry())

		for authorization, loggedIn := range map[string]bool{"": false, basicAuth("s3cret"): true} {
			page := between(t, request(t, http.MethodGet, url+"/"+scene.path, authorization).body, "<main>", "</main>")
			page = strings.Replace(page, "hidden>\n<h2>Other problems", "", 1)
			scene.check(t, html.UnescapeString(page), loggedIn)
		}
	}
}

func TestRequestWithoutToken_IsToldToAddOneOnlyIfNodeHasNone(t *testing.T) {
	failed := api.Pipeline{Name: "shop", State: "stopped", LastError: api.LastErrorOf(errors.New("a failure"))}

	for token, want := range map[string]int{"s3cret": 0, "": 2} {
		url := startServer(t, web.Config{Token: token}, &reporter{status: api.Status{Pipelines: []api.Pipeline{failed}}}, prometheus.NewRegistry())

		got := request(t, http.MethodGet, url+"/api/status", "").body
		if strings.Count(got, "add http.token") != want {
			t.Errorf("token %q: got %s, want the advice %d times: in the fault, and in its condition", token, got, want)
		}
	}
}
