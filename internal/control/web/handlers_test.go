package web_test

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/web"
)

func exampleStatus() api.Status {
	due := time.Date(2026, 11, 21, 10, 30, 0, 250e6, time.UTC)
	fault := &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  "the replication slot kafkasync_shop does not exist",
		Risk:  "changes since 0/16B3748",
		Fix:   "kafkasync recover shop --new-slot --accept-gap",
		Err:   errors.New(`ERROR: replication slot "kafkasync_shop" does not exist <42704>`),
	}
	return api.Status{
		Cluster: api.Cluster{
			ID: "6c1e", Leader: "a",
			Nodes: []api.Node{
				{ID: "a", Address: "10.0.0.1:7480", Raft: "10.0.0.1:7400", Role: "leader", Reachable: true},
				{
					ID:        "b",
					Address:   "10.0.0.2:7480",
					Raft:      "10.0.0.2:7400",
					Role:      "follower",
					Lag:       3,
					Reachable: true,
				},
				{
					ID:        "c",
					Raft:      "10.0.0.3:7400",
					Role:      "follower",
					LastError: lastError("the node does not answer: connection refused", ""),
				},
			},
		},
		Pipelines: []api.Pipeline{
			{
				Name: "shop", State: "streaming", Holder: "a", Epoch: 7, Position: "7301/1/0/16B3748",
				LagBytes: 4096, LagSeconds: 0.25, Tables: []string{"public.products", "public.order_lines"},
				Uncaptured: []api.UncapturedTable{
					api.NewUncapturedTable("public.notes",
						errors.New("public.notes cannot be published: it has no primary key")),
				},
				MessagesPerSecond: new(1204.5), CatchUpSeconds: new(2.5),
				Transaction: &api.Transaction{Rows: 250000, Committed: due},
			},
			{Name: "billing", State: "stopped", Epoch: 2, LastError: api.LastErrorOf(fault)},
		},
		Delays: []api.Delay{
			{Topic: "products", DelayMS: 300000, Waiting: 12, NextDue: &due, LateSeconds: 0.5},
			{Topic: "orders", DelayMS: 60000},
			{
				Topic: "invoices", DelayMS: 3600000, Waiting: -1, Lost: 1200,
				LastError: lastError("the consumer group kafkasync-delayer-3600000 may not be used",
					"allow READ on it"),
			},
		},
		Gaps: []api.Gap{{
			Pipeline: "billing", Table: "public.invoices", From: "7301/1/0/16B3748", To: "7301/1/0/20A0000",
			Cause: "the slot was lost", Fix: "kafkasync backfill start billing --table public.invoices",
		}},
		Notices: []api.Notice{{
			Pipeline: "shop", Table: "public.visits",
			Cause: "a partition with rows was detached or dropped", Since: due,
			Fix: "kafkasync backfill start shop --table public.visits",
		}},
		Repairs: []api.Repair{
			{
				Pipeline: "shop", Table: "public.orders", To: "7301/1/0/20A0000", Cause: "the slot was lost",
				Rows: 1200, Began: due, Ended: due.Add(time.Minute), State: api.Healed,
			},
		},
		Backfills: []api.Backfill{
			{
				ID: 3, Pipeline: "shop", Table: "public.products", Why: "gap",
				State: "running", Rows: 1500, Total: 20000, Began: &due,
			},
			{
				ID: 4, Pipeline: "shop", Table: "public.order_lines",
				Where: "shop_id = 7", For: "search", Rate: 500, Why: "order",
				State: "failed", LastError: lastError("column \"shop_id\" does not exist", ""), Total: -1, Ended: &due,
			},
		},
		Consumers: []api.Consumer{
			{Group: "cache", Running: true, Topics: []api.ConsumerTopic{{Topic: "orders"}}},
			{
				Group:       "indexer",
				Lag:         1250,
				IdleSeconds: 600,
				LagSeconds:  new(630.0),
				Stalled:     &api.StalledMessage{Topic: "products", Partition: 3, Offset: 7, Table: "public.products", Key: "42"},
				DeadLetters: []api.DeadLetters{{Topic: "indexer-dead"}},
				Topics:      []api.ConsumerTopic{{Topic: "orders", Lag: 50}, {Topic: "products", Lag: 1200}},
			},
		},
	}
}

// statusWithRemoved returns the example status with a removed pipeline, and with stores.
func statusWithRemoved() api.Status {
	s := exampleStatus()
	s.Pipelines = append(s.Pipelines, api.Pipeline{
		Name:       "store",
		State:      "stopped",
		Epoch:      1,
		Tables:     []string{"public.products"},
		Uncaptured: []api.UncapturedTable{},
		Removed:    true,
	})
	s.Stores = exampleStores()
	s.ConsumersKnown = true
	s.Pipelines[0].Topics = map[string]string{"public.products": "products"}
	s.Pipelines[0].TouchesOnly = map[string][]string{"public.order_lines": {"public.products"}}
	return s
}

