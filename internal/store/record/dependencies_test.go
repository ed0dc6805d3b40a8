package record_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestDependencyChange_RequestsOneReconciliation(t *testing.T) {
	f := &record.Generation{Stage: record.Created, Trace: &source.Trace{Fingerprint: "a"}}
	for _, step := range []struct {
		name, regular string
		edit          func()
		pass          bool
	}{
		{"before the fill starts", "not captured yet", func() {}, false},
		{"a table is covered before it starts", "", func() {}, false},
		{"it starts", "", func() { f.Stage = record.Backfilling }, false},
		{"a replaced view", "", func() { f.Trace.Fingerprint = "b" }, true},
		{"the next report", "", func() {}, false},
		{"a table leaves the publication", "not captured", func() {}, false},
		{"it returns", "", func() {}, true},
		{"an older leader has rewritten the record", "", func() { f.Followed = "" }, true},
		{"the first identity", "", func() { f.Trace.Identity = "1" }, false},
		{"DDL", "", func() { f.Trace.Identity = "2" }, true},
		{"an empty partition", "", func() { f.Trace.Identity, f.Trace.Earlier = "3", []string{"2"} }, false},
		{"an older process", "", func() { f.Trace = &source.Trace{Fingerprint: "b"} }, false},
		{"a newer process again", "", func() { f.Trace.Identity = "3" }, false},
		{"the older process returns", "", func() { f.Trace.Identity = "" }, false},
		{"DDL in its time", "", func() { f.Trace.Identity = "4" }, true},
		{"an older leader has dropped the identity", "", func() { f.Identity, f.Trace.Identity = "", "" }, false},
		{"a newer leader again", "", func() { f.Trace.Identity = "4" }, false},
	} {
		f.Passes.Requested = nil
		step.edit()
		if f.MarkDependenciesTracked(step.regular); (f.Passes.Requested != nil) != step.pass || f.Passes.Regular != step.regular {
			t.Errorf("%s: got %+v, want a pass: %t, and regular passes for %q", step.name, f.Passes, step.pass, step.regular)
		}
	}
}

func TestSchemaChange_CountsAsUnhandledUntilReconciliationIsRequested(t *testing.T) {
	f := &record.Generation{Stage: record.Sent, Followed: "a", Identity: "1"}
	for _, trace := range []*source.Trace{{Fingerprint: "a", Identity: "2"}, {Fingerprint: "b", Identity: "2"}} {
		f.Trace = trace
		before := f.HasUntrackedSchemaChange()
		if f.MarkDependenciesTracked(""); !before || f.HasUntrackedSchemaChange() {
			t.Errorf("%+v: got %t before Follow and %t after it, want true and false", trace, before, f.HasUntrackedSchemaChange())
		}
	}
}

func TestSameQueryDependencies_DetectsDDLButIgnoresFirstRowOfPartition(t *testing.T) {
	stored := &source.Trace{Identity: "2", Earlier: []string{"1"}}
	if !record.SameQueryDependencies(stored, &source.Trace{Identity: "2"}) || record.SameQueryDependencies(stored, &source.Trace{Identity: "3"}) {
		t.Error("want that DDL changes a trace, and that the first row of a partition does not")
	}
}

func TestSameQueryDependencies_IgnoresRowEstimates(t *testing.T) {
	of := func(d source.Dependency) *source.Trace { return &source.Trace{Tables: []source.Dependency{d}} }
	stored := of(source.Dependency{Scanned: 5})
	if !record.SameQueryDependencies(stored, of(source.Dependency{Scanned: 6})) || record.SameQueryDependencies(stored, of(source.Dependency{Untraced: "why"})) ||
		record.SameQueryDependencies(stored, nil) || stored.Tables[0].Scanned != 5 {
		t.Error("want that only the estimates of rows are left out of the comparison")
	}
}
