package leader

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/sink/kafka"
)

const (
	// idleMeasureEvery is how often the staleness is measured while no work waits. A status measures
	// it too, so the pause can only make the staleness too high.
	idleMeasureEvery = 5 * time.Second
	// saveStalenessEvery is how much a new leader may overestimate the staleness at first.
	saveStalenessEvery = 30 * time.Second
	// evidenceTimeout is how long a staleness stays unknown while it rests only on a saved value, or
	// on the start of the load. After that the store counts as being that stale.
	evidenceTimeout = 30 * time.Second
)

// SavedStaleness keeps the staleness in Raft for the next leader. *raftstate.Node implements it.
type SavedStaleness interface {
	Staleness() string
	SaveStaleness(ctx context.Context, encoded string) error
}

// stalenessMeter holds what the leader remembers between two measurements.
type stalenessMeter struct {
	mu        sync.Mutex
	byGroup   map[string]*generationStaleness // of the live generations
	committed map[string][]kafka.GroupTopic   // by group: see RecordConsumerGroups
	next      time.Time                       // no measurement is needed earlier
}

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

// RecordConsumerGroups gives the leader the offsets that Kafka has for the groups. They stand in
// for the reports of a process that is paused, dead or of an earlier release.
func (s *Leader) RecordConsumerGroups(groups []kafka.Group) {
	committed := make(map[string][]kafka.GroupTopic, len(groups))
	for _, g := range groups {
		committed[g.Name] = g.Topics
	}

	s.meter.mu.Lock()
	defer s.meter.mu.Unlock()
	s.meter.committed = committed
}

// watchStaleness measures the staleness if that is due. A follower forgets its measurements.
func (s *Leader) watchStaleness(leading bool) {
	s.meter.mu.Lock()
	due := !time.Now().Before(s.meter.next)
	if !leading {
		s.meter.byGroup, s.meter.committed = nil, nil
	}
	s.meter.mu.Unlock()

	if leading && due {
		s.measureStaleness()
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
	*Leader

	now     time.Time
	work    map[string]*pipelineWork   // by pipeline
	reports map[string][]record.Report // by store, like the maps below
	byName  map[string]*record.Record
	writers []string // the stores whose targets are tables

	previous map[string]*generationStaleness // see stalenessMeter.byGroup
	saved    map[string]waiting              // by group; nil until it is needed
	results  map[string]staleness
}

// measureStaleness returns the staleness of each store that has a record, and when it was measured.
func (s *Leader) measureStaleness() (map[string]staleness, time.Time) {
	s.meter.mu.Lock()
	defer s.meter.mu.Unlock()

	m := &measurement{Leader: s, now: time.Now(), previous: s.meter.byGroup, results: map[string]staleness{}}
	s.meter.byGroup, s.meter.next = make(map[string]*generationStaleness, len(m.previous)), m.now.Add(idleMeasureEvery)
	if !m.readStages() {
		return nil, m.now
	}

	for name := range m.byName {
		if m.measure(name).Stage != "" {
			s.meter.next = m.now
		}
	}
	return m.results, m.now
}

// readStages reads the stages in the order in which work moves through them. A stage drops its work
// only once the next stage has it, so any other order could miss work that moves meanwhile.
func (m *measurement) readStages() (hasStores bool) {
	names := slices.Collect(maps.Keys(m.records.Stores()))
	if len(names) == 0 {
		return false
	}

	m.work = make(map[string]*pipelineWork, len(m.pipelines))
	for i := range m.pipelines {
		p := &m.pipelines[i]
		work := &pipelineWork{unpublished: p.Status.OldestUnpublished(m.now)}
		work.lookups, work.deferred = p.Dependencies.OldestWork()
		work.backfills = p.Backfills.View()
		m.work[p.Name] = work
	}

	m.reports = make(map[string][]record.Report, len(names))
	for _, name := range names {
		_, m.reports[name] = m.storeStateAndLiveReports(name, nil)
	}

	m.byName = m.decoded.decodeAll(m.records.Stores())
	m.writers = m.tableWriters(m.byName)

	for i := range m.pipelines {
		work := m.work[m.pipelines[i].Name]
		work.ends, work.topics = m.pipelines[i].Status.PublishedOffsets()
	}
	return true
}

// measure returns a store's staleness, and measures it at the first call.
func (m *measurement) measure(name string) staleness {
	if result, done := m.results[name]; done {
		return result
	}

	result := notLoaded()
	if gen := m.byName[name].Served; gen != nil && !gen.HasLostData() {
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
	group := record.ConsumerGroupName(m.cfg.Name, name, gen.Name)
	g := m.previous[group]

	if g == nil {
		if m.saved == nil {
			m.saved = map[string]waiting{}
			_ = json.Unmarshal([]byte(m.records.Staleness()), &m.saved) // empty before the first save
		}

		start, found := m.saved[group]
		if !found {
			start = waiting{Since: gen.LoadStartTime(), Due: m.now.Add(usualBound)}
		}
		g = newGenerationStaleness(group, start, m.now)
	}

	m.meter.byGroup[group] = g
	return g
}

// addUpstream returns the older of a store's own work, and that of the stores whose targets its
// query reads. Their writes are new commits, so a relay keeps the age, with times for offsets.
func (m *measurement) addUpstream(name string, g *generationStaleness) staleness {
	var behind []waiting
	for _, other := range m.upstreamOf(name, m.writers, m.byName) {
		if m.readsTargetOf(other, name, map[string]bool{}) { // a cycle would never get fresher
			continue
		}

		result := m.measure(other)
		if result.Stage = api.StageUpstream; result.unknown {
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
	written.Stage, written.Due = g.own.Stage, later(written.Due, g.own.Due)
	return staleness{waiting: oldestOf(m.now, upstream, g.own, written)}
}

// readsTargetOf reports whether a store reads another's target, directly or through further stores.
func (m *measurement) readsTargetOf(reader, writer string, visited map[string]bool) bool {
	if visited[reader] {
		return false
	}
	visited[reader] = true

	return slices.ContainsFunc(m.upstreamOf(reader, m.writers, m.byName), func(other string) bool {
		return other == writer || m.readsTargetOf(other, writer, visited)
	})
}

// keepStalenessSaved saves the staleness of all stores until ctx ends. Without it, the commits that
// wait during a change of leader would lose their age.
func (s *Leader) keepStalenessSaved(ctx context.Context) {
	for range wait.Ticks(ctx, saveStalenessEvery) {
		all := s.stalenessToSave(time.Now())
		if !cluster.IsLeader(s.records.Status()) {
			continue
		}

		// Without stores, one last write removes the entries of those that were dropped.
		if saved := s.records.Staleness(); len(all) == 0 && (saved == "" || saved == "{}" || len(s.records.Stores()) > 0) {
			continue
		}

		encoded, err := json.Marshal(all)
		if err == nil {
			err = s.records.SaveStaleness(ctx, string(encoded))
		}
		if err != nil && ctx.Err() == nil {
			s.log.DebugContext(ctx, "the staleness of the stores could not be saved", "err", err)
		}
	}
}

func (s *Leader) stalenessToSave(now time.Time) map[string]waiting {
	s.meter.mu.Lock()
	defer s.meter.mu.Unlock()

	all := make(map[string]waiting, len(s.meter.byGroup))
	for group, g := range s.meter.byGroup {
		w := g.last
		if now.Sub(w.Since).Seconds() <= api.MaxInSyncSeconds || g.isGuess(w, now) {
			w.Stage = "" // the work will be done before anybody reads this
		}
		all[group] = w
	}
	return all
}
