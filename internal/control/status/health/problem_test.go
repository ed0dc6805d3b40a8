package health_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/source"
)

const driverError = "127.0.0.1:25036/bootstrap: Connect to ipv4#127.0.0.1:25036 failed: " +
	"Connection refused (after 0ms in state CONNECT, 1 identical error(s) suppressed)"

func unreachable(risk, words string) error {
	return &kafkasync.Fault{
		What: "Kafka at 127.0.0.1:25036 is unreachable", Risk: risk, Err: errors.New(words),
		Fix: "start Kafka, or correct kafka.brokers, or let the connection through the firewall",
	}
}

// kafkaDownStatus returns a status in which every component waits for Kafka, each with a different error
// message.
func kafkaDownStatus() api.Status {
	late := api.LastErrorOf(unreachable("delay messages come late", "2/2 brokers are down")).Of("node b")
	return api.Status{
		Cluster: api.Cluster{
			ID:     "6c1e",
			Leader: "a",
			Nodes:  []api.Node{{ID: "a", Role: "leader", Address: "127.0.0.1:7490", Reachable: true}},
		},
		Pipelines: []api.Pipeline{
			{Name: "shop", State: "waiting", LagSeconds: 30, LastError: api.LastErrorOf(unreachable("", driverError))},
			{
				Name:       "billing",
				State:      "waiting",
				LagSeconds: 30,
				LastError: api.LastErrorOf(fmt.Errorf("opening the sink: %w",
					unreachable("", "context deadline exceeded"))),
			},
		},
		Delays: []api.Delay{{Topic: "products", DelayMS: 300000, LastError: late}},
		Stores: []api.Store{{
			Name:      "search",
			Table:     "public.products",
			State:     api.StoreWaiting,
			Processes: 1,
			LastError: api.LastErrorOf(unreachable("", "timed out")),
		}},
	}
}

func TestEvaluate_PutsRootCauseInHeadlineAndRestOfErrorInDetail(t *testing.T) {
	fault := func(what string) error { return &kafkasync.Fault{What: what, Fix: "repair it"} }
	during := func(operation string, err error) error { return fmt.Errorf("%s: %w", operation, err) }
	of := api.LastErrorOf
	refused := &kafkasync.Fault{
		What: "the server refuses the password of role cdc", Err: errors.New("FATAL"), Fix: "set it",
	}

	for _, tt := range []struct {
		err              api.LastError
		headline, detail string
	}{
		{of(unreachable("", driverError)), "Kafka at 127.0.0.1:25036 is unreachable", driverError},
		{
			of(during("opening the log", during("connecting", refused))).Of("node a"),
			"the server refuses the password of role cdc", "node a: opening the log: connecting: FATAL",
		},
		{
			of(during("reading the log", errors.New("read tcp 10.0.0.1:5432: connection reset"))),
			"reading the log failed", "read tcp 10.0.0.1:5432: connection reset",
		},
		{
			of(during("the first step of the load", fault("the table is gone"))),
			"the table is gone", "the first step of the load",
		},
		// Only a fault's fields divide its text.
		{of(errors.New("ERROR: out of memory: 53200")), "ERROR: out of memory: 53200", ""},
		{of(fault("something is wrong under stores: in the file")), "something is wrong under stores: in the file", ""},
		{
			of(during("inspecting the tables of touches", fault("t has publish: false"))),
			"t has publish: false", "inspecting the tables of touches",
		},
		{of(errors.New("closing")), "closing", ""},
	} {
		var sent api.LastError
		if text, err := json.Marshal(tt.err); err != nil || json.Unmarshal(text, &sent) != nil {
			t.Fatalf("got %s and %v, want JSON", text, err)
		}

		s := api.Status{Pipelines: []api.Pipeline{{Name: "shop", State: "waiting", LastError: sent}}}
		got := health.Evaluate(diagnosistest.Status(s), time.Now())
		if got.Text != "Pipeline shop is waiting: "+tt.headline || got.Problems[0].Detail != tt.detail {
			t.Errorf("got %q and %q, want %q and %q", got.Text, got.Problems[0].Detail, tt.headline, tt.detail)
		}
	}
}

