package main_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	main "github.com/kafkasync/kafkasync/cmd/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/dev/devstack/devtest"
	"github.com/kafkasync/kafkasync/internal/lib/faultkind"
	"github.com/kafkasync/kafkasync/internal/lib/handshake"
	"github.com/kafkasync/kafkasync/source"
)

// fixedNow is the current time for the tests that depend on it.
func fixedNow() time.Time { return time.Date(2026, 11, 21, 10, 30, 0, 250e6, time.UTC) }

// unhealthyStatus is a status with an example of everything. Its text does not depend on the time.
func unhealthyStatus() api.Status {
	due := time.Date(2024, 11, 21, 10, 30, 0, 0, time.UTC) // past
	return api.Status{
		Cluster: api.Cluster{ID: "6c1e", Leader: "a", Nodes: []api.Node{
			{ID: "a", Address: "10.0.0.1:7480", Raft: "10.0.0.1:7400", Role: "leader", Reachable: true},
			{
				ID: "bravo", Address: "10.0.0.2:7480", Raft: "10.0.0.2:7400",
				Role: "follower", Lag: 3, Reachable: true,
				LastError: lastError("its file does not mention public.t of pipeline shop, which is covered", "",
					"start it with the file of the others"),
			},
			{
				ID:   "c",
				Raft: "10.0.0.3:7400",
				Role: "follower",
				LastError: api.LastErrorOf(&kafkasync.Fault{
					Kind: faultkind.NodeSilent, What: "it does not respond", Err: errors.New("connection refused"),
					Fix: "start it, or see why it cannot be reached",
				}),
			},
		}},
		Pipelines: []api.Pipeline{
			{
				Name: "shop", State: "streaming", Holder: "a", Epoch: 7, Position: "7301/1/0/16B3748",
				LagBytes: 4096, LagSeconds: 0.25, Tables: []string{"public.products", "public.order_lines"},
				Uncaptured: []api.UncapturedTable{
					api.NewUncapturedTable("public.notes", &kafkasync.Fault{
						What: "public.notes cannot be published: it has no primary key",
						Fix:  "ALTER TABLE public.notes ADD PRIMARY KEY (id);",
					}),
				},
			},
			{
				Name:       "billing",
				State:      "stopped",
				Epoch:      2,
				LagBytes:   3 << 30,
				LagSeconds: 5400,
				LastError: lastError("the slot is gone: ERROR 42704",
					"changes since 0/16B3748", "kafkasync recover billing"),
			},
			{
				Name:       "audit",
				State:      "waiting",
				LagBytes:   -1,
				LagSeconds: -1,
				LastError:  lastError("dial tcp: refused", "", ""),
			},
		},
		Delays: []api.Delay{
			{Topic: "products", DelayMS: 300000, Waiting: 12, NextDue: &due, LateSeconds: 0.5},
			{Topic: "orders", DelayMS: 5000, LastError: lastError("dial tcp: refused", "", "")},
		},
		Gaps: []api.Gap{
			{
				Pipeline: "shop",
				Table:    "public.products",
				From:     "0/1",
				To:       "0/2",
				Cause:    "a lost slot",
				Fix:      "kafkasync backfill start shop",
			},
			{Pipeline: "shop", Table: "public.t", From: "0/1", Cause: "covered late"},
		},
		Notices: []api.Notice{{
			Pipeline: "shop", Table: "public.visits",
			Cause: "a partition with rows was detached or dropped", Since: fixedNow().Add(-time.Hour),
			Fix: "kafkasync backfill start shop --table public.visits",
		}},
		Repairs: []api.Repair{
			{
				Pipeline: "shop", Table: "public.orders", To: "0/3", Cause: "a lost slot",
				Rows: 1200, Ended: fixedNow().Add(-time.Hour), State: api.SentAgain,
			},
			{
				Pipeline: "shop", Table: "public.orders", To: "0/4", Cause: "a lost slot",
				Rows: 1200, Ended: fixedNow().Add(-time.Hour), State: api.SentAgain,
			},
			{
				Pipeline: "shop", Table: "public.people", To: "0/4", Cause: "a lost slot",
				Rows: 300, Ended: fixedNow().Add(-time.Minute), State: api.SentAgain,
			},
			{
				Pipeline: "shop", Table: "public.prices", To: "0/4", Cause: "a lost slot",
				Rows: 5, Ended: fixedNow().Add(-time.Minute), State: api.Healed,
			},
		},
	}
}

