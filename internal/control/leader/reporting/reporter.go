// Package reporting builds the status of the stores from what the leader knows about them.
package reporting

import (
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/leader/staleness"
	"github.com/kafkasync/kafkasync/internal/control/status/diagnosis"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/condition"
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

// AddStoresToStatus adds all stores to the leader's status, including those that were removed from
// the config file but still have a record. It removes the stores' consumer groups from the list of
// consumers, because each store shows its own lag.
func (rep *Reporter) AddStoresToStatus(status *api.Status) {
	for i := range status.Pipelines {
		status.Pipelines[i].Throttle = rep.stores.Throttle(status.Pipelines[i].Name)
	}

	stale := rep.meter.Measure()

	for _, name := range rep.namesToShow(rep.stores.Raft.Stores()) {
		known, err := rep.recordOf(name)
		f := rep.gather(name, known, err)
		f.Repairs = status.Repairs
		f.Pipeline = slicesx.Find(status.Pipelines, func(p api.Pipeline) bool { return p.Name == f.Store.Pipeline })

		rep.addLag(f, status)
		stale.AddTo(f.Store)
		if known.Next != nil {
			f.Store.Loading.Total = estimateTotalRows(status.Backfills, known.Next)
		}

		rep.addTableStatus(f.Store, known)
		rep.addLoadStatus(f.Store, known, status.Pipelines)
		rep.addCatchUp(f.Store, known, status.Backfills, f.Now)
		status.Stores = append(status.Stores, diagnose(f))
	}
}

// recordOf returns a record that must not be modified. The leader builds its status all the time,
// and a record with thousands of tenants takes milliseconds to decode.
func (rep *Reporter) recordOf(name string) (*record.Record, error) {
	if known := rep.stores.SharedRecord(name); known != nil && known.NewestGeneration() != nil {
		return known, nil
	}

	known, err := rep.stores.Record(name)
	return &known, err
}

// Describe returns what a command needs of a store's status. It is cheap, because it measures no
// staleness and no tables. decodeErr is the error of decoding known.
func (rep *Reporter) Describe(name string, known *record.Record, decodeErr error) api.Store {
	f := rep.gather(name, known, decodeErr)
	f.Store.StaleSeconds = -1
	f.Store.StaleBoundSeconds = api.UsualStaleBoundSeconds

	if m := rep.stores.PipelineOf(name, known); m != nil {
		now := m.Status.Snapshot(f.Now)
		f.Pipeline = &api.Pipeline{Name: m.Name, State: string(now.State), LastError: api.LastErrorOf(now.Err)}

		if now.State == pipeline.Paused {
			f.Pipeline.State = string(pipeline.Waiting)
			f.Pipeline.PausedSince = &f.Now
		}
	}
	return diagnose(f)
}

// DescribeWithTables is Describe with the tables of the store's query.
func (rep *Reporter) DescribeWithTables(name string, known *record.Record) api.Store {
	one := rep.Describe(name, known, nil)
	rep.addTableStatus(&one, known)
	return one
}

// namesToShow has the name "" for a config file whose stores cannot be read.
func (rep *Reporter) namesToShow(records map[string]string) []string {
	cfg := rep.stores.Configured()
	names := slicesx.SortedSet(slices.Collect(maps.Keys(records)), slicesx.Map(cfg.Stores, func(one config.Store) string { return one.Name }))

	if len(names) == 0 && cfg.StoresProblem != nil {
		return []string{""}
	}
	return names
}

// gather collects what the leader knows about a store without a look at the cluster's status.
func (rep *Reporter) gather(name string, known *record.Record, decodeErr error) *diagnosis.Facts {
	live := rep.stores.Live(name)
	own, embedded := rep.tallies.Of(name).snapshot()

	f := &diagnosis.Facts{
		Store:         &api.Store{Name: name, Processes: len(live), Documents: -1, LagSeconds: -1},
		Record:        known,
		Reports:       live,
		Own:           condition.Of("", decodeErr).With(own...),
		Uncaptured:    map[string]map[string]error{},
		HeardFromAll:  rep.stores.HeardFromAll(),
		InvalidConfig: rep.stores.Configured().StoresProblem != nil,
		MayOverwrite:  rep.mayOverwrite(name, known),
		Embedded:      rep.stores.Config.Embedded,
		Now:           time.Now(),
	}
	if known.IsPaused() {
		f.PauseRisk = rep.RetentionRisk(known.Paused)
	}
	for _, gen := range known.ActiveGenerations() {
		f.Uncaptured[gen.Name] = registry.UncapturedTenants(gen, rep.stores.Pipelines.Find(gen.Definition.Pipeline))
	}

	one := f.Store
	entry := slicesx.Find(rep.stores.Configured().Stores, func(entry config.Store) bool { return entry.Name == name })
	if entry != nil {
		f.InConfig = true
		one.Kind = entry.Target.Kind
		one.Pipeline = entry.Pipeline
		one.Table = entry.Table
	}

	one.Updates = record.MergeUpdates(known, live)
	one.Embeddings = embeddingStatus(embedded, known, live)
	for i := range live {
		one.DroppedLogLines += live[i].DroppedLogLines
	}
	addGenerationProgressToStatus(one, known, live)
	addDamageStatus(one, known, live)
	if known.IsPaused() && one.Documents < 0 {
		one.Documents = rep.tallies.Of(name).lastCount(one.Generation)
	}

	if len(live) == 0 && !f.HeardFromAll { // a missing report is unknown, and not healthy
		one.State = api.StoreStarting
	}
	return f
}

// addLag adds the lag of the store's pipeline and consumer group. A process counts only the
// messages that it has fetched, and reports nothing while it cannot reach a node.
func (rep *Reporter) addLag(f *diagnosis.Facts, status *api.Status) {
	one := f.Store

	if p := f.Pipeline; p != nil && one.LagSeconds >= 0 {
		one.LagSeconds = max(one.LagSeconds, p.LagSeconds)
	}
	if p := f.Pipeline; p != nil && p.IsStalled() && one.Updates != record.UpdatesIncomplete {
		one.Updates = record.UpdatesStopped
	}

	status.Consumers = slicesx.WithoutFunc(status.Consumers, func(c api.Consumer) bool {
		if gen := f.Record.Live; gen != nil && c.Group == rep.stores.Group(one.Name, gen.Name) && c.IdleSeconds > 0 {
			one.LagSeconds = max(one.LagSeconds, c.IdleSeconds)
		}
		return record.IsStoreGroup(c.Group, rep.stores.Config.Name, one.Name)
	})
}

// diagnose returns the store's status with its conditions, and with all that follows from them.
func diagnose(f *diagnosis.Facts) api.Store {
	one := f.Store
	all := diagnosis.Conditions(f)
	one.SetConditions(all)

	one.Removed = all.OfKind(condition.Removed) != nil
	if all.OfKind(condition.Paused) != nil {
		one.PausedSince = &f.Record.Paused
	}

	if gen := f.Record.NewestGeneration(); gen != nil && gen.Definition.Tenants != nil {
		one.Tenants = &api.StoreTenants{
			Count:      len(gen.Tenants.Known),
			Failing:    api.TenantsWith(all, condition.FailingTenants),
			Uncaptured: api.TenantsWith(all, condition.UncapturedTenants),
		}
	}

	if one.State == api.StoreWaiting { // nobody knows how long a change takes
		for i := range one.Tables {
			one.Tables[i].DelaySeconds = nil
		}
	}
	return *one
}

// RetentionRisk says when the broker may delete messages that a paused store has not read.
func (rep *Reporter) RetentionRisk(paused time.Time) string {
	// Kafka's default for messages, and for the offsets of a group without members.
	retention, whose := 7*24*time.Hour, "Kafka's default retention"
	ms, err := strconv.ParseInt(rep.stores.Config.Kafka.Topics.Config["retention.ms"], 10, 64)
	if err == nil && ms > 0 && ms < retention.Milliseconds() {
		retention = time.Duration(ms) * time.Millisecond
		whose = "the configured retention.ms"
	}
	if rep.stores.Config.Embedded {
		retention = rep.EmbeddedRetention
		whose = "the embedded broker's retention"
	}

	end := paused.Add(retention).UTC().Format("2006-01-02 15:04 UTC")
	return "a pause beyond " + end + " exceeds " + whose + ", and then forces a reindex"
}
