// Package staleness measures, for each store, the age of the oldest commit that its documents may
// lack. stages.go asks each stage for its oldest work, and waiting.go keeps the age of a commit
// while it moves between stages.
package staleness

import (
	"cmp"
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const (
	// idleMeasureEvery is how often the staleness is measured while no work waits. A status
	// measures it too, so the pause can only make the staleness too high.
	idleMeasureEvery = 5 * time.Second
	// saveStalenessEvery is how much a new leader may overestimate the staleness at first.
	saveStalenessEvery = 30 * time.Second
	// evidenceTimeout is how long a staleness stays unknown while it rests only on a saved value,
	// or on the start of the load. After that the store counts as being that stale.
	evidenceTimeout = 30 * time.Second
)

// Saved keeps the staleness in Raft for the next leader. *raftstate.Node implements it.
type Saved interface {
	Staleness() string
	SaveStaleness(ctx context.Context, encoded string) error
}

// Meter measures the staleness of all stores. It is safe for concurrent use.
type Meter struct {
	stores *registry.Registry
	raft   Saved
	log    *slog.Logger

	mu        sync.Mutex
	byGroup   map[string]*generationStaleness // of the live generations
	committed map[string][]kafka.GroupTopic   // by group: see RecordGroups
	next      time.Time                       // no measurement is needed earlier
}

// New returns a Meter. It starts nothing.
func New(stores *registry.Registry, raft Saved, log *slog.Logger) *Meter {
	return &Meter{stores: stores, raft: raft, log: log}
}

// Reading is the result of one measurement of all stores.
type Reading struct {
	at      time.Time
	byStore map[string]staleness
}

// AddTo sets the staleness in a store's status.
func (r Reading) AddTo(one *api.Store) { cmp.Or(r.byStore[one.Name], notLoaded()).addTo(one, r.at) }

// staleness is the result of a measurement for one store.
type staleness struct {
	waiting

	unknown bool
}

// notLoaded is the staleness of documents that are being loaded, and lack commits of any age.
func notLoaded() staleness { return staleness{waiting: waiting{Stage: api.StageLoad}, unknown: true} }

// addTo sets the staleness in a store's status.
func (st staleness) addTo(one *api.Store, now time.Time) {
	one.StaleStage = st.Stage
	one.StaleSeconds = -1
	one.StaleBoundSeconds = usualBound.Seconds()
	if st.unknown {
		return
	}

	one.StaleSeconds = now.Sub(st.Since).Round(time.Millisecond).Seconds()
	one.StaleBoundSeconds = max(usualBound, st.Due.Sub(st.Since).Truncate(time.Second)).Seconds()
}

// RecordGroups gives the meter the offsets that Kafka has for the groups. They stand in for the
// reports of a process that is paused or dead.
func (m *Meter) RecordGroups(groups []kafka.Group) {
	committed := make(map[string][]kafka.GroupTopic, len(groups))
	for _, g := range groups {
		committed[g.Name] = g.Topics
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.committed = committed
}

// Watch measures the staleness if that is due. A follower forgets its measurements.
func (m *Meter) Watch(leading bool) {
	m.mu.Lock()
	due := !time.Now().Before(m.next)
	if !leading {
		m.byGroup, m.committed = nil, nil
	}
	m.mu.Unlock()

	if leading && due {
		m.Measure()
	}
}

// pipelineWork is the unfinished work of a pipeline, for all of its stores.
type pipelineWork struct {
	unpublished       time.Time // see pipeline.Status.OldestUnpublished
	lookups, deferred map[string]dependency.Waiting
	backfills         backfill.View
	ends              map[string][]int64 // see pipeline.Status.PublishedOffsets
	topics            map[string]string
}

// measurement is one look at all stages of all stores.
type measurement struct {
	*Meter

	now     time.Time
	work    map[string]*pipelineWork  // by pipeline
	reports map[string]record.Reports // by store, like the maps below
	byName  map[string]*record.Record
	writers []string // the stores whose targets are tables

	previous map[string]*generationStaleness // see Meter.byGroup
	saved    map[string]waiting              // by group; nil until it is needed
	results  map[string]staleness
}

// Measure returns the staleness of each store that has a record.
func (m *Meter) Measure() Reading {
	m.mu.Lock()
	defer m.mu.Unlock()

	look := &measurement{Meter: m, now: time.Now(), previous: m.byGroup, results: map[string]staleness{}}
	m.byGroup = make(map[string]*generationStaleness, len(look.previous))
	m.next = look.now.Add(idleMeasureEvery)
	if !look.readStages() {
		return Reading{at: look.now}
	}

	for name := range look.byName {
		if look.measure(name).Stage != "" {
			m.next = look.now
		}
	}
	return Reading{at: look.now, byStore: look.results}
}

// readStages reads the stages in the order in which work moves through them. A stage drops its work
// only once the next stage has it, so any other order could miss work that moves meanwhile.
func (m *measurement) readStages() (hasStores bool) {
	names := slices.Collect(maps.Keys(m.stores.Raft.Stores()))
	if len(names) == 0 {
		return false
	}

	m.work = make(map[string]*pipelineWork, len(m.stores.Pipelines))
	for i := range m.stores.Pipelines {
		p := &m.stores.Pipelines[i]
		work := &pipelineWork{unpublished: p.Status.OldestUnpublished(m.now)}
		work.lookups, work.deferred = p.Dependencies.OldestWork()
		work.backfills = p.Backfills.View()
		m.work[p.Name] = work
	}

	m.reports = make(map[string]record.Reports, len(names))
	for _, name := range names {
		m.reports[name] = m.stores.Live(name)
	}

	m.byName = m.stores.SharedRecords()
	m.writers = m.stores.TableWriters(m.byName)

	for i := range m.stores.Pipelines {
		work := m.work[m.stores.Pipelines[i].Name]
		work.ends, work.topics = m.stores.Pipelines[i].Status.PublishedOffsets()
	}
	return true
}

// measure returns a store's staleness, and measures it at the first call.
func (m *measurement) measure(name string) staleness {
	if result, done := m.results[name]; done {
		return result
	}

	result := notLoaded()
	if gen := m.byName[name].Live; gen != nil && !gen.HasLostData() {
		g := m.stateOf(name, gen)
		g.own = (&stageReader{m, g, name, m.byName[name], gen}).oldestWork()

		result = m.addUpstream(name, g)
		result.unknown = result.unknown || g.isGuess(result.waiting, m.now)
		g.last = result.waiting
	}

	m.results[name] = result
	return result
}

// stateOf returns what is known about a live generation. A new leader starts at the saved
// staleness, and a new generation at the start of its load.
func (m *measurement) stateOf(name string, gen *record.Generation) *generationStaleness {
	group := m.stores.Group(name, gen.Name)
	g := m.previous[group]

	if g == nil {
		if m.saved == nil {
			m.saved = map[string]waiting{}
			_ = json.Unmarshal([]byte(m.raft.Staleness()), &m.saved) // empty before the first save
		}

		start, found := m.saved[group]
		if !found {
			start = waiting{Since: gen.LoadStartTime(), Due: m.now.Add(usualBound)}
		}
		g = newGenerationStaleness(group, start, m.now)
	}

	m.byGroup[group] = g
	return g
}

// addUpstream returns the older of a store's own work, and that of the stores whose targets its
// query reads. Their writes are new commits, so a relay keeps the age, with times for offsets.
func (m *measurement) addUpstream(name string, g *generationStaleness) staleness {
	var behind []waiting
	for _, other := range m.stores.UpstreamOf(name, m.writers, m.byName) {
		if m.readsTargetOf(other, name, map[string]bool{}) { // a cycle would never get fresher
			continue
		}

		result := m.measure(other)
		result.Stage = api.StageUpstream
		if result.unknown {
			return staleness{waiting: waiting{Stage: api.StageUpstream, Since: g.last.Since, Due: g.last.Due}, unknown: true}
		}
		behind = append(behind, result.waiting)
	}
	if len(behind) == 0 {
		return staleness{waiting: g.own}
	}

	upstream := oldestOf(m.now, behind...)
	g.upstream.handOff(m.now, upstream, []int64{m.now.UnixNano()})
	g.upstream.receive(map[int32]int64{0: g.own.Since.UnixNano()})

	written := g.upstream.arrived
	written.Stage = g.own.Stage
	written.Due = timex.Later(written.Due, g.own.Due)
	return staleness{waiting: oldestOf(m.now, upstream, g.own, written)}
}

// readsTargetOf reports whether a store reads another's target, directly or through further stores.
func (m *measurement) readsTargetOf(reader, writer string, visited map[string]bool) bool {
	if visited[reader] {
		return false
	}
	visited[reader] = true

	return slices.ContainsFunc(m.stores.UpstreamOf(reader, m.writers, m.byName), func(other string) bool {
		return other == writer || m.readsTargetOf(other, writer, visited)
	})
}

// KeepSaved saves the staleness of all stores until ctx ends. Without it, the commits that
// wait during a change of leader would lose their age.
func (m *Meter) KeepSaved(ctx context.Context) {
	for range wait.Ticks(ctx, saveStalenessEvery) {
		all := m.toSave(time.Now())
		if !cluster.IsLeader(m.stores.Raft.Status()) {
			continue
		}

		// Without stores, one last write removes the entries of those that were dropped.
		if len(all) == 0 && (m.raft.Staleness() == "" || len(m.stores.Raft.Stores()) > 0) {
			continue
		}

		encoded, err := json.Marshal(all)
		if len(all) == 0 {
			encoded = nil
		}
		if err == nil {
			err = m.raft.SaveStaleness(ctx, string(encoded))
		}
		if err != nil && ctx.Err() == nil {
			m.log.DebugContext(ctx, "the staleness of the stores could not be saved", "err", err)
		}
	}
}

func (m *Meter) toSave(now time.Time) map[string]waiting {
	m.mu.Lock()
	defer m.mu.Unlock()

	all := make(map[string]waiting, len(m.byGroup))
	for group, g := range m.byGroup {
		w := g.last
		if now.Sub(w.Since).Seconds() <= api.MaxInSyncSeconds || g.isGuess(w, now) {
			w.Stage = "" // the work will be done before anybody reads this
		}
		all[group] = w
	}
	return all
}
