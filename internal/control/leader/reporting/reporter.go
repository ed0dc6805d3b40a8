// Package reporting builds the status of the stores from what the leader knows about them.
package reporting

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/leader/staleness"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Reporter builds the status of the stores. It is safe for concurrent use.
type Reporter struct {
	// EmbeddedRetention is how long the embedded broker keeps the messages of a stalled store.
	EmbeddedRetention time.Duration

	stores       *registry.Registry
	meter        *staleness.Meter
	mayOverwrite func(store string, known *record.Record) bool

	tallies     registry.PerStore[tally]
	lookupTimes registry.PerStore[atomic.Int64] // by store and table: see RecordLookupTime
}

// New returns a Reporter. mayOverwrite reports whether an operator has allowed a store's new
// generation to replace another owner's documents.
func New(stores *registry.Registry, meter *staleness.Meter, mayOverwrite func(string, *record.Record) bool) *Reporter {
	return &Reporter{stores: stores, meter: meter, mayOverwrite: mayOverwrite}
}

// Describe returns a store's status without its staleness. decodeErr is the error of decoding known.
func (s *Reporter) Describe(name string, known *record.Record, decodeErr error) api.Store {
	one := api.Store{Name: name}
	s.addStoreStatus(&one, known, decodeErr)
	s.addTableStatus(&one, known)
	return one
}

// AddStoresToStatus adds all stores to the leader's status, including those that were removed from
// the config file but still have Raft state. It removes the stores' consumer groups from the list
// of consumers, because each store shows its own lag.
func (s *Reporter) AddStoresToStatus(status *api.Status) {
	for i := range status.Pipelines {
		status.Pipelines[i].Throttle = s.stores.Throttle(status.Pipelines[i].Name)
	}
	stale := s.meter.Measure()
	records, shown := s.stores.Raft.Stores(), map[string]api.Store{}
	for name := range records {
		shown[name] = api.Store{Name: name}
	}
	for _, one := range s.stores.Configured().Stores {
		shown[one.Name] = api.Store{Name: one.Name, Kind: one.Target.Kind, Pipeline: one.Pipeline, Table: one.Table}
	}
	if s.stores.Configured().StoresProblem != nil && len(shown) == 0 {
		shown[""] = api.Store{}
	}
	for _, name := range slices.Sorted(maps.Keys(shown)) {
		one := shown[name]
		known, err := registry.Decode(records[name])
		s.addStoreStatus(&one, &known, err)
		one.Warnings = slices.Concat(one.Warnings, missedDeletesWarning(known.NewestGeneration(), status.Repairs, time.Now()))
		addPipelineStatus(&one, status.Pipelines)
		status.Consumers = slices.DeleteFunc(slices.Clone(status.Consumers), func(c api.Consumer) bool {
			// If the store's consumer group has stalled, count that time as lag. The lag that store
			// processes report can be too low: it covers only the messages that they have fetched,
			// and a process that cannot reach a node reports nothing.
			if known.Served != nil && c.Group == s.stores.Group(name, known.Served.Name) && c.IdleSeconds > 0 {
				one.BehindSeconds = max(one.BehindSeconds, c.IdleSeconds)
			}
			return record.IsStoreGroup(c.Group, s.stores.Config.Name, name)
		})
		s.addTableStatus(&one, &known)
		s.addLoadStatus(&one, &known, status.Pipelines)
		stale.AddTo(&one)
		if next := known.Next; next != nil {
			one.Filling.Total = estimateTotalRows(status.Backfills, next)
		}
		status.Stores = append(status.Stores, one)
	}
}

// addPipelineStatus adds the pipeline's lag and errors to a store's status. The store's processes
// cannot report them, because a stalled pipeline looks to them like an idle table.
func addPipelineStatus(one *api.Store, pipelines []api.Pipeline) {
	i := slices.IndexFunc(pipelines, func(p api.Pipeline) bool { return p.Name == one.Pipeline })
	if i < 0 {
		return
	}
	p := &pipelines[i]
	if one.BehindSeconds >= 0 {
		one.BehindSeconds = max(one.BehindSeconds, p.LagSeconds)
	}
	retrying := p.State == string(pipeline.Starting) && p.Error != ""
	stalled := retrying || p.State == string(pipeline.Waiting) || p.State == string(pipeline.Stopped)
	if one.Fault == nil && stalled {
		one.State = api.StoreWaiting
		one.LastError = api.LastErrorOf(p.FaultOfItsStores())
	}
	if stalled && one.Updates != record.UpdatesIncomplete {
		one.Updates = record.UpdatesStopped
	}
}

