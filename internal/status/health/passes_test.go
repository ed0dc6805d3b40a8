package health_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/status/health"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func TestTheStatusSaysWhatPassesHaveFound(t *testing.T) {
	now := time.Now()
	last := func(p record.PassProgress) *record.Pass {
		return &record.Pass{Began: now.Add(-30 * time.Second), Ended: now.Add(-10 * time.Second), PassProgress: p}
	}
	for _, test := range []struct {
		passes            record.Passes
		activity, problem string
	}{
		{passes: record.Passes{Last: last(record.PassProgress{Checked: 1000, Unstable: 2})}},
		{passes: record.Passes{Requested: &record.Request{Why: "a gap"}}, activity: "(a gap): no reconciliation has finished yet"},
		{passes: record.Passes{Regular: "now()", Last: last(record.PassProgress{})}, activity: "(now()): the last complete reconciliation started 30"},
		{passes: record.Passes{Last: last(record.PassProgress{Held: 60})}, problem: "kafkasync store adopt search"},
		{passes: record.Passes{Last: last(record.PassProgress{Checked: 20, Unstable: 2, UnstableField: "tags"})}, problem: "the field tags has a different value"},
	} {
		s := &api.Store{Name: "search", Reconciliation: api.ReconciliationOf(&test.passes, now)}
		for i, got := range []string{fmt.Sprint(health.StoreActivities(s)), fmt.Sprint(health.ProblemsOf(s))} {
			if want := []string{test.activity, test.problem}[i]; !strings.Contains(got, want) || want == "" && got != "[]" {
				t.Errorf("got %s, want %q", got, want)
			}
		}
	}
}
