package store

import (
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	fixstep "github.com/kafkasync/kafkasync/internal/lib/step"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source/tenant"
)

// takeCensus tells the leader which tenants have come, gone, changed, failed or recovered.
func (a *analyzer) takeCensus(ctx context.Context, reader *tenant.Reader, known *record.Tenants) error {
	census, err := reader.Census(ctx, tenant.Known{
		Identities: known.Known,
		Used:       known.Used,
		Failing:    known.Failing,
		Dropped:    known.Dropped,
	})
	if err != nil {
		return err
	}

	e := record.TenantEvent{
		Listed:    census.Changed,
		Used:      census.Used,
		Gone:      census.Gone,
		Recovered: census.Recovered,
		Compare:   census.Relabeled,
		Emptied:   census.Dropped,
	}
	for name, identity := range census.Changed {
		if tenant.IsRecreated(known.Known[name], identity) {
			e.Emptied = append(e.Emptied, name)
		}
	}

	isNews := len(e.Listed)+len(e.Gone)+len(e.Recovered) > 0
	for _, f := range census.Failed {
		e.AddFailure(f.Tenant, f.Err)
		isNews = isNews || !known.IsFailing(f.Tenant)
	}
	for name, fault := range e.Faults {
		before := known.Faults[name]
		isNews = isNews || before == nil && len(known.Faults) < record.MaxTenantFaults || before != nil && before.What != fault.What
	}
	if !isNews && len(e.Used) == 0 {
		return nil
	}

	if isNews && len(known.Known) > 0 {
		a.gen.log.InfoContext(ctx, "the store's tenants have changed", "fill", a.gen.name,
			"new_or_altered", human.ListUpTo(slices.Sorted(maps.Keys(e.Listed)), 5), "gone", human.ListUpTo(e.Gone, 5),
			"failing", human.ListUpTo(e.Failed, 5), "recovered", human.ListUpTo(e.Recovered, 5))
	}
	return a.gen.leader.Send(ctx, record.Event{Generation: a.gen.name, Tenants: &e})
}

// failingTenantsHold returns the error that keeps a reindex from going live without the documents
// of failing tenants, or nil.
func failingTenantsHold(store string, next *record.Generation) error {
	if len(next.Tenants.Failing) == 0 {
		return nil
	}

	return &condition.Error{Kind: condition.HeldSwitch, Effect: condition.NeedsApproval, Tenants: next.Tenants.Failing, Err: new(kafkasync.Fault{
		Class: kafkasync.Wait,
		What: "searches still use the current index, because the new one lacks the failing tenants " +
			human.ListUpTo(next.Tenants.Failing, 5),
	}).WithFix("fix the cause that 'kafkasync status' shows for them; or, to switch to the new index anyway: " + fixstep.Command("kafkasync store adopt "+store))}
}