// estimateTotalRows estimates the number of rows of an initial load or reindex; -1 if unknown.
func estimateTotalRows(all []api.Backfill, gen *record.Generation) int64 {
	for i := range all {
		b := &all[i]
		if b.ID == gen.Backfill || gen.Backfill == 0 && b.Why == "gap" && b.Pipeline == gen.Definition.Pipeline && b.Table == gen.Definition.Table {
			if b.State == "done" {
				return b.Rows
			}
			return cmp.Or(b.Total, -1)
		}
	}
	return -1
}

// addStoreStatus fills in one store's state, progress, warnings and error, from its Raft state
// (known) and the status reports of its processes. decodeErr is the error from decoding known, or
// nil.
func (s *Reporter) addStoreStatus(one *api.Store, known *record.Record, decodeErr error) {
	h, live := s.tallies.Of(one.Name), s.stores.Live(one.Name)
	h.mu.Lock()
	lastError := cmp.Or(decodeErr, s.withAdviceForOwnError(h.lastError))
	embedded := h.embedded
	h.mu.Unlock()
	one.Embeddings = embeddingStatus(embedded, known, live)
	one.Processes, one.Documents, one.BehindSeconds = len(live), -1, -1
	one.Updates = record.MergeUpdates(known, live)
	addGenerationProgressToStatus(one, known, live)
	addDamageStatus(one, known, live)
	for i := range live {
		if r := &live[i]; r.LastError != nil {
			lastError = cmp.Or(lastError, s.withAdviceForConfigFile(errorOfProcess(r, live)))
		}
		one.Warnings = live[0].Warnings
		one.DroppedLogLines += live[i].DroppedLogLines
	}
	warnOfHandovers(one, live)
	s.addTenantStatus(one, known)
	warnIfQueryTablesUntracked(one, known, live)
	lastError = cmp.Or(lastError, whyLiveGenerationIsStale(one.Name, known))
	switch {
	case len(live) > 0 && live.DefinitionsDiffer():
		one.Warnings = append(slices.Clone(one.Warnings), kafkasync.Fault{
			What: "the store processes run with different config files; a changed query takes effect only after every process has loaded it",
			Fix:  "send SIGHUP to every 'kafkasync stores' process that still uses the old config file",
		})
	case len(live) > 0:
	case s.stores.Configured().StoresProblem != nil:
		lastError = &kafkasync.Fault{What: "the stores section of the config file has an error", Fix: "kafkasync check # shows the error"}
	case !s.stores.HeardFromAll():
		one.State = api.StoreStarting
	case s.stores.InConfig(one.Name) && s.stores.Config.Embedded:
		lastError = &kafkasync.Fault{What: "no process is running the store", Fix: "check the node's log for the errors of its store process"}
	case s.stores.InConfig(one.Name):
		lastError = &kafkasync.Fault{What: "no process is running the store", Fix: "run 'kafkasync stores'; if that process is already " +
			"running, check its log"}
	default:
		one.Removed = true
		lastError = &kafkasync.Fault{
			What: "the store is no longer in the config file, so its documents are not updated",
			Fix:  "add the store to the config file again; or, if the store is no longer needed: kafkasync store drop " + one.Name,
		}
	}
	if lastError != nil {
		one.State, one.LastError = api.StoreWaiting, api.LastErrorOf(lastError)
	}
	s.addPauseStatus(one, known, live)
}

// withAdviceForConfigFile rewrites the advice of package consumer, which names the fields of its Go
// API, and assumes an external Kafka.
func (s *Reporter) withAdviceForConfigFile(fault kafkasync.Fault) error {
	fix := strings.NewReplacer("Config.Brokers", "kafka.brokers", "Config.Kafka", "kafka.config", "Config.Topics", "the table's rule").Replace(fault.Fix)
	// Each reindex has a group of its own, so an ACL must cover them all.
	if groups := "--group " + s.stores.Config.Name + "-store-"; strings.Contains(fix, groups) {
		command, _, _ := strings.Cut(fix, groups)
		fix = command + groups + " --resource-pattern-type prefixed --operation Read --operation Delete"
	}
	if s.stores.Config.Embedded && strings.Contains(fault.Fix, "Config.Brokers") {
		fix = "check the node's log for errors of the embedded broker; if the problem persists, restart the node"
	}
	fault.Fix = fix
	return &fault
}

// withAdviceForOwnError is withAdviceForConfigFile for the leader, which uses package consumer to
// create a generation's group.
func (s *Reporter) withAdviceForOwnError(err error) error {
	if !errors.As(err, new(*kafkasync.Fault)) {
		return err
	}
	doing, fault := kafkasync.FaultOf(err)
	return fmt.Errorf("%s%w", doing, s.withAdviceForConfigFile(fault))
}

