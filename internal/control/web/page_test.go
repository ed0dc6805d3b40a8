package web_test

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/web"
	"github.com/kafkasync/kafkasync/source"
)

// pageAt returns a page of a node with this state, as an operator sees it who has logged in.
func pageAt(t *testing.T, path string, r *reporter) answer {
	t.Helper()
	url := startServer(t, web.Config{Token: "s3cret"}, r, prometheus.NewRegistry())

	got := request(t, http.MethodGet, url+path, basicAuth("s3cret"))
	if got.code != http.StatusOK || got.header.Get("Content-Type") != "text/html; charset=utf-8" {
		t.Fatalf("%s: got %d %s, want 200 text/html", path, got.code, got.header.Get("Content-Type"))
	}
	return got
}

// between returns the text between the first start and the next end after it.
func between(t *testing.T, text, start, end string) string {
	t.Helper()
	_, rest, ok := strings.Cut(text, start)
	if !ok {
		t.Fatalf("%q is not in the page", start)
	}
	inner, _, ok := strings.Cut(rest, end)
	if !ok {
		t.Fatalf("%q does not follow %q in the page", end, start)
	}
	return inner
}

// textOf returns the visible text of an HTML fragment.
func textOf(html string) string {
	html = regexp.MustCompile(`<[^>]*>`).ReplaceAllString(html, " ")
	unescape := strings.NewReplacer("&#34;", `"`, "&#39;", "'", "&lt;", "<", "&gt;", ">", "&#43;", "+")
	return unescape.Replace(strings.Join(strings.Fields(html), " "))
}

func TestPage_ShowsTopProblemFirst(t *testing.T) {
	body := pageAt(t, "/", &reporter{status: exampleStatus()}).body
	_, main, _ := strings.Cut(body, "<main>")
	const want = `Pipeline billing has stopped: the replication slot kafkasync_shop does not exist ` +
		`ERROR: replication slot "kafkasync_shop" does not exist <42704>` +
		` At risk changes since 0/16B3748 To fix kafkasync recover shop --new-slot --accept-gap`
	if got := textOf(main); !strings.HasPrefix(got, want) {
		t.Errorf("got the text %q, want it to begin with %q", got, want)
	}

	for _, section := range []struct{ id, want string }{
		{"problems", "Node c: the node does not answer: connection refused"},
		{"pipelines", "streaming on node a"},
		{"pipelines", "is publishing the rows of public.products: 1,500 of about 20,000 rows"},
		{"consumers", "indexer 1,250 10.5 min is not running largest lag: 1,200 in topic products"},
		{"repairs", "public.orders of pipeline shop, 1,200 rows: the slot was lost. All consumers have read them."},
		{"delays", "5m 12"},
		{"nodes", "b follower 10.0.0.2:7480 3"},
	} {
		got := textOf(between(t, body, `<section id="`+section.id+`"`, "</section>"))
		if !strings.Contains(got, section.want) {
			t.Errorf("%s: got %q, want %q in it", section.id, got, section.want)
		}
	}
}

// firstStartStatus is the status of a healthy single node during the initial snapshot.
func firstStartStatus() api.Status {
	return api.Status{
		Cluster: api.Cluster{
			ID:     "6c1e",
			Leader: "a",
			Nodes:  []api.Node{{ID: "a", Role: "leader", Address: "127.0.0.1:7490", Reachable: true}},
		},
		Pipelines: []api.Pipeline{{
			Name: "shop", State: "streaming", Position: "7301/1/0/16B3748",
			Tables:      []string{"public.categories", "public.orders", "public.products"},
			Topics:      map[string]string{"public.orders": "orders", "public.products": "products"},
			TouchesOnly: map[string][]string{"public.categories": {"public.products"}},
		}},
		Gaps: []api.Gap{
			{Pipeline: "shop", Table: "public.orders", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot, Closing: true},
			{Pipeline: "shop", Table: "public.products", Kind: source.GapInitial, Cause: source.CauseInitialSnapshot, Closing: true},
		},
		Backfills: []api.Backfill{{
			ID: 1, Pipeline: "shop", Table: "public.products", Why: "gap",
			FirstFill: true, State: "running", Rows: 5, Total: 20,
		}},
		ConsumersKnown: true,
	}
}

func TestPage_ShowsInitialLoadAsProgressAndHidesRaftDetailsWhileHealthy(t *testing.T) {
	silent := firstStartStatus()
	silent.Cluster.Nodes = append(silent.Cluster.Nodes, api.Node{ID: "b"})

	for name, tt := range map[string]struct {
		status     api.Status
		path       string
		has, lacks []string
	}{
		"a first start": {
			firstStartStatus(), "/",
			[]string{
				"public.products: 5 of about 20 rows",
				"will publish the rows of public.orders", "No consumer group has started",
			},
			[]string{source.CauseInitialSnapshot, "16B3748", "6c1e", "Raft entries behind"},
		},
		"its tables": {
			firstStartStatus(), "/tables",
			[]string{
				"public.categories shop not known each change publishes the ids of related rows in public.products",
				"public.orders shop not known published to orders",
			},
			[]string{"were not published"},
		},
		"a silent node": {silent, "/", []string{"6c1e", "Raft entries behind"}, nil},
		"Kafka is away": {
			kafkaDownStatus(), "/",
			[]string{"Consumers Unknown", "Also affects pipeline billing"},
			[]string{"No consumer group"},
		},
	} {
		got := textOf(between(t, pageAt(t, tt.path, &reporter{status: tt.status}).body, "<main>", "</main>"))
		for _, part := range append(tt.has, tt.lacks...) {
			if want := slices.Contains(tt.has, part); strings.Contains(got, part) != want {
				t.Errorf("%s: got %q; %q in it: want %t", name, got, part, want)
			}
		}
	}
}

