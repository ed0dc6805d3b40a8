package health_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestEvaluate_SaysWhichBlockedStoresAreStillUpdated(t *testing.T) {
	broken := lastError("the query cannot be used", "", "correct it")
	s := api.Status{Stores: []api.Store{
		{Name: "a", LastError: broken, Updates: record.UpdatesStopped},
		{Name: "b", LastError: broken, Updates: record.UpdatesAsBefore},
		{Name: "c", LastError: broken, Updates: record.UpdatesStopped},
	}}

	const want = "the documents of stores a and c are not being updated, so applications read stale data; " +
		"the documents of store b are still being updated as before, but the change to the config file is not in effect"
	if got := health.Evaluate(diagnosistest.Status(s), time.Now()).Problems; len(got) != 1 || got[0].Risk != want {
		t.Errorf("got %+v, want one problem with the risk %q", got, want)
	}
}

func TestEvaluate_PutsAFrozenStoreBeforeOneThatIsStillUpdated(t *testing.T) {
	s := api.Status{Stores: []api.Store{
		{Name: "a", LastError: lastError("the new query cannot be used", "", ""), Updates: record.UpdatesAsBefore},
		{Name: "b", LastError: lastError("the target is down", "", ""), Updates: record.UpdatesStopped},
	}}

	if got, want := health.Evaluate(diagnosistest.Status(s), time.Now()).Text, "Store b is waiting: the target is down"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestStoreError_KeepsItsOwnRiskAndClaimsNothingUnknown(t *testing.T) {
	odd := api.Store{Name: "a", LastError: lastError("it is odd", "the disk fills", "")}
	got := health.SingleStoreProblems(diagnosistest.Store(odd))[0]

	if want := "the documents may not be updated until this is fixed; the disk fills"; got.Risk != want {
		t.Errorf("got %q, want %q", got.Risk, want)
	}
}

func TestEvaluate_ReportsStoresWithTheirWaitingPipeline(t *testing.T) {
	shop := api.Pipeline{
		Name:       "shop",
		State:      "waiting",
		LagSeconds: 30,
		LastError:  lastError("the publication lacks a table", "", "ALTER PUBLICATION p;"),
	}
	s := api.Status{Pipelines: []api.Pipeline{shop}}
	for _, name := range []string{"a", "b"} {
		s.Stores = append(s.Stores, api.Store{
			Name:     name,
			Pipeline: "shop",
			Updates:  record.UpdatesStopped,
		})
	}

	all := health.Evaluate(diagnosistest.Status(s), time.Now()).Problems
	if len(all) != 1 {
		t.Fatalf("got %+v, want one problem", all)
	}

	got := all[0]
	if !slices.Equal(got.Also, []string{"store a", "store b"}) || got.Fix != "ALTER PUBLICATION p;" ||
		!strings.Contains(got.Risk, "stores a and b are not being updated") {
		t.Errorf("got %+v, want both stores, the risk to their documents, and the fix once", got)
	}
}

func TestEvaluate_ReportsStoresWithTheirPausedPipeline(t *testing.T) {
	shop := api.Pipeline{
		Name:        "shop",
		State:       "waiting",
		PausedSince: &time.Time{},
		LastError:   pause("paused by an operator"),
	}
	s := api.Status{
		Pipelines: []api.Pipeline{shop},
		Stores:    []api.Store{{Name: "a", Pipeline: "shop"}},
	}

	got := health.Evaluate(diagnosistest.Status(s), time.Now())
	if len(got.Problems) != 1 || got.Text != "Pipeline shop has been paused by an operator" {
		t.Errorf("got %+v, want only the pause", got)
	}
}

func TestEvaluate_ReportsStaleStoresWithTheirLaggingPipeline(t *testing.T) {
	s := api.Status{
		Pipelines: []api.Pipeline{{Name: "shop", State: "streaming", Tables: []string{"t"}, LagSeconds: 90}},
	}
	for _, stage := range []api.StaleStage{api.StageLog, api.StageLog, api.StageLookup} {
		name := string(rune('a' + len(s.Stores)))
		s.Stores = append(s.Stores, api.Store{
			Name: name, Pipeline: "shop", StaleSeconds: 90, StaleBoundSeconds: 60, StaleStage: stage,
		})
	}

	got := health.Evaluate(diagnosistest.Status(s), time.Now()).Problems
	if len(got) != 2 || !slices.Equal(got[0].Also, []string{"store a", "store b"}) || !got[1].Affects("c") {
		t.Errorf("got %+v, want the pipeline's lag with the stores a and b, and a problem of store c", got)
	}
}

func TestStoreCost_NeverExceedsItsTimeSpan(t *testing.T) {
	cost := &api.StoreCost{Recent: record.Cost{Changes: 0.39, Passes: 0.13, Target: 51.98}, RecentSeconds: 26}

	const want = "used 2.0% of a connection to the database (changes 75%, " +
		"passes 25%) and 2.0 connections to the target, on average over the last 26 s"
	if got := health.ProgressLinesOfStore(&api.Store{Cost: cost}); len(got) != 1 || got[0].Text != want {
		t.Errorf("got %+v, want %q", got, want)
	}
}
