package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// supportsTenants reports whether a process may start or run a generation with tenants. Each node
// must confirm that before the store's first such generation.
func (s *Leader) supportsTenants(ctx context.Context, name string, r *record.Report) (bool, error) {
	if r.KnowsTenants && r.Definition.Tenants == nil {
		return true, nil
	}

	known := s.decoded.decodeAll(s.records.Stores())[name]
	running := known != nil && known.HasTenants()

	switch {
	case running && !r.KnowsTenants && r.Definition.Hash != "":
		// It would take partitions, and skip all of their messages.
		return false, api.Refuse(api.Conflict, "store "+name+" has tenants, which this release does not support", "", "upgrade or stop this process")
	case running || r.Definition.Tenants == nil:
		return true, nil
	}

	replies := cluster.PollNodes[cluster.SelfReport](ctx, s.records, cluster.OtherNodeIDs(s.records.Status()), cluster.AskSelfReport, nil)
	return cluster.OutdatedNodesFault(raftstate.TenantsSince, "tenants", replies) == nil, nil
}

// agreeOnTenants reports whether all processes have the same exceptions to their tenants.
func agreeOnTenants(live []record.Report) bool {
	return !slices.ContainsFunc(live, func(r record.Report) bool { return !r.Definition.Tenants.Equal(live[0].Definition.Tenants) })
}

// uncapturedTenants returns why the pipeline skips a table that a generation reads, by tenant.
func uncapturedTenants(gen *record.Generation, m *supervisor.Pipeline) map[string]error {
	if gen.Definition.Tenants == nil || m == nil {
		return nil
	}

	problems := m.Source.CaptureProblems()
	found := map[string]error{}
	for _, table := range slices.Sorted(maps.Keys(problems)) {
		if errors.Is(problems[table], source.ErrMayBeDemoted) {
			continue
		}
		if name, owner := gen.Definition.Tenants.Generalize(table); owner != "" && found[owner] == nil && readsTable(gen, name) {
			found[owner] = problems[table]
		}
	}
	return found
}

// isCapturingTenants reports whether a listed tenant's table is neither captured nor skipped yet.
func (s *Leader) isCapturingTenants(gen *record.Generation, m *supervisor.Pipeline) bool {
	if gen.Definition.Tenants == nil {
		return false
	}

	view := m.Backfills.View()
	captured := view.CapturedTenants(gen.Definition.Tenants, gen.Definition.Table)
	skipped := uncapturedTenants(gen, m)

	for name := range gen.Tenants.Known {
		if _, found := slices.BinarySearch(captured, name); !found && skipped[name] == nil && !gen.Tenants.IsFailing(name) {
			return true
		}
	}
	return false
}

// addTenantStatus adds a store's tenants to its status, with a warning for those that are stale.
func (s *Leader) addTenantStatus(one *api.Store, known *record.Record) {
	gen := known.NewestGeneration()
	if gen == nil || gen.Definition.Tenants == nil {
		return
	}

	uncaptured := uncapturedTenants(gen, s.pipelines.Find(gen.Definition.Pipeline))
	one.Tenants = &api.StoreTenants{
		Count: len(gen.Tenants.Known), Failing: api.EmptyIfNil(gen.Tenants.Failing), Uncaptured: api.EmptyIfNil(slices.Sorted(maps.Keys(uncaptured))),
	}

	if failing := one.Tenants.Failing; len(failing) > 0 {
		cause := kafkasync.Fault{What: "the cause is not known yet"}
		if explained := slices.Sorted(maps.Keys(gen.Tenants.Faults)); len(explained) > 0 {
			cause = *gen.Tenants.Faults[explained[0]]
		}
		one.Warnings = append(slices.Clone(one.Warnings), tenantWarning("the query fails for", failing, &cause))
	}

	if names := one.Tenants.Uncaptured; len(names) > 0 {
		cause := kafkasync.Flatten(uncaptured[names[0]])
		one.Warnings = append(slices.Clone(one.Warnings), tenantWarning("the pipeline cannot capture the tables of", names, &cause))
	}
}

func tenantWarning(what string, names []string, cause *kafkasync.Fault) kafkasync.Fault {
	return kafkasync.Fault{
		What: fmt.Sprintf("%s %s: %s", what, describeTenants(names), cause.What),
		Risk: "their documents stay as they are; the other tenants are not affected", Fix: cause.Fix,
	}
}

func describeTenants(names []string) string {
	if len(names) == 1 {
		return "the tenant " + names[0]
	}
	return fmt.Sprintf("%d tenants (%s)", len(names), human.ListUpTo(names, 5))
}

// describeStaleTenants returns the exception of a 'store wait' for the tenants that it cannot wait for.
func (w *catchUpWaiter) describeStaleTenants(gen *record.Generation) []string {
	uncaptured := uncapturedTenants(gen, w.pipelines.Find(gen.Definition.Pipeline))
	names := slices.Compact(slices.Sorted(slices.Values(slices.AppendSeq(slices.Clone(gen.Tenants.Failing), maps.Keys(uncaptured)))))
	if len(names) == 0 {
		return nil
	}
	return []string{"the changes of " + describeTenants(names) + ", which 'kafkasync status' explains"}
}

// awaitTenantCapture waits until the pipeline knows the tables of the tenants that the last census
// has found. Until then, the changes of a new tenant have no messages.
func (w *catchUpWaiter) awaitTenantCapture(ctx context.Context, m *supervisor.Pipeline) error {
	poller, polls := m.Source.(source.CatalogPoller)
	w.mu.Lock()
	listed := w.state.listed
	w.mu.Unlock()
	if w.served.Definition.Tenants == nil || !polls || poller.LastCatalogPollTime().After(listed) && !w.isCapturingTenants(w.served, m) {
		return nil
	}

	began := time.Now()
	err := w.pollUntil(ctx, "the pipeline to capture the tables of new tenants", func(known *record.Record) (bool, error) {
		return poller.LastCatalogPollTime().After(began) && !w.isCapturingTenants(known.Served, m), nil
	})
	if err != nil {
		return err
	}
	return w.awaitLogEnd(ctx, m)
}

// isStuckTenant reports whether a table belongs to a tenant that 'store wait' names instead of
// waiting for it, or that no longer exists.
func isStuckTenant(gen *record.Generation, m *supervisor.Pipeline, table string) bool {
	_, owner := gen.Definition.Tenants.Generalize(table)
	_, exists := gen.Tenants.Known[owner]
	return !exists || gen.Tenants.IsFailing(owner) || uncapturedTenants(gen, m)[owner] != nil
}

// deferredOf returns the deferred rows of a table, which may stand for that table of all tenants.
func deferredOf(byTable map[string]dependency.Deferred, table string) (sum dependency.Deferred) {
	for name, d := range byTable {
		if source.IsAmongTables(name, []string{table}) {
			sum = dependency.Deferred{Rows: sum.Rows + d.Rows, Column: cmp.Or(sum.Column, d.Column), Age: max(sum.Age, d.Age)}
		}
	}
	return sum
}
