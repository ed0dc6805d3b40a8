package record_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

type tenantRecord struct{ *record.Record }

func newTenantRecord() tenantRecord {
	return tenantRecord{liveRecord(record.Definition{Hash: "one", Tenants: &source.Tenants{Match: "*"}})}
}

func (r tenantRecord) send(e *record.TenantEvent) {
	r.ApplyStoreEvent(&record.Event{Generation: r.Live.Name, Tenants: e}, noon)
}

// startPass starts the next pass, and describes its scope.
func (r tenantRecord) startPass() string {
	passes := &r.Live.Passes
	passes.Apply(&record.PassEvent{ID: passes.CurrentOrNextID()}, noon)
	return fmt.Sprintf("only %v, emptied %v", passes.Current.Only, passes.Current.Emptied)
}

func (r tenantRecord) endPass(aborted bool) {
	passes := &r.Live.Passes
	passes.Apply(&record.PassEvent{
		ID: passes.Current.ID, Progress: &record.PassProgress{}, Ended: true, Aborted: aborted,
	}, noon)
}

func TestTenants_ShareOnePassThatSurvivesAnAbort(t *testing.T) {
	r := newTenantRecord()
	r.send(&record.TenantEvent{Listed: map[string]string{"b": "1"}})
	r.send(&record.TenantEvent{Gone: []string{"a"}, Emptied: []string{"a"}})
	if got, want := r.startPass(), "only [a b], emptied [a]"; got != want {
		t.Errorf("got a pass over %s, want %s", got, want)
	}

	r.send(&record.TenantEvent{Compare: []string{"c"}})
	r.endPass(true)
	if got, want := r.startPass(), "only [a b c], emptied [a]"; got != want {
		t.Errorf("after an abort: got a pass over %s, want %s", got, want)
	}

	r.endPass(false)
	if passes := &r.Live.Passes; passes.Last != nil || passes.Requested != nil || passes.CurrentOrNextID() != 2 {
		t.Errorf("got %+v, want a pass that has ended, but does not count as a complete one", passes)
	}
}

func TestTenants_PassOverAllRemembersWhoWasEmptied(t *testing.T) {
	r := newTenantRecord()
	r.send(&record.TenantEvent{Emptied: []string{"a"}})
	r.Live.RequestFullPass("a shared table has changed", source.Commit{Pos: "1"})
	r.send(&record.TenantEvent{Compare: []string{"b"}})

	if got, want := r.startPass(), "only [], emptied [a]"; got != want {
		t.Errorf("got a pass over %s, want %s", got, want)
	}
}

func TestTenants_FailingOnesGetPassOnceTheyRecover(t *testing.T) {
	r := newTenantRecord()
	var failed record.TenantEvent
	for n := range 20 {
		failed.AddFailure(fmt.Sprintf("t%02d", n), errors.New("no such column"))
	}

	r.send(&failed)
	tenants := &r.Live.Tenants
	if len(tenants.Failing) != 20 || len(tenants.Faults) != record.MaxTenantFaults || r.Live.Passes.Requested != nil {
		t.Fatalf("got %+v and the request %+v, want 20 failing tenants, some errors, and no pass",
			tenants, r.Live.Passes.Requested)
	}

	r.send(&record.TenantEvent{Recovered: []string{"t01"}})
	tenants = &r.Live.Tenants
	got := r.startPass()
	if got != "only [t01], emptied []" || tenants.IsFailing("t01") || tenants.Faults["t01"] != nil {
		t.Errorf("got a pass over %s and %+v, want one over t01, which no longer fails", got, tenants)
	}
}

func TestTenants_HoldReindexUntilThePassAfterTheirRecovery(t *testing.T) {
	r := newTenantRecord()
	r.send(&record.TenantEvent{Listed: map[string]string{"revoked": "1"}})
	r.StartReindexIfNeeded(record.Definition{Hash: "two", Tenants: &source.Tenants{Match: "*"}}, noon)
	if got := r.Next.Tenants.Known["revoked"]; got != "1" {
		t.Errorf("got the identity %q, want 1, carried over to the new generation", got)
	}

	// The running pass may already have skipped the tenant.
	r.Next.Stage = record.Sent
	passes := &r.Next.Passes
	passes.Apply(&record.PassEvent{ID: 1}, noon)
	passes.Current.Why = "a tenant has changed"
	recovered := &record.TenantEvent{Recovered: []string{"revoked"}}
	r.ApplyStoreEvent(&record.Event{Generation: r.Next.Name, Tenants: recovered}, noon)

	for id := 1; id <= 2; id++ {
		if !r.ReindexAwaitsPass() {
			t.Fatalf("got no hold before pass %d has ended, want one", id)
		}
		passes.Apply(&record.PassEvent{ID: id}, noon)
		passes.Apply(&record.PassEvent{ID: id, Progress: &record.PassProgress{}, Ended: true}, noon)
	}

	r.Next.RequestFullPass("a shared table has changed", source.Commit{})
	if r.ReindexAwaitsPass() {
		t.Error("got a hold for a later pass, want none")
	}
}

