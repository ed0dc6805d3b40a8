package health_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
)

const driversWords = "127.0.0.1:25036/bootstrap: Connect to ipv4#127.0.0.1:25036 failed: Connection refused (after 0ms in state CONNECT, 1 identical error(s) suppressed)"

func unreachable(risk, words string) error {
	return &kafkasync.Fault{
		What: "Kafka at 127.0.0.1:25036 is unreachable", Risk: risk, Err: errors.New(words),
		Fix: "start Kafka, or correct kafka.brokers, or let the connection through the firewall",
	}
}

// kafkaAway returns a status in which every component waits for Kafka, each with a different error
// message.
func kafkaAway() api.Status {
	late := api.LastErrorOf(unreachable("delay messages come late", "2/2 brokers are down")).WithPrefix("node b: ")
	return api.Status{
		Cluster: api.Cluster{ID: "6c1e", Leader: "a", Nodes: []api.Node{{ID: "a", Role: "leader", Address: "127.0.0.1:7490", Reachable: true}}},
		Pipelines: []api.Pipeline{
			{Name: "shop", State: "waiting", LagSeconds: 30, LastError: api.LastErrorOf(unreachable("", driversWords))},
			{Name: "billing", State: "waiting", LagSeconds: 30, LastError: api.LastErrorOf(fmt.Errorf("opening the sink: %w", unreachable("", "context deadline exceeded")))},
		},
		Delays: []api.Delay{{Topic: "products", DelayMS: 300000, LastError: late}},
		Stores: []api.Store{{Name: "search", Table: "public.products", State: api.StoreWaiting, Processes: 1, LastError: api.LastErrorOf(unreachable("", "timed out"))}},
	}
}

func TestEvaluate_PutsRootCauseInHeadlineAndRestOfErrorInDetail(t *testing.T) {
	for _, tt := range []struct{ what, fix, headline, detail string }{
		{"Kafka at k:9092 is unreachable: " + driversWords, "start it", "Kafka at k:9092 is unreachable", driversWords},
		{
			"node a: opening the log: connecting: the server refuses the password of role cdc: it is wrong: FATAL", "set it",
			"the server refuses the password of role cdc", "node a: opening the log: connecting: it is wrong: FATAL",
		},
		{"reading the log: read tcp 10.0.0.1:5432: connection reset", "", "reading the log failed", "read tcp 10.0.0.1:5432: connection reset"},
		{"ERROR: out of memory: 53200", "", "ERROR: out of memory", "53200"},
		{"something is wrong in the file: line 3", "mend it", "something is wrong in the file", "line 3"},
		{"billing has no key: none is unique", "add one", "billing has no key", "none is unique"},
		{`choosing columns: t has no column "a: b", which its rule (match: t) needs: 42703`, "mend it", `t has no column "a: b", which its rule (match: t) needs`, "choosing columns: 42703"},
		{"something is wrong under stores: in the file", "mend it", "something is wrong under stores: in the file", ""},
		{"inspecting the tables of touches: t has publish: false: no", "mend it", "t has publish: false", "inspecting the tables of touches: no"},
		{"closing", "", "closing", ""},
	} {
		s := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "waiting", LastError: lastError(tt.what, "", tt.fix)}}}
		if got := health.Evaluate(&s, time.Now()); got.Text != "Pipeline shop is waiting: "+tt.headline || got.Problems[0].Detail != tt.detail {
			t.Errorf("got %q and %q, want %q and %q", got.Text, got.Problems[0].Detail, tt.headline, tt.detail)
		}
	}
}

func TestEvaluate_MergesProblemsWithSameCause(t *testing.T) {
	s := kafkaAway()
	all := health.Evaluate(&s, time.Now()).Problems
	if len(all) != 1 {
		t.Fatalf("got %+v, want one problem", all)
	}
	got, also := all[0], []string{"pipeline billing", "store search", "the delay messages (due 5m after each change)"}
	if !slices.Equal(got.Also, also) || got.Risk != "delay messages come late" || got.Fix != s.Pipelines[0].Fault.Fix {
		t.Errorf("got %+v, want it also for %q, with every risk, and the fix once", got, also)
	}
}

func TestHealth_MergesPipelineAndTableErrorsAboutTheSameMissingColumn(t *testing.T) {
	const what, fix = `t has no column "a", which its rule (match: t) needs`, "correct the rule; or wait\nthen: kafkasync pipeline resume shop"
	s := api.Status{Pipelines: []api.Pipeline{{
		Name: "shop", State: "stopped", LastError: lastError("choosing the columns of t: "+what, "", fix),
		Uncovered: []api.UncapturedTable{api.NewUncapturedTable("t", &kafkasync.Fault{What: what, Fix: "correct the rule"})},
	}}}
	if got := health.Evaluate(&s, time.Now()).Problems; len(got) != 1 || got[0].What != "Pipeline shop has stopped: "+what || got[0].Fix != fix {
		t.Errorf("got %+v, want one problem, with its fix once", got)
	}
}

func TestProblem_MergeKeepsAllSuggestedRemedies(t *testing.T) {
	warned := func(name, fix string) api.Store {
		return api.Store{Name: name, Warnings: []kafkasync.Fault{{What: "changes of public.brands do not reach its documents", Fix: fix}}}
	}
	const one, other = "add:\n  - {table: a}", "add:\n  - {table: b}"
	if got := health.MergedStoreProblems([]api.Store{warned("a", one), warned("b", other), warned("c", one)}); len(got) != 1 || got[0].Fix != one+"\n"+other {
		t.Errorf("got %+v, want one problem with both fixes", got)
	}
	silent := lastError("it does not respond", "", "start it")
	s := api.Status{Cluster: api.Cluster{Nodes: []api.Node{{ID: "b", LastError: silent}, {ID: "c", LastError: silent}}}}
	if got := health.Evaluate(&s, time.Now()).Problems; len(got) != 2 {
		t.Errorf("got %+v, want a problem for each node", got)
	}
}

func TestEvaluate_ReportsLostDelayMessagesUntilAcknowledged(t *testing.T) {
	for acknowledged, want := range map[int64]string{
		0:  "12 delay messages (due 5m after each change) could not be sent, because Kafka had already deleted the original messages",
		9:  "3 delay messages (due 5m after each change) could not be sent, because Kafka had already deleted the original messages",
		12: "All is well: pipeline shop publishes every change",
	} {
		s := api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"public.t"}}},
			Delays:    []api.Delay{{Topic: "t", DelayMS: 300000, Lost: 12, Acknowledged: acknowledged}},
		}
		if got := health.Evaluate(&s, time.Now()).Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
