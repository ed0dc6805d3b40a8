package record_test

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestDocumentsThatWereLoadedUnderOtherDependenciesGetOnePass(t *testing.T) {
	f := &record.Fill{Stage: record.Created, Trace: &source.Trace{Fingerprint: "a"}}
	for _, step := range []struct {
		name, regular string
		edit          func()
		pass          bool
	}{
		{"before the fill starts", "not captured yet", func() {}, false},
		{"a table is covered before it starts", "", func() {}, false},
		{"it starts", "", func() { f.Stage = record.Filling }, false},
		{"a replaced view", "", func() { f.Trace.Fingerprint = "b" }, true},
		{"the next report", "", func() {}, false},
		{"a table leaves the publication", "not captured", func() {}, false},
		{"it returns", "", func() {}, true},
		{"an older leader has rewritten the record", "", func() { f.Followed = "" }, true},
	} {
		f.Passes.Requested = nil
		step.edit()
		if f.Follow(step.regular); (f.Passes.Requested != nil) != step.pass || f.Passes.Regular != step.regular {
			t.Errorf("%s: got %+v, want a pass: %t, and regular passes for %q", step.name, f.Passes, step.pass, step.regular)
		}
	}
}

func TestStatisticsDoNotChangeATrace(t *testing.T) {
	of := func(d source.Dependency) *source.Trace { return &source.Trace{Tables: []source.Dependency{d}} }
	stored := of(source.Dependency{Scanned: 5})
	if !record.SameTrace(stored, of(source.Dependency{Scanned: 6})) || record.SameTrace(stored, of(source.Dependency{Untraced: "why"})) ||
		record.SameTrace(stored, nil) || stored.Tables[0].Scanned != 5 {
		t.Error("want that only the estimates of rows are left out of the comparison")
	}
}