func TestStatusJSON_MatchesGoldenFiles(t *testing.T) {
	tests := []struct {
		name   string
		status api.Status
		file   string
	}{
		{"a cluster with everything", statusWithRemoved(), "status.json"},
		{
			"a node that has just started has lists, not nulls",
			api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "starting"}}},
			"status_empty.json",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tt.status.Conditions = []api.Condition{} // they have a file of their own
			url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: tt.status}, prometheus.NewRegistry())

			got := request(t, http.MethodGet, url+"/api/status", "Bearer s3cret")
			if got.code != http.StatusOK || got.header.Get("Content-Type") != "application/json" {
				t.Errorf("got %d %s, want 200 application/json", got.code, got.header.Get("Content-Type"))
			}
			checkGolden(t, tt.file, got.body)
		})
	}
}

func TestConditionsJSON_MatchesGoldenFile(t *testing.T) {
	status := diagnosistest.StatusAt(statusWithRemoved(), time.Date(2026, 11, 21, 10, 31, 0, 0, time.UTC))

	url := startServer(t, web.Config{Token: "s3cret"}, &reporter{status: *status}, prometheus.NewRegistry())

	var response struct{ Conditions json.RawMessage }
	if err := json.Unmarshal([]byte(request(t, http.MethodGet, url+"/api/status", "Bearer s3cret").body), &response); err != nil {
		t.Fatal(err)
	}
	text, err := json.MarshalIndent(response.Conditions, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	checkGolden(t, "conditions.json", string(text)+"\n")
}

func TestStatusJSON_RoundTrips(t *testing.T) {
	want := statusWithRemoved()
	text, err := json.Marshal(want)
	if err != nil {
		t.Fatalf("encoding: %v", err)
	}
	if want.Pipelines[1].Tables != nil {
		t.Error("got the caller's status changed by encoding, want it unchanged")
	}

	var got api.Status
	if err := json.Unmarshal(text, &got); err != nil {
		t.Fatalf("decoding: %v", err)
	}

	// a nil list is written as []
	want.Pipelines[1].Tables, want.Pipelines[1].Uncaptured = []string{}, []api.UncapturedTable{}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// basicAuth is the header that a browser sends after it has asked for a name and a password.
func basicAuth(text string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte("me:"+text))
}

func TestTokens_GuardReadsAndWrites(t *testing.T) {
	const write, read, wrong = "Bearer write-token", "Bearer read-token", "Bearer other"
	open := web.Config{}
	writing := web.Config{Token: "write-token"}
	both := web.Config{Token: "write-token", ReadToken: "read-token"}
	readOnly := web.Config{ReadToken: "read-token"}

	tests := []struct {
		name   string
		cfg    web.Config
		method string
		path   string
		auth   string
		want   int
	}{
		{"reading is open by default", open, "GET", "/api/status", "", 200},
		{"the page is open by default", open, "GET", "/", "", 200},
		{"the tables are open by default", open, "GET", "/tables", "", 200},
		{"metrics are open by default", open, "GET", "/metrics", "", 200},
		{"a token for changes leaves reading open", writing, "GET", "/api/status", "", 200},
		{"HEAD is a read", open, "HEAD", "/api/status", "", 200},
		{"an unknown path", open, "GET", "/nothing", "", 404},
		{"a path below the page", open, "GET", "/index.html", "", 404},

		{"a read token guards the status", both, "GET", "/api/status", "", 401},
		{"a read token guards the page", both, "GET", "/", "", 401},
		{"a read token guards metrics", both, "GET", "/metrics", "", 401},
		{"a read token guards which paths exist", both, "GET", "/nothing", "", 401},
		{"a wrong read token", both, "GET", "/api/status", wrong, 401},
		{"a prefix of the read token", both, "GET", "/api/status", "Bearer read-toke", 401},
		{"the read token in another scheme", both, "GET", "/api/status", "Basic read-token", 401},
		{"the bare read token", both, "GET", "/api/status", "read-token", 401},
		{"an empty bearer where no token for changes is set", readOnly, "GET", "/api/status", "Bearer ", 401},
		{"the read token", both, "GET", "/api/status", read, 200},
		{"the read token opens the page", both, "GET", "/", read, 200},
		{"the read token opens metrics", both, "GET", "/metrics", read, 200},
		{"a read token guards the tables", both, "GET", "/tables", "", 401},
		{"the read token as the password in a browser", both, "GET", "/", basicAuth("read-token"), 200},
		{"the other token as the password", both, "GET", "/", basicAuth("write-token"), 200},
		{"a wrong password", both, "GET", "/", basicAuth("other"), 401},
		{"an empty password where no token for changes is set", readOnly, "GET", "/", basicAuth(""), 401},
		{
			"a change with the token as the password, as a foreign page could send it",
			both, "POST", "/api/transfer", basicAuth("write-token"), 401,
		},
		{"the scheme in lower case", both, "GET", "/api/status", "bearer read-token", 200},
		{"who may change may read", both, "GET", "/api/status", write, 200},
		{"health stays open", both, "GET", "/healthz", "", 200},
		{"readiness stays open", both, "GET", "/readyz", "", 200},

		{"nothing can be changed without a token", open, "POST", "/api/transfer", "", 403},
		{"nor with a token that nobody configured", open, "POST", "/api/transfer", write, 403},
		{"nor with the empty token", open, "POST", "/api/transfer", "Bearer ", 403},
		{"a read token does not make changing possible", readOnly, "POST", "/api/transfer", read, 403},
		{"a change needs the token", both, "POST", "/api/transfer", "", 401},
		{"a change with a wrong token", both, "POST", "/api/transfer", wrong, 401},
		{"a change with the read token", both, "POST", "/api/transfer", read, 401},
		{"a change with the token at an unknown path", both, "POST", "/api/nothing", write, 404},
		{"a change of what can only be read", both, "POST", "/api/status", write, 405},
		{"recovering needs a token to be set", open, "POST", "/api/pipelines/shop/recover", write, 403},
		{"recovering needs the token", both, "POST", "/api/pipelines/shop/recover", read, 401},
		{"setting a position needs the token", both, "POST", "/api/pipelines/shop/position", "", 401},
		{"dropping needs the token", both, "POST", "/api/pipelines/shop/drop", wrong, 401},
		{"forgetting needs the token", both, "POST", "/api/tables/forget", "", 401},
		{"an order with the token and without a body", both, "POST", "/api/tables/forget", write, 400},
		{"an order as a read", both, "GET", "/api/tables/forget", write, 404},
		{"other methods are changes too", open, "DELETE", "/api/status", "", 403},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := request(t, tt.method, startServer(t, tt.cfg, &reporter{}, prometheus.NewRegistry())+tt.path, tt.auth)
			if got.code != tt.want {
				t.Errorf("%s %s with %q: got %d (%s), want %d",
					tt.method, tt.path, tt.auth, got.code, got.body, tt.want)
			}
			challenge := got.header.Get("WWW-Authenticate")
			if (got.code == 401) != strings.HasPrefix(challenge, "Bearer") {
				t.Errorf("got the challenge %q with %d, want Bearer with 401 only", challenge, got.code)
			}
			if strings.Contains(got.body, "read-token") || strings.Contains(got.body, "write-token") {
				t.Errorf("got %q, want no token in an answer", got.body)
			}
		})
	}
}