func TestPage_CountsTableWithSeveralGapsOnce(t *testing.T) {
	status := firstStartStatus()
	for i := range 40 {
		status.Gaps = append(status.Gaps, api.Gap{
			Pipeline: "shop", Table: fmt.Sprint("public.t", i%20), Cause: "the slot was lost", Closing: true,
		})
	}

	got := textOf(pageAt(t, "/", &reporter{status: status}).body)
	if want := "public.t2 and 17 more of pipeline shop"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
}

func TestPage_LoadsNoExternalResources(t *testing.T) {
	for _, path := range []string{"/", "/tables", "/events"} {
		body := pageAt(t, path, &reporter{status: exampleStatus()}).body
		body = strings.Replace(body, between(t, body, `<p id="other-nodes">`, "</p>"), "", 1) // mere links

		found := regexp.MustCompile(`(?i)\w+://|src=|@import|(?-i:url)\(|(href|action)="/`).FindString(body)
		if found != "" {
			t.Errorf("%s: got the reference %q, want only relative ones", path, found)
		}
	}
}

func TestPage_CSPAllowsOnlyOwnScriptAndStyle(t *testing.T) {
	got := pageAt(t, "/", &reporter{status: exampleStatus()})
	policy := got.header.Get("Content-Security-Policy")
	if !strings.HasPrefix(policy, "default-src 'none';") || strings.Contains(policy, "unsafe") {
		t.Errorf("got the policy %q, want everything closed by default", policy)
	}

	// A hash of anything but the exact text would leave the page without its style or its script.
	for directive, text := range map[string]string{
		"style-src":  between(t, got.body, "<style>", "</style>"),
		"script-src": between(t, got.body, "<script>", "</script>"),
	} {
		sum := sha256.Sum256([]byte(text))
		want := directive + " 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
		if !strings.Contains(policy, want) {
			t.Errorf("got the policy %q, want it to contain %q", policy, want)
		}
	}
}

func TestPage_EscapesMarkupInNames(t *testing.T) {
	const evil = `"></title></script><script>alert(1)</script><!--`
	s := api.Status{
		Pipelines: []api.Pipeline{{Name: evil, LastError: lastError(evil, ""), Tables: []string{evil}}},
		Consumers: []api.Consumer{{Group: evil, DeadLetters: []api.DeadLetters{{Topic: evil, Open: 1}}}},
		Backfills: []api.Backfill{{Table: evil, Where: evil, For: evil, State: "running"}},

		WithheldDeletes: []api.WithheldDeletes{{ID: evil, Tables: []string{evil}, Why: evil}},

		Stores: []api.Store{{Name: "search", Kind: evil, Table: evil, StaleStage: evil}},
	}
	events := []api.Event{{Kind: evil, Store: "search", Text: evil}}

	for _, path := range []string{
		"/", "/tables", "/tables?q=%22%3E%3Cscript%3Ealert(1)", "/store?name=search", "/events",
		"/consumers", "/consumer?name=" + url.QueryEscape(evil), "/backfills", "/deletes",
	} {
		body := pageAt(t, path, &reporter{status: s, events: events, letters: []api.DeadLetter{{Key: evil, Error: evil}}}).body
		if strings.Contains(body, "<script>alert") || strings.Contains(body, "<!--") {
			t.Errorf("%s: got a name as HTML, want it escaped", path)
		}
	}
}

func TestCharts_ShowLastHour(t *testing.T) {
	var shop string
	// again if a minute ended meanwhile
	for now := (time.Time{}); !now.Equal(time.Now().UTC().Truncate(time.Minute)); {
		now = time.Now().UTC().Truncate(time.Minute)
		minute := func(ago int, messages uint64, lag float64) api.Minute {
			return api.Minute{
				Start: now.Add(-time.Duration(ago) * time.Minute), Messages: messages, Seconds: 60, Lag: lag,
			}
		}
		r := &reporter{status: exampleStatus(), hours: map[string][]api.Minute{"shop": {
			minute(90, 1e9, 1e9), // older than the chart
			minute(40, 6000, 0), minute(39, 120_000, 90), minute(2, 0, 0),
		}}}
		shop = between(t, pageAt(t, "/", r).body, "<article>", "</article>")
	}

	for _, want := range []string{
		"<title>40 min ago: 100 messages/s</title>",
		"<title>39 min ago: 2,000 messages/s</title>", "<title>2 min ago: 0 messages/s</title>",
		"peak 2,000 messages/s", "<title>39 min ago: 1.5 min</title>",
		"peak 1.5 min", "<span>1 h ago</span><span>30 min</span><span>now</span>",
	} {
		if !strings.Contains(shop, want) {
			t.Errorf("got %s, want %q in it", shop, want)
		}
	}
	if got := strings.Count(shop, "<rect"); got != 6 {
		t.Errorf("got %d bars, want one for each known minute of two charts, 6", got)
	}
}