// serveNode starts a fake node, and returns its address.
func serveNode(t *testing.T, handler http.HandlerFunc) string {
	t.Helper()
	server := httptest.NewUnstartedServer(handler)
	ln, err := handshake.AcceptOn(t.Context(), server.Config, server.Listener, []string{"s3cret", "other"}, func(string) {})
	if err != nil {
		t.Fatal(err)
	}

	server.Listener = ln
	server.Start()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

func statusHandler(t *testing.T, s api.Status) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/status" {
			t.Errorf("got a request for %s, want /api/status", r.URL.Path)
		}
		if err := json.NewEncoder(w).Encode(diagnosistest.Status(s)); err != nil {
			t.Errorf("answering: %v", err)
		}
	}
}

// delayedStatus is a status with several delays: one whose delayer fails, one with a failing topic, and
// one that has just started.
func delayedStatus() api.Status {
	in := func(d time.Duration) *time.Time {
		at := fixedNow().Add(d)
		return &at
	}
	refused := lastError(
		"the consumer group kafkasync-delayer-3600000 may not be used: Broker: Group authorization failed",
		"nothing: the topics keep the delay messages for 7d", "allow READ on this group")
	another := lastError("the topic invoices is another one than before: it was deleted and created again",
		"1200 delay messages that the old one held", "")

	return api.Status{
		Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"public.products"}}},
		Delays: []api.Delay{
			{Topic: "products", DelayMS: 300000, Waiting: 250000, NextDue: in(-12 * time.Second), LateSeconds: 12},
			{
				Topic:     "products",
				DelayMS:   3600000,
				Waiting:   1204,
				NextDue:   in(41*time.Minute + 6*time.Second + 1),
				LastError: refused,
			},
			{Topic: "order_lines", DelayMS: 300000, Waiting: 812, NextDue: in(4*time.Minute + 12*time.Second)},
			{Topic: "customers", DelayMS: 300000, Deserted: true},
			{
				Topic:     "invoices",
				DelayMS:   300000,
				Waiting:   3,
				NextDue:   in(time.Millisecond),
				Lost:      1200,
				LastError: another,
			},
			{Topic: "prices", DelayMS: 3600000, Waiting: 1, NextDue: in(0), LastError: refused},
			{Topic: "audit", DelayMS: 36 * 3600000, Waiting: 1000000, NextDue: in(29*time.Hour + time.Minute)},
			{Topic: "sessions", DelayMS: 36 * 3600000, Waiting: 17, NextDue: in(90*time.Minute - time.Second)},
			{Topic: "ticks", DelayMS: 1500, Waiting: -1},
		},
	}
}

