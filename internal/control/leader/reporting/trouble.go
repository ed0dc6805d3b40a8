package reporting

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// addDamageStatus adds the result of the spot checks of the live generation to a store's status.
func addDamageStatus(one *api.Store, known *record.Record, live record.Reports) {
	gen := known.Served
	if gen == nil {
		return
	}

	r := cmp.Or(live.InCharge(known), &record.Report{})
	one.Damage = api.NewDamageStatus(gen, r.SpotCheck, time.Now())
	one.SpotChecks = api.NewSpotCheckStatus(gen, r, time.Now())
}

// addTenantStatus adds a store's tenants to its status, with a warning for those that are stale.
func (s *Reporter) addTenantStatus(one *api.Store, known *record.Record) {
	gen := known.NewestGeneration()
	if gen == nil || gen.Definition.Tenants == nil {
		return
	}

	uncaptured := registry.UncapturedTenants(gen, s.stores.Pipelines.Find(gen.Definition.Pipeline))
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
		What: fmt.Sprintf("%s %s: %s", what, DescribeTenants(names), cause.What),
		Risk: "their documents stay as they are; the other tenants are not affected", Fix: cause.Fix,
	}
}

// DescribeTenants names some tenants in a sentence.
func DescribeTenants(names []string) string {
	if len(names) == 1 {
		return "the tenant " + names[0]
	}
	return fmt.Sprintf("%d tenants (%s)", len(names), human.ListUpTo(names, 5))
}

// warnOfHandovers adds a warning for each process that has handed its work over.
func warnOfHandovers(one *api.Store, live record.Reports) {
	for i := range live {
		if why := live[i].Reach.HandedOver; why != nil {
			one.Warnings = append(slices.Clone(one.Warnings), *why)
		}
	}
}

// errorOfProcess returns a process's error, with the process's name unless all processes fail.
func errorOfProcess(r *record.Report, live record.Reports) kafkasync.Fault {
	fault := *r.LastError
	if r.Reach.Stalled && slices.ContainsFunc(live, func(other record.Report) bool { return other.LastError == nil }) {
		fault.What += " (in process " + r.Process + ")"
	}
	return fault
}

// warnIfQueryTablesUntracked adds a warning to a store's status if the pipeline does not yet update
// documents when a table that the query joins changes.
func warnIfQueryTablesUntracked(one *api.Store, known *record.Record, live record.Reports) {
	// Warn only if some process analyzes the query. Processes of earlier releases do not, and send
	// their own warning about joined tables.
	derives := slices.ContainsFunc(live, func(r record.Report) bool { return r.Derives })
	if gen := known.Served; derives && gen != nil && gen.Followed == "" && gen.Passes.Regular == "" && !gen.Definition.Queue {
		one.Warnings = append(slices.Clone(one.Warnings), kafkasync.Fault{
			What: "the pipeline does not track the joined tables of the store's query yet", Risk: "a change to a joined table reaches the store " +
				"only if that table's rule has a touches setting",
			Fix: "if some nodes run an older release, upgrade them; otherwise wait for tracking to start",
		})
	}
}

// RetentionRisk says when the broker may delete messages that a paused store has not read.
func (s *Reporter) RetentionRisk(paused time.Time) string {
	// Kafka's default for messages, and for the offsets of a group without members.
	retention, whose := 7*24*time.Hour, "Kafka's default retention"
	if ms, err := strconv.ParseInt(s.stores.Config.Kafka.Topics.Config["retention.ms"], 10, 64); err == nil && ms > 0 && ms < retention.Milliseconds() {
		retention, whose = time.Duration(ms)*time.Millisecond, "the configured retention.ms"
	}
	if s.stores.Config.Embedded {
		retention, whose = s.EmbeddedRetention, "the embedded broker's retention"
	}
	return "a pause beyond " + paused.Add(retention).UTC().Format("2006-01-02 15:04 UTC") + " exceeds " + whose + ", and then forces a reindex"
}

// addPauseStatus shows a paused store as waiting, because existing clients know no other state.
func (s *Reporter) addPauseStatus(one *api.Store, known *record.Record, live record.Reports) {
	if !known.IsPaused() || one.Removed {
		return
	}
	one.State, one.PausedSince = api.StoreWaiting, &known.Paused
	one.LastError = api.LastErrorOf(&kafkasync.Fault{
		What: "an operator paused the store at " + known.Paused.Format(time.DateTime+" MST"),
		Risk: s.RetentionRisk(known.Paused), Fix: api.ResumeStoreCommand(one.Name),
	})
	if fault := live.Outdated("store pause"); fault != nil {
		one.Warnings = append(slices.Clone(one.Warnings), *fault)
	}
}

// PendingApproval returns the error that explains why an action, such as a mass delete, is
// blocked until an operator runs 'store adopt'. It returns nil if no action is blocked.
func (s *Reporter) PendingApproval(name string, known *record.Record) *kafkasync.Fault {
	h, live := s.tallies.Of(name), s.stores.Live(name)
	h.mu.Lock()
	defer h.mu.Unlock()
	// An action that the operator has just approved still shows as blocked until the store process
	// sends its next status report. Ignore such outdated errors.
	foreign := known.Next != nil && !s.mayOverwrite(name, known)
	adopted := known.NewestGeneration() != nil && known.NewestGeneration().Adopt
	if hold, ok := errors.AsType[record.NeedsApprovalError](h.lastError); ok && !adopted {
		return hold.Fault
	}
	for _, r := range live {
		if r.Shrinks && known.Adopted != r.Definition.Hash || r.Held && !r.Shrinks && !adopted || r.Foreign && foreign {
			return r.LastError
		}
	}
	return nil
}

// PipelineFault describes a pipeline that is not streaming.
func PipelineFault(now *pipeline.Snapshot) *kafkasync.Fault {
	fault := &kafkasync.Fault{What: fmt.Sprintf("pipeline %s is %s", now.Name, now.State), Fix: "kafkasync status"}
	if now.Err != nil {
		cause := api.LastErrorOf(now.Err).AsFault()
		fault.What, fault.Fix = fault.What+": "+cause.What, cmp.Or(cause.Fix, fault.Fix)
	}
	return fault
}