func TestCharts_DrawTinyLagAsLowestBar(t *testing.T) {
	r := &reporter{
		status: firstStartStatus(),
		hours:  map[string][]api.Minute{"shop": {{Start: time.Now().Truncate(time.Minute), Lag: 0.01}}},
	}
	if got := between(t, pageAt(t, "/", r).body, "<rect", ">"); !strings.HasSuffix(got, `height="0.5"`) {
		t.Errorf("got the bar %s, want the lowest", got)
	}
}

func TestPage_StaysCompactWithThousandsOfTables(t *testing.T) {
	s := exampleStatus()
	for i := range 10_000 {
		s.Pipelines[0].Tables = append(s.Pipelines[0].Tables, fmt.Sprintf("app.t%05d", i))
		s.Delays = append(s.Delays, api.Delay{Topic: fmt.Sprintf("t%05d", i), DelayMS: 300000})
		s.Gaps = append(s.Gaps, api.Gap{
			Pipeline: "shop", Table: fmt.Sprintf("app.t%05d", i), Cause: "a lost slot", Closing: true,
		})
		s.Backfills = append(s.Backfills, api.Backfill{
			ID:       uint64(10 + i),
			Pipeline: "shop",
			Table:    fmt.Sprintf("app.t%05d", i),
			State:    "running",
			Why:      "gap",
			Total:    -1,
		})
	}

	r := &reporter{status: s}
	body := pageAt(t, "/", r).body
	if len(body) > 64<<10 {
		t.Errorf("got a page of %d bytes, want at most 64 KiB", len(body))
	}
	for _, want := range []string{"10,002 tables", "will then publish the rows of 9,998 more tables"} {
		if !strings.Contains(textOf(body), want) {
			t.Errorf("got %s, want %q in it", textOf(body), want)
		}
	}

	for _, tt := range []struct {
		query string
		found string // the first line
		first string // table
		count int
	}{
		{"", "10,004 tables, 1 to 200", "public.invoices", 200}, // it has a gap that nobody closes
		{"?page=2", "10,004 tables, 201 to 400", "app.t00198", 200},
		{"?page=99999", "10,004 tables, 10,001 to 10,004", "app.t09998", 4},
		{"?q=+T0999+9", "10 tables", "app.t09990", 10},
		{"?q=public&pipeline=shop", "3 tables", "public.notes", 3},
		{"?q=nothing", "0 tables", "", 0},
	} {
		found := between(t, pageAt(t, "/tables"+tt.query, r).body, `<section id="found">`, "</section>")
		if got := textOf(between(t, found, "<p", "</p>")); !strings.HasSuffix(got, tt.found) {
			t.Errorf("%s: got %q, want %q", tt.query, got, tt.found)
		}

		rows := strings.Split(found, `<tr><th scope="row" class="code">`)[1:]
		if tt.first != "" && (len(rows) == 0 || !strings.HasPrefix(rows[0], tt.first+"<")) {
			t.Errorf("%s: got %d rows, want %s first", tt.query, len(rows), tt.first)
		}
		if tt.count > 0 && len(rows) != tt.count {
			t.Errorf("%s: got %d rows, want %d", tt.query, len(rows), tt.count)
		}
	}
}

func TestTablesPage_ShowsRatesAndSortsByThem(t *testing.T) {
	for query, want := range map[string]string{
		"": "public.brands shop 0 published public.customers shop 75 published public.orders shop 38 " +
			"published public.products shop 0.5 published",
		"?sort=rate": "public.customers shop 75 published public.orders shop 38 published public.products shop 0.5 " +
			"published public.brands shop 0 published",
	} {
		got := textOf(between(t, pageAt(t, "/tables"+query, healthyStores(3)).body, "<tbody>", "</tbody>"))
		if got != want {
			t.Errorf("%q: got %q, want %q", query, got, want)
		}
	}
}

// kafkaDownStatus is a status in which two pipelines and a store wait for Kafka.
func kafkaDownStatus() api.Status {
	away := lastError("Kafka at 127.0.0.1:25036 is unreachable", "start Kafka, or correct kafka.brokers")
	return api.Status{
		Cluster: api.Cluster{
			ID:     "6c1e",
			Leader: "a",
			Nodes:  []api.Node{{ID: "a", Role: "leader", Address: "127.0.0.1:7490", Reachable: true}},
		},
		Pipelines: []api.Pipeline{
			{Name: "shop", State: "waiting", LagSeconds: 30, LastError: away},
			{Name: "billing", State: "waiting", LagSeconds: 30, LastError: away.Of("node a")},
		},
		Stores: []api.Store{{
			Name: "search", Table: "public.products", State: api.StoreWaiting, Processes: 1, LastError: away,
		}},
	}
}