// firstStartStatus is the status of a healthy single node during the initial snapshot.
func firstStartStatus() api.Status {
	return api.Status{
		Cluster: api.Cluster{
			ID:     "6c1e",
			Leader: "a",
			Nodes:  []api.Node{{ID: "a", Role: "leader", Address: "127.0.0.1:7480", Reachable: true}},
		},
		Pipelines: []api.Pipeline{{
			Name:     "shop",
			State:    "streaming",
			Holder:   "a",
			Position: "7301/1/0/16B3748",
			Tables:   []string{"public.orders", "public.products"},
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

// kafkaDownStatus is a status in which a pipeline, a delay and a store wait for Kafka. The store also
// lacks a rule.
func kafkaDownStatus() api.Status {
	away := func(words string) api.LastError {
		return lastError("Kafka at k:9092 is unreachable: "+words, "", "start Kafka")
	}
	s := firstStartStatus()
	s.Gaps, s.Backfills, s.ConsumersKnown = nil, nil, false
	s.Pipelines[0].State = "waiting"
	s.Pipelines[0].LastError = away("k:9092/bootstrap: Connect to ipv4#10.0.0.9:9092 failed")
	s.Delays = []api.Delay{{Topic: "products", DelayMS: 300000, Waiting: -1, LastError: away("2/2 brokers are down")}}
	s.Stores = []api.Store{{
		Name: "search", Table: "public.products", State: api.StoreWaiting, Processes: 1, LastError: away("timed out"),
		StaleSeconds: 46, StaleBoundSeconds: 60, StaleStage: api.StageLog,
		Warnings: []kafkasync.Fault{{
			What: "changes of public.brands do not reach its documents",
			Fix: "add to the tables of the pipeline:\n- match: public.brands\n  publish: false\n  touches:\n" +
				"    - {table: public.products}",
		}},
	}}
	return s
}

func TestStatus_TextMatchesGoldenFiles(t *testing.T) {
	for name, s := range map[string]api.Status{
		"status.txt": unhealthyStatus(), "status_delays.txt": delayedStatus(), "status_empty.txt": {},
		"status_first.txt": firstStartStatus(), "status_away.txt": kafkaDownStatus(),
	} {
		var out bytes.Buffer
		if err := main.WriteStatus(&out, *diagnosistest.Status(s), false, fixedNow()); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		checkGolden(t, name, out.String())
	}
}

func TestStatus_HeadlineSaysWhetherClusterHasQuorum(t *testing.T) {
	nodes := func(roles ...string) (all []api.Node) {
		for i, role := range roles {
			role, away := strings.CutSuffix(role, " away")
			all = append(all, api.Node{ID: string(rune('a' + i)), Role: role, Reachable: !away, Lag: uint64(i)})
		}
		return all
	}

	for _, tt := range []struct {
		c    api.Cluster
		want string
	}{
		{api.Cluster{Leader: "a", Nodes: nodes("leader", "follower", "follower")}, ", leader a\n"},
		{
			api.Cluster{Leader: "a", Nodes: nodes("leader", "follower", "follower away")},
			", leader a, 1 of 3 nodes unreachable: c\n",
		},
		{
			api.Cluster{Nodes: nodes("follower away", "candidate", "follower")},
			", no leader, 1 of 3 nodes unreachable: a\n",
		},
		{
			api.Cluster{Nodes: nodes("follower away", "candidate", "follower away")},
			", no leader, no majority, 2 of 3 nodes unreachable: a, c\n",
		},
		{
			api.Cluster{Nodes: nodes("follower away", "follower", "follower", "learner away", "awaited away")},
			", no leader, 3 of 5 nodes unreachable: a, d, e\n",
		},
		{api.Cluster{Nodes: nodes("starting")}, ", no leader\n"},
		{
			api.Cluster{Nodes: nodes("follower", "candidate", "follower away")},
			"b     candidate  at least 1   not known\n",
		},
		{
			api.Cluster{Nodes: nodes("follower", "candidate", "follower away")},
			"a     follower   not known    not known\n",
		},
	} {
		var out bytes.Buffer
		if err := main.WriteStatus(&out, api.Status{Cluster: tt.c}, false, fixedNow()); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(out.String(), tt.want) {
			t.Errorf("got %s, want %q in it", out.String(), tt.want)
		}
	}
}

// Every table has a topic and the default delay, unless its rule says otherwise.
func TestStatus_DelayTableShowsOnlyThe20WorstTopics(t *testing.T) {
	next := fixedNow().Add(time.Minute)
	var s api.Status
	for i := range 2000 {
		s.Delays = append(s.Delays, api.Delay{
			Topic: fmt.Sprintf("t%d", i), DelayMS: 300000, Waiting: 1,
			NextDue: &next, LastError: lastError("Kafka is away", "", "start it"),
		})
	}
	s.Delays[100].Waiting = 500
	s.Delays[200].Lost = 7
	s.Delays[300].LateSeconds = 2

	var out bytes.Buffer
	if err := main.WriteStatus(&out, s, false, fixedNow()); err != nil {
		t.Fatal(err)
	}

	var topics []string
	for line := range strings.Lines(out.String()) {
		if name, _, ok := strings.Cut(line, "  "); ok && strings.HasPrefix(name, "t") {
			topics = append(topics, name)
		}
	}
	if len(topics) != 20 || strings.Join(topics[17:], " ") != "t100 t200 t300" {
		t.Errorf("got the topics %s, want 20, at their end the three that differ", topics)
	}

	for _, want := range []string{
		"and 1980 more  5m     1,980 ", "Kafka is away",
		"The delay messages (due 5m after each change) are blocked: Kafka is away\n  to fix: start it\n",
	} {
		if strings.Count(out.String(), want) != 1 {
			t.Errorf("got %s, want %q in it once", out.String(), want)
		}
	}
}

// A recovery records a gap for each table; thousands of them would bury the rest of the status.
func TestStatus_StaysShortWithThousandsOfTables(t *testing.T) {
	s := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "streaming"}}}
	for i := range 2000 {
		table := fmt.Sprintf("public.t%d", i)
		s.Pipelines[0].Tables = append(s.Pipelines[0].Tables, table)
		s.Gaps = append(s.Gaps, api.Gap{
			Pipeline: "shop", Table: table, From: "0/1", To: "0/2", Cause: "a lost slot", Fix: "refresh " + table,
		})
		s.Gaps = append(s.Gaps, api.Gap{
			Pipeline: "shop", Table: table, From: "0/4", To: "0/5", Cause: "a purged log", Closing: true,
		})
	}
	s.Gaps = append(s.Gaps, api.Gap{Pipeline: "shop", Table: "public.late", To: "0/3", Cause: "covered late"})

	var out bytes.Buffer
	if err := main.WriteStatus(&out, s, false, fixedNow()); err != nil {
		t.Fatal(err)
	}

	for _, want := range []string{
		"public.t99 and 1900 more\n", "refresh public.t19\n", "and 1,980 more", "public.late",
		"public.t19 ", "and 1980 more", "'kafkasync status --json' lists every gap",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("got %s, want %q in it", out.String(), want)
		}
	}
	if got := strings.Count(out.String(), "\n"); got > 70 {
		t.Errorf("got %d lines, want at most 70", got)
	}
}