func TestTenants_RegularPassesCoverOnlyThoseThatNeedThem(t *testing.T) {
	r := newTenantRecord()
	r.Live.Trace = &source.Trace{Fingerprint: "1"}
	r.Live.Followed = "1"

	for _, step := range []struct {
		name string
		do   func()
		want string
	}{
		{"a cascade", func() { r.Live.MarkDependenciesTracked("a cascade", "a", "b") }, "[a b]"},
		{"a request", func() { r.send(&record.TenantEvent{Compare: []string{"c"}}) }, "[a b c]"},
		{"b loses the cascade", func() { r.Live.MarkDependenciesTracked("a cascade", "a") }, "[a b]"},
		{"the next pass", func() {}, "[a]"},
		{"a background pass", func() { r.startBackgroundPass(noon) }, "[]"},
		{"a loses the cascade", func() { r.Live.MarkDependenciesTracked("") }, "[a]"},
	} {
		step.do()
		if got, want := r.startPass(), "only "+step.want+", emptied []"; got != want {
			t.Errorf("%s: got a pass over %s, want %s", step.name, got, want)
		}
		r.endPass(false)
	}
}

func TestTenants_DropOutlastsLateMessages(t *testing.T) {
	r := newTenantRecord()
	tenants := &r.Live.Tenants
	r.send(&record.TenantEvent{Listed: map[string]string{"a": "1"}})

	r.Live.RequestPassForLog("a drop", source.CauseUnknown, source.Commit{}, source.ScopeOf("a", true), noon)
	if !tenants.HasUnlisted() {
		t.Error("got no reason for a census, want the drop")
	}

	r.send(&record.TenantEvent{Gone: []string{"a"}})
	r.send(&record.TenantEvent{Failed: []string{"a"}})
	if len(tenants.Known)+len(tenants.Failing) > 0 || tenants.IsRevealedBy("a", noon.Add(-time.Second)) {
		t.Errorf("after a late message: got %+v, want no tenant", tenants)
	}

	if !tenants.IsRevealedBy("a", noon.Add(time.Second)) {
		t.Error("got a hidden tenant, want it revealed by a change after the drop")
	}
	r.send(&record.TenantEvent{Seen: []string{"a"}, Failed: []string{"a"}})
	if !tenants.IsFailing("a") || len(tenants.Dropped) > 0 {
		t.Errorf("after a new message: got %+v, want a failing tenant", tenants)
	}
}

func TestTenants_RememberedDropsAreBounded(t *testing.T) {
	r := newTenantRecord()
	for n := range 1100 {
		scope := source.ScopeOf(strconv.Itoa(n), true)
		r.Live.RequestPassForLog("a drop", source.CauseUnknown, source.Commit{}, scope, noon.Add(time.Duration(n)))
	}

	if dropped := r.Live.Tenants.Dropped; len(dropped) != 1000 || dropped["100"].IsZero() {
		t.Errorf("got %d drops, want the last 1000", len(dropped))
	}
}

func TestTenants_ChangesOfFailingOneWaitForItsRecovery(t *testing.T) {
	r := newTenantRecord()
	r.send(&record.TenantEvent{Failed: []string{"a"}})

	r.Live.RequestPassForLog("a change", source.CauseUnknown, source.Commit{Xid: 7}, source.ScopeOf("a", false), noon)
	if got := r.Live.Passes.Requested; got != nil {
		t.Errorf("got the request %+v, want none", got)
	}

	r.send(&record.TenantEvent{Recovered: []string{"a"}})
	if got := r.Live.Passes.Requested; !slices.Equal(got.Only, []string{"a"}) || got.Xid != 7 {
		t.Errorf("got the request %+v, want one for the tenant that awaits the change", got)
	}
}

func TestTenants_GetNoPassForDDLOnUnusedColumns(t *testing.T) {
	r := newTenantRecord()
	ofTenant := func(value string) map[string]string {
		if value == "" {
			return nil
		}
		return map[string]string{"a": value}
	}

	for _, step := range []struct {
		name, listed, used string
		dropped, pass      bool
	}{
		{name: "a tenant without its used columns", listed: "1", pass: true},
		{name: "their first identity", used: "x"},
		{name: "DDL on an unused column", listed: "2", used: "x"},
		{name: "DDL on a used column", listed: "3", used: "y", pass: true},
		{name: "a column has come and gone", used: "z", pass: true},
		{name: "DDL without the used columns", listed: "4", pass: true},
		{name: "that DDL is undone", listed: "3", used: "z", pass: true},
		{name: "the tenant is recreated", listed: "3", used: "z", dropped: true, pass: true},
	} {
		if step.dropped {
			r.Live.Tenants.Dropped = map[string]time.Time{"a": noon}
		}
		r.Live.Passes.Requested = nil

		r.send(&record.TenantEvent{Listed: ofTenant(step.listed), Used: ofTenant(step.used)})
		if got := r.Live.Passes.Requested != nil; got != step.pass {
			t.Errorf("%s: got a pass: %t, want %t", step.name, got, step.pass)
		}
	}
}
