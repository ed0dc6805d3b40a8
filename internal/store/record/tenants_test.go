package record_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

type tenantRecord struct{ *record.Record }

func newTenantRecord() tenantRecord {
	return tenantRecord{servedRecord(record.Definition{Hash: "one", Tenants: &source.Tenants{Match: "*"}})}
}

func (r tenantRecord) send(e *record.TenantEvent) {
	r.ApplyStoreEvent(&record.Event{Generation: r.Served.Name, Tenants: e}, noon)
}

// startPass starts the next pass, and describes its scope.
func (r tenantRecord) startPass() string {
	passes := &r.Served.Passes
	passes.Apply(&record.ReconciliationEvent{ID: passes.CurrentOrNextRunID()}, noon)
	return fmt.Sprintf("only %v, emptied %v", passes.Current.Only, passes.Current.Emptied)
}

func (r tenantRecord) endPass(aborted bool) {
	passes := &r.Served.Passes
	passes.Apply(&record.ReconciliationEvent{ID: passes.Current.ID, Progress: &record.PassProgress{}, Ended: true, Aborted: aborted}, noon)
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
	if passes := &r.Served.Passes; passes.Last != nil || passes.Requested != nil || passes.CurrentOrNextRunID() != 2 {
		t.Errorf("got %+v, want a pass that has ended, but does not count as a complete one", passes)
	}
}

func TestTenants_PassOverAllRemembersWhoWasEmptied(t *testing.T) {
	r := newTenantRecord()
	r.send(&record.TenantEvent{Emptied: []string{"a"}})
	r.Served.RequestReconciliation("a shared table has changed", source.Commit{Pos: "1"})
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
	tenants := &r.Served.Tenants
	if len(tenants.Failing) != 20 || len(tenants.Faults) != record.MaxTenantFaults || r.Served.Passes.Requested != nil {
		t.Fatalf("got %+v and the request %+v, want 20 failing tenants, some errors, and no pass", tenants, r.Served.Passes.Requested)
	}

	r.send(&record.TenantEvent{Recovered: []string{"t01"}})
	tenants = &r.Served.Tenants
	if got := r.startPass(); got != "only [t01], emptied []" || tenants.IsFailing("t01") || tenants.Faults["t01"] != nil {
		t.Errorf("got a pass over %s and %+v, want one over t01, which no longer fails", got, tenants)
	}
}

func TestTenants_HoldReindexUntilThePassAfterTheirRecovery(t *testing.T) {
	r := newTenantRecord()
	r.send(&record.TenantEvent{Listed: map[string]string{"revoked": "1"}})
	r.StartReindexIfNeeded(record.Definition{Hash: "two", Tenants: &source.Tenants{Match: "*"}}, noon)
	if got := r.Next.Tenants.Known["revoked"]; got != "1" {
		t.Errorf("got the identity %q, want that the new generation knows the tenant", got)
	}

	// The running pass may already have skipped the tenant.
	r.Next.Stage = record.Sent
	passes := &r.Next.Passes
	passes.Apply(&record.ReconciliationEvent{ID: 1}, noon)
	passes.Current.Why = "a tenant has changed"
	r.ApplyStoreEvent(&record.Event{Generation: r.Next.Name, Tenants: &record.TenantEvent{Recovered: []string{"revoked"}}}, noon)

	for id := 1; id <= 2; id++ {
		if !r.ReindexAwaitsPass() {
			t.Fatalf("got no hold before pass %d has ended", id)
		}
		passes.Apply(&record.ReconciliationEvent{ID: id}, noon)
		passes.Apply(&record.ReconciliationEvent{ID: id, Progress: &record.PassProgress{}, Ended: true}, noon)
	}

	r.Next.RequestReconciliation("a shared table has changed", source.Commit{})
	if r.ReindexAwaitsPass() {
		t.Error("got a hold for a later pass, want none")
	}
}