func TestStatus_ExplainsMissedChangesOnlyOnce(t *testing.T) {
	for _, closing := range []bool{false, true} {
		s := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "streaming"}}, Gaps: []api.Gap{
			{
				Pipeline: "shop", Table: "public.a", From: "0/1", To: "0/2",
				Cause: "a lost slot", Fix: "send it again", Closing: closing,
			},
		}}

		var out bytes.Buffer
		if err := main.WriteStatus(&out, s, false, fixedNow()); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"public.a", "0/1", "0/2", "a lost slot", "send it again"} {
			if strings.Count(out.String(), want) != 1 {
				t.Errorf("got %s, want %q in it once", out.String(), want)
			}
		}
	}
}

func TestStatus_QueriesNode(t *testing.T) {
	got := runCommand(t.Context(), "status", "--address", serveNode(t, statusHandler(t, unhealthyStatus())))
	if got.exit != 0 || got.stderr != "" {
		t.Errorf("got exit %d and %q, want success", got.exit, got.stderr)
	}
	checkGolden(t, "status.txt", got.stdout)
}

func TestStatus_JSONFlagPrintsServerResponseUnchanged(t *testing.T) {
	const newer = `{"cluster": {"id": "x"}, "pipelines": [], "delays": [], "gaps": [], "later": 1}`
	address := serveNode(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(newer)) })
	got := runCommand(t.Context(), "status", "--json", "--address", address)
	if got.exit != 0 || got.stdout != newer+"\n" {
		t.Errorf("got %+v, want %s", got, newer)
	}
}

