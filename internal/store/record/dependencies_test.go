package record_test

import (
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestSchemaChange_TriggersOnePass(t *testing.T) {
	gen := &record.Generation{Stage: record.Created, Trace: &source.Trace{Fingerprint: "a"}}
	identities := func(all, used string) func() {
		return func() { gen.Trace = &source.Trace{Fingerprint: "b", Identity: all, UsedIdentity: used} }
	}

	for _, step := range []struct {
		name, regular string
		edit          func()
		pass          bool
	}{
		{"before the load starts", "not captured yet", func() {}, false},
		{"a table is covered before it starts", "", func() {}, false},
		{"it starts", "", func() { gen.Stage = record.Backfilling }, false},
		{"a replaced view", "", func() { gen.Trace.Fingerprint = "b" }, true},
		{"the next report", "", func() {}, false},
		{"a table leaves the publication", "not captured", func() {}, false},
		{"it returns", "", func() {}, true},
		{"a record that has followed nothing", "", func() { gen.Followed = "" }, true},
		{"the first identity", "", func() { gen.Trace.Identity = "1" }, false},
		{"DDL", "", func() { gen.Trace.Identity = "2" }, true},
		{"an empty partition", "", func() { gen.Trace.Identity, gen.Trace.Earlier = "3", []string{"2"} }, false},
		{"a trace without an identity", "", func() { gen.Trace = &source.Trace{Fingerprint: "b"} }, false},
		{"the same identity again", "", func() { gen.Trace.Identity = "3" }, false},
		{"another trace without one", "", func() { gen.Trace.Identity = "" }, false},
		{"DDL meanwhile", "", func() { gen.Trace.Identity = "4" }, true},
		{"a record without an identity", "", func() { gen.Identity, gen.Trace.Identity = "", "" }, false},
		{"its first identity", "", func() { gen.Trace.Identity = "4" }, false},
		{"the first identity of the used columns", "", identities("4", "x"), false},
		{"DDL on an unused column", "", identities("5", "x"), false},
		{"DDL on a used column", "", identities("6", "y"), true},
		{"DDL in a trace without that identity", "", identities("7", ""), true},
		{"DDL before the next such identity", "", identities("8", "y"), true},
		{"a trace without it, and no DDL", "", identities("8", ""), false},
	} {
		gen.Passes.Requested = nil
		step.edit()
		gen.MarkDependenciesTracked(step.regular)
		if (gen.Passes.Requested != nil) != step.pass || gen.Passes.Regular != step.regular {
			t.Errorf("%s: got %+v, want a pass: %t, and regular passes for %q",
				step.name, gen.Passes, step.pass, step.regular)
		}
	}
}

func TestSchemaChange_StaysPendingUntilPipelineUsesNewSchema(t *testing.T) {
	gen := &record.Generation{Stage: record.Sent, Followed: "a", Identity: "1"}
	for _, trace := range []*source.Trace{{Fingerprint: "a", Identity: "2"}, {Fingerprint: "b", Identity: "2"}} {
		gen.Trace = trace
		before := gen.HasUnhandledSchemaChange()
		gen.MarkDependenciesTracked("")
		if !before || gen.HasUnhandledSchemaChange() {
			t.Errorf("%+v: got %t before the dependencies are tracked and %t after, want true and false",
				trace, before, gen.HasUnhandledSchemaChange())
		}
	}
}

func TestSchemaChange_IsRoutineIfOnlyPartitionsHaveLeft(t *testing.T) {
	const table = 0x100
	trace := func(others uint64, partitions map[uint32]uint64) *source.Trace {
		for _, share := range partitions {
			others ^= share
		}
		return &source.Trace{Fingerprint: "a", Identity: source.FormatIdentity(others), Partitions: partitions}
	}

	withEmpty := trace(table, map[uint32]uint64{2: 2, 3: 4})
	withEmpty.Earlier = []string{source.FormatIdentity(table ^ 2)}

	for name, c := range map[string]struct {
		traces []*source.Trace
		want   source.PassCause
	}{
		"a drop":                  {[]*source.Trace{trace(table, map[uint32]uint64{2: 2})}, source.CauseRoutineGap},
		"a drop and an empty one": {[]*source.Trace{withEmpty}, source.CauseRoutineGap},
		"a swap":                  {[]*source.Trace{trace(table, map[uint32]uint64{2: 2, 3: 4})}, source.CauseUnknown},
		"a truncate":              {[]*source.Trace{trace(table, map[uint32]uint64{1: 8, 2: 2})}, source.CauseUnknown},
		"a drop and other DDL":    {[]*source.Trace{trace(2*table, map[uint32]uint64{2: 2})}, source.CauseUnknown},
		"a drop after other DDL": {
			[]*source.Trace{trace(2*table, map[uint32]uint64{1: 1, 2: 2}), trace(2*table, map[uint32]uint64{2: 2})}, source.CauseUnknown,
		},
	} {
		gen := &record.Generation{Name: "a", Stage: record.Sent, Trace: trace(table, map[uint32]uint64{1: 1, 2: 2})}
		gen.MarkDependenciesTracked("")
		gen.Passes.Requested = nil

		r := &record.Record{Live: gen}
		for _, next := range c.traces {
			r.ApplyStoreEvent(&record.Event{Generation: gen.Name, Trace: next}, time.Now())
		}
		gen.MarkDependenciesTracked("")

		if got := gen.Passes.Requested; got == nil || got.Cause != c.want {
			t.Errorf("%s: got the request %+v, want the cause %q", name, got, c.want)
		}
	}
}

func TestSameQueryDependencies_IgnoresWhetherPartitionIsEmpty(t *testing.T) {
	stored := &source.Trace{Identity: "2", Earlier: []string{"1"}}

	if !record.SameQueryDependencies(stored, &source.Trace{Identity: "2"}) {
		t.Error("got other dependencies after a partition's first row, want the same")
	}
	if record.SameQueryDependencies(stored, &source.Trace{Identity: "3"}) {
		t.Error("got the same dependencies after DDL, want others")
	}
}

func TestSameQueryDependencies_IgnoresRowCountEstimates(t *testing.T) {
	of := func(d source.Dependency) *source.Trace { return &source.Trace{Tables: []source.Dependency{d}} }
	stored := of(source.Dependency{Scanned: 5})

	if !record.SameQueryDependencies(stored, of(source.Dependency{Scanned: 6})) {
		t.Error("got other dependencies for another estimate, want the same")
	}
	if record.SameQueryDependencies(stored, of(source.Dependency{Untraced: "why"})) {
		t.Error("got the same dependencies with an untraced table, want others")
	}
	if record.SameQueryDependencies(stored, nil) {
		t.Error("got the same dependencies without a trace, want others")
	}
	if got := stored.Tables[0].Scanned; got != 5 {
		t.Errorf("got the stored estimate %d after the comparisons, want 5", got)
	}
}

func TestRestoredDefinition_TriggersOnePass(t *testing.T) {
	gen := &record.Generation{Name: "g", Stage: record.Sent, Followed: "a", Trace: &source.Trace{Fingerprint: "a"}}
	known := &record.Record{Live: gen}

	for _, step := range []struct {
		name, fingerprint, revision string
		pass                        bool
	}{
		{"the first revision", "a", "1", false},
		{"the next analysis", "a", "1", false},
		{"a view that was replaced and restored", "a", "2", true},
		{"a replaced view, which the pipeline does not track yet", "b", "3", false},
		{"its return before that", "a", "4", true},
		{"no revision", "a", "", false},
		{"a revision after none", "a", "5", false},
	} {
		gen.Passes.Requested = nil

		trace := &source.Trace{Fingerprint: step.fingerprint, Revision: step.revision}
		known.ApplyStoreEvent(&record.Event{Generation: gen.Name, Trace: trace}, time.Now())

		if got := gen.Passes.Requested != nil; got != step.pass {
			t.Errorf("%s: got a pass: %t, want %t", step.name, got, step.pass)
		}
	}
}