func TestEvaluate_MergesProblemsWithSameCause(t *testing.T) {
	s := kafkaDownStatus()
	all := health.Evaluate(diagnosistest.Status(s), time.Now()).Problems
	if len(all) != 1 {
		t.Fatalf("got %+v, want one problem", all)
	}

	got := all[0]
	also := []string{"pipeline billing", "store search", "the delay messages (due 5m after each change)"}
	const risk = "the documents of store search may not be updated until this is fixed; delay messages come late"
	if !slices.Equal(got.Also, also) || got.Risk != risk || got.Fix != s.Pipelines[0].Fault.Fix {
		t.Errorf("got %+v, want it also for %q, with every risk, and the fix once", got, also)
	}
}

func TestHealth_MergesPipelineAndTableErrorsAboutTheSameMissingColumn(t *testing.T) {
	const what = `t has no column "a", which its rule (match: t) needs`
	const fix = "correct the rule; or wait\nthen: kafkasync pipeline resume shop"
	s := api.Status{Pipelines: []api.Pipeline{{
		Name: "shop", State: "stopped",
		LastError: api.LastErrorOf(fmt.Errorf("choosing the columns of t: %w", &kafkasync.Fault{What: what, Fix: fix})),
		Uncaptured: []api.UncapturedTable{
			api.NewUncapturedTable("t", &kafkasync.Fault{What: what, Fix: "correct the rule"}),
		},
	}}}

	got := health.Evaluate(diagnosistest.Status(s), time.Now()).Problems
	if len(got) != 1 || got[0].What != "Pipeline shop has stopped: "+what || got[0].Fix != fix {
		t.Errorf("got %+v, want one problem, with its fix once", got)
	}
}

func TestStoreProblems_OmitTableThatOnlyItsRuleMisses(t *testing.T) {
	fault := &kafkasync.Fault{What: "no change is published"}
	for why, want := range map[error]int{fault: 1, source.RulesOnlyError{Err: fault}: 0} {
		got := health.StoreProblems(diagnosistest.Status(api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", Uncaptured: []api.UncapturedTable{api.NewUncapturedTable("t", why)}}},
			Stores:    []api.Store{{Name: "docs", Pipeline: "shop", Table: "t"}},
		}))
		if len(got) != want {
			t.Errorf("%T: got %+v, want %d problems", why, got, want)
		}
	}
}

func TestProblem_MergeKeepsAllSuggestedRemedies(t *testing.T) {
	warned := func(name, fix string) api.Store {
		return api.Store{
			Name:     name,
			Warnings: []kafkasync.Fault{{What: "changes of public.brands do not reach its documents", Fix: fix}},
		}
	}
	const one, other = "add:\n  - {table: a}", "add:\n  - {table: b}"
	got := health.StoreProblems(diagnosistest.Status(api.Status{
		Stores: []api.Store{warned("a", one), warned("b", other), warned("c", one)},
	}))
	if len(got) != 1 || got[0].Fix != one+"\n"+other {
		t.Errorf("got %+v, want one problem with both fixes", got)
	}
}

func TestProblem_KeepsNodesApart(t *testing.T) {
	silent := silentNode()
	s := api.Status{Cluster: api.Cluster{Nodes: []api.Node{{ID: "b", LastError: silent}, {ID: "c", LastError: silent}}}}
	if got := health.Evaluate(diagnosistest.Status(s), time.Now()).Problems; len(got) != 2 {
		t.Errorf("got %+v, want a problem for each node", got)
	}
}

func TestEvaluate_ReportsLostDelayMessagesUntilAcknowledged(t *testing.T) {
	for acknowledged, want := range map[int64]string{
		0: "12 delay messages (due 5m after each change) could not be sent, " +
			"because Kafka had already deleted the original messages",
		9: "3 delay messages (due 5m after each change) could not be sent, " +
			"because Kafka had already deleted the original messages",
		12: "All is well: pipeline shop publishes every change",
	} {
		s := api.Status{
			Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"public.t"}}},
			Delays:    []api.Delay{{Topic: "t", DelayMS: 300000, Lost: 12, Acknowledged: acknowledged}},
		}
		if got := health.Evaluate(diagnosistest.Status(s), time.Now()).Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