func TestStatus_WithoutNodeExplainsHowToStartOne(t *testing.T) {
	t.Chdir(t.TempDir())
	address := devtest.FreeAddress(t)
	byFile := configFile(t, "http: {listen: '"+address+"'}")

	for _, args := range [][]string{{"--address", address}, {"-c", byFile}, {"-c", byFile, "--json"}} {
		got := runCommand(t.Context(), append([]string{"status"}, args...)...)
		if got.exit != 1 || got.stdout != "" {
			t.Errorf("%s: got exit %d and stdout %q, want 1 and nothing", args, got.exit, got.stdout)
		}
		for _, want := range []string{
			"no node responds at " + address + ": ", "\n  to fix: start a node with 'kafkasync run'",
		} {
			if strings.Count(got.stderr, want) != 1 {
				t.Errorf("%s: got %q, want %q once", args, got.stderr, want)
			}
		}
	}
}

func TestStatus_RejectsInvalidResponse(t *testing.T) {
	tests := []struct {
		name   string
		answer http.HandlerFunc
		want   string
	}{
		{
			"not a node", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("<html>")) },
			"is not a kafkasync node",
		},
		{
			"an error", func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "see the log", 500) },
			"to /api/status?tables=summary with HTTP 500 Internal Server Error: see the log",
		},
		{
			"a redirect",
			func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, "/elsewhere", http.StatusFound) },
			"302 Found",
		},
		{"a token wanted", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(401) }, "set http.read_token"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := runCommand(t.Context(), "status", "--address", serveNode(t, tt.answer))
			if got.exit != 1 || got.stdout != "" || !strings.Contains(got.stderr, tt.want) {
				t.Errorf("got %+v, want exit 1 and %q", got, tt.want)
			}
		})
	}
}

func TestStatus_SendsReadToken(t *testing.T) {
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); got != "Bearer s3cret" {
			t.Errorf("Authorization: got %q, want the read token", got)
		}
		statusHandler(t, unhealthyStatus())(w, r)
	})

	path := configFile(t, "http: {listen: '"+address+"', token: other, read_token: s3cret}")
	if got := runCommand(t.Context(), "status", "-c", path); got.exit != 0 {
		t.Errorf("got %+v, want success", got)
	}
}

func TestStatusWatch_SurvivesNodeOutage(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var asked atomic.Int32
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		switch asked.Add(1) {
		case 1:
			http.Error(w, "restarting", http.StatusServiceUnavailable)
		case 2:
			statusHandler(t, unhealthyStatus())(w, r)
		default:
			interrupt()
		}
	})

	got := runCommand(ctx, "status", "--watch", "--json", "--address", address)
	if got.exit != 0 || got.stderr != "" {
		t.Errorf("got exit %d and %q, want success when interrupted", got.exit, got.stderr)
	}

	lines := strings.Split(strings.TrimSuffix(got.stdout, "\n"), "\n")
	if len(lines) != 2 || !strings.Contains(lines[0], "restarting") || !strings.Contains(lines[1], `"id":"6c1e"`) {
		t.Errorf("got %q, want a line with the error and one with the status", lines)
	}
}

func TestStatusWatch_AppendsUpdatesWhenPiped(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var asked atomic.Int32
	address := serveNode(t, func(w http.ResponseWriter, r *http.Request) {
		if asked.Add(1) > 1 {
			interrupt()
			return
		}
		statusHandler(t, unhealthyStatus())(w, r)
	})

	got := runCommand(ctx, "status", "--watch", "--address", address)
	when, rest, _ := strings.Cut(got.stdout, "\n")
	if _, err := time.Parse(time.TimeOnly, when); err != nil || got.exit != 0 {
		t.Errorf("got exit %d and the first line %q, want success and the time", got.exit, when)
	}
	checkGolden(t, "status.txt", rest)
}

// lastError returns a fault. What follows the first colon of a fault with advice is a server's error.
func lastError(what, risk, fix string) api.LastError {
	fault := &kafkasync.Fault{What: what, Risk: risk, Fix: fix}
	if own, servers, found := strings.Cut(what, ": "); found && risk+fix != "" {
		fault.What = own
		fault.Err = errors.New(servers)
	}
	return api.LastErrorOf(fault)
}