// whyLiveGenerationIsStale returns why the documents that applications see are stale, or nil.
func whyLiveGenerationIsStale(name string, known *record.Record) error {
	newest, served := known.NewestGeneration(), known.Served
	switch {
	case newest != nil && newest.HasLostData() && !newest.Alternated.IsZero():
		return &kafkasync.Fault{
			What: "the target's address alternates between servers that accept writes, and some lack the store's documents",
			Risk: "applications get stale or missing documents",
			Fix: fmt.Sprintf("use an address that leads to one server; the store reindexes once the address has not moved for %s. "+
				"To reindex now: kafkasync store rebuild %s", newest.EarliestReindexTime().Sub(newest.Alternated), name),
		}
	case newest != nil && newest.HasLostData():
		return &kafkasync.Fault{
			What: fmt.Sprintf("%s; this has happened before, so the next reindex is delayed until %s",
				newest.Outdated, newest.EarliestReindexTime().Format("15:04:05 MST")),
			Fix: "find out what deletes the documents, and check that all store processes always reach the same server. To reindex now: " +
				"kafkasync store rebuild " + name,
		}
	case served == nil || served == newest:
	case served.HasLostData():
		return &kafkasync.Fault{What: served.Outdated + ", so search results are incomplete until the reindex has finished", Fix: record.FixReindexing}
	case newest.Definition.Place != served.Definition.Place || newest.Definition.Pipeline != served.Definition.Pipeline:
		return &kafkasync.Fault{
			What: "the store's index or pipeline was changed in the config file, so the previous index is not updated while the new index is loading",
			Fix:  record.FixReindexing,
		}
	}
	return nil
}

// addGenerationProgressToStatus adds the document count, the lag and the progress of the live
// generation and of the generation being built to a store's status.
func addGenerationProgressToStatus(one *api.Store, known *record.Record, live record.Reports) {
	one.State = api.StoreStarting
	if newest := known.NewestGeneration(); newest != nil {
		one.Pipeline, one.Table = newest.Definition.Pipeline, newest.Definition.Table
	}
	for _, gen := range known.ActiveGenerations() {
		p := live.Progress(known, gen.Name)
		// Show the size and lag of the live generation. During the initial load there is none yet,
		// so show those of the generation being built.
		if gen == known.Served || known.Served == nil {
			one.Documents, one.Target, one.Generation = p.Documents, gen.Definition.Place, gen.Name
			one.Query = gen.Definition.Query
			if len(live) > 0 {
				one.BehindSeconds = p.Behind.Seconds()
			}
		}
		if len(gen.Refused) > 0 || gen.MoreRefused {
			one.Refused, one.MoreRefused = gen.Refused, gen.MoreRefused
		}
		if gen == known.Next {
			one.State, one.Filling = api.StoreFilling, &api.StoreLoadProgress{Why: gen.Why, Documents: p.Documents}
			continue
		}
		one.State, one.Reconciliation = api.StoreFollowing, api.NewReconciliationStatus(&gen.Passes, time.Now())
		one.Drift = api.NewDriftStatus(gen, time.Now())
		if phase := gen.Phase(); phase == record.Recovering || phase == record.Repairing {
			one.State, one.Filling = api.StoreFilling, &api.StoreLoadProgress{Why: record.WhyRepair, Documents: -1, Total: -1}
		} else if phase == record.Resuming {
			one.State = api.StoreStarting
		}
		if v := known.Verification; v != nil && !v.Began.IsZero() {
			one.Verification = v
			v.Checked = max(v.Checked, p.Checked)
		}
	}
}

// missedDeletesWarning returns a warning if the target is a queue, such as a Redis stream, whose
// consumers may have missed deletes. After changes were lost, all existing rows are sent again, but
// the rows deleted meanwhile are unknown. The warning is shown for a day after the loss. gen is the
// state of the store's latest load, or nil.
func missedDeletesWarning(gen *record.Generation, repairs []api.Repair, now time.Time) []kafkasync.Fault {
	if gen == nil || !gen.Definition.Queue {
		return nil
	}
	const shownFor = 24 * time.Hour // like the repairs
	var what string
	switch d := &gen.Definition; {
	case slices.ContainsFunc(repairs, func(r api.Repair) bool { return r.Pipeline == d.Pipeline && r.Table == d.Table }):
		what = d.Table + " had a gap (missed changes), and the stream has no entries for rows that were deleted during the gap"
	case gen.Why != "" && now.Sub(gen.LoadStartTime()) < shownFor:
		what = "the store began to resend all rows at " + gen.LoadStartTime().Format("2006-01-02 15:04 UTC") + ", because " + gen.Why + "; the stream " +
			"may have no entries for rows that were deleted before that time"
	default:
		return nil
	}
	return []kafkasync.Fault{{
		What: what, Risk: "the stream's consumers may still hold data for the deleted rows",
		Fix: "find the rows that no longer exist in the table, and delete them from the consumers' data; this warning disappears after a day",
	}}
}
