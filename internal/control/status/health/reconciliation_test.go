package health_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis/diagnosistest"
	"github.com/kafkasync/kafkasync/internal/control/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestPass_ResultsAppearInStatus(t *testing.T) {
	const compared = "was last compared with its query 30 s ago"
	now := time.Now()
	last := func(p record.PassProgress) *record.Pass {
		return &record.Pass{
			Request:      record.Request{Why: "a gap"},
			Began:        now.Add(-30 * time.Second),
			Ended:        now.Add(-10 * time.Second),
			PassProgress: p,
		}
	}

	for _, test := range []struct {
		passes            record.Passes
		activity, problem string
	}{
		{
			passes:   record.Passes{Last: last(record.PassProgress{Checked: 1000, Unstable: 2})},
			activity: compared,
		},
		{
			passes:   record.Passes{Requested: &record.Request{Why: "a gap"}},
			activity: "(a gap): no reconciliation has finished yet",
		},
		{
			passes:   record.Passes{Regular: "now()", Last: last(record.PassProgress{})},
			activity: "(now()): the last complete reconciliation started 30",
		},
		{
			passes:   record.Passes{Last: last(record.PassProgress{Held: 60})},
			activity: compared,
			problem:  "kafkasync deletes",
		},
		{
			passes: record.Passes{
				Last: last(record.PassProgress{Checked: 20, Unstable: 2, UnstableField: "tags"}),
			},
			activity: compared,
			problem:  "the field tags has a different value",
		},
	} {
		s := &api.Store{Name: "search", Reconciliation: api.NewReconciliationStatus(&test.passes, now)}
		for i, got := range []string{
			fmt.Sprint(health.ProgressLinesOfStore(s)), fmt.Sprint(health.SingleStoreProblems(diagnosistest.Store(*s))),
		} {
			want := []string{test.activity, test.problem}[i]
			if !strings.Contains(got, want) || want == "" && got != "[]" {
				t.Errorf("got %s, want %q", got, want)
			}
		}
	}
}

func TestDriftWarning_ClearsAfterAnHourWithoutStaleDocuments(t *testing.T) {
	found := time.Now()
	gen := &record.Generation{
		Drift: record.Drift{Documents: 3, Found: found, Examples: []string{"7", "9"}, Fields: []string{"price"}},
	}
	shown := func(after time.Duration) string {
		return fmt.Sprint(health.SingleStoreProblems(diagnosistest.Store(api.Store{
			Name: "search", Drift: api.NewDriftStatus(gen, found.Add(after)),
		})))
	}

	got := shown(2 * time.Hour)
	if !strings.Contains(got, "3 stale documents") || !strings.Contains(got, "ids: 7, 9; fields: price") {
		t.Errorf("got %s without a later pass, want the count, the ids and the fields", got)
	}

	gen.Passes.Last = &record.Pass{Began: found.Add(time.Minute)}
	if early, late := shown(59*time.Minute), shown(time.Hour); early == "[]" || late != "[]" {
		t.Errorf("got %s and then %s, want a problem for an hour", early, late)
	}
}
