package record_test

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

func conditionOfKind(kind condition.Kind, effect condition.Effect) condition.Condition {
	return condition.Condition{
		Kind:   kind,
		Effect: effect,
		Text:   condition.Text{What: "it is " + string(kind), Fix: "end it"},
	}
}

// passedOn returns the kinds that a leader reads from a report. An earlier release sends no
// conditions.
func passedOn(t *testing.T, sent condition.Set, released bool) (kinds []condition.Kind) {
	t.Helper()

	var report, received record.Report
	report.SetConditions(sent)
	if released {
		report.Conditions = nil
	}

	text, err := json.Marshal(report)
	if err != nil || json.Unmarshal(text, &received) != nil {
		t.Fatalf("got %s and %v, want a report", text, err)
	}

	received.Upgrade()
	for _, c := range received.Conditions {
		kinds = append(kinds, c.Kind)
	}
	return kinds
}

func TestReport_TranslatesConditionsForEarlierReleases(t *testing.T) {
	fails := conditionOfKind(condition.QueryFails, condition.Blocks)
	warns := conditionOfKind(condition.ReplicaFails, condition.Warns)
	asks := func(kind condition.Kind) condition.Condition { return conditionOfKind(kind, condition.NeedsApproval) }

	for _, tt := range []struct {
		sent condition.Set
		want []condition.Kind // what the released fields keep
	}{
		{nil, nil},
		{condition.Set{fails, warns}, []condition.Kind{condition.Fails, condition.Warning}},
		{condition.Set{conditionOfKind(condition.Mismatch, condition.Stale)}, []condition.Kind{condition.Mismatch}},
		// 'store adopt' works only if the one error is the request.
		{condition.Set{fails, asks(condition.HeldSwitch)}, []condition.Kind{condition.HeldSwitch}},
		{condition.Set{fails, asks(condition.HeldQuery)}, []condition.Kind{condition.HeldQuery}},
		{condition.Set{fails, asks(condition.ForeignTarget)}, []condition.Kind{condition.ForeignTarget}},
	} {
		if got := passedOn(t, tt.sent, true); !slices.Equal(got, tt.want) {
			t.Errorf("%+v: got %q through the released fields, want %q", tt.sent, got, tt.want)
		}
		if got := passedOn(t, tt.sent, false); len(got) != len(tt.sent) {
			t.Errorf("%+v: got %q, want each condition once", tt.sent, got)
		}
	}
}