func TestReadyz_ReportsReason(t *testing.T) {
	url := startServer(t, web.Config{},
		&reporter{ready: errors.New("this node is 12 entries behind the leader")}, prometheus.NewRegistry())
	got := request(t, http.MethodGet, url+"/readyz", "")
	if got.code != http.StatusServiceUnavailable || !strings.Contains(got.body, "12 entries behind") {
		t.Errorf("got %d %q, want 503 and the reason", got.code, got.body)
	}
	if got := request(t, http.MethodGet, url+"/healthz", ""); got.code != http.StatusOK {
		t.Errorf("healthz: got %d, want 200: the process lives", got.code)
	}
}

func TestReadyz_IgnoresStoppedPipeline(t *testing.T) {
	url := startServer(t, web.Config{}, &reporter{status: exampleStatus()}, prometheus.NewRegistry())

	got := request(t, http.MethodGet, url+"/readyz", "")
	if got.code != http.StatusOK || got.body != "ready\n" {
		t.Errorf("got %d %q, want 200 ready", got.code, got.body)
	}
}

func lastError(what, fix string) api.LastError {
	return api.LastErrorOf(&kafkasync.Fault{What: what, Fix: fix})
}

func TestResponses_ForbidCachingAndSniffing(t *testing.T) {
	cfg := web.Config{Token: "write", ReadToken: "read"}
	node := startServer(t, cfg, &reporter{ready: errors.New("no leader")}, prometheus.NewRegistry())

	for _, c := range []struct {
		method, path, authorization string
		code                        int
	}{
		{http.MethodGet, "/healthz", "", http.StatusOK},
		{http.MethodGet, "/readyz", "", http.StatusServiceUnavailable},
		{http.MethodGet, "/api/status", "", http.StatusUnauthorized},
		{http.MethodGet, "/api/status", "Bearer read", http.StatusOK},
		{http.MethodGet, "/metrics", "Bearer read", http.StatusOK},
		{http.MethodGet, "/nothing", "Bearer read", http.StatusNotFound},
		{http.MethodPost, "/api/reload", "", http.StatusUnauthorized},
		{http.MethodPost, "/api/reload", "Bearer write", http.StatusBadRequest},
	} {
		got := request(t, c.method, node+c.path, c.authorization)
		if got.code != c.code || got.header.Get("Cache-Control") != "no-store" ||
			got.header.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("%s %s: got %d with %v, want %d with no-store and nosniff",
				c.method, c.path, got.code, got.header, c.code)
		}
	}
}
