// Package leader is the part of the Raft leader that coordinates the stores. A store keeps a
// target, such as a search index, equal to a SQL query. The processes that run a store send status
// reports to the leader. The leader keeps each store's state (record.Record) in Raft, and starts
// the consumer group and the backfill for each initial load or reindex.
package leader

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// Records keeps the records of the stores in the Raft state. It is implemented by *raftstate.Node.
type Records interface {
	cluster.Peers
	Ownership
	SavedStaleness
	// Ready returns nil once this node has applied the Raft log.
	Ready() error
	Stores() map[string]string
	EncodedStoreState(name string) string
	UpdateStoreState(ctx context.Context, name string, change func(record string) (string, error)) error
}

// Leader coordinates the stores. It handles the status reports of the processes that run them, and
// keeps each store's state in Raft. It also performs the two steps of an initial load or reindex
// that must not run twice: setting the consumer group's initial offsets, and starting the backfill.
// It never contacts a target.
type Leader struct {
	// EmbeddedRetention is how long the embedded broker keeps the messages of a stalled store.
	EmbeddedRetention time.Duration

	cfg *config.Config
	// reloaded holds the stores from the latest config reload; nil before the first.
	reloaded        atomic.Pointer[config.Config]
	records         Records
	groups          Groups
	pipelines       supervisor.Pipelines
	log             *slog.Logger
	started         time.Time
	changed         wait.Signal // see StoreStateChanged
	revisionChanged wait.Signal // signaled when the revision of any store changes
	decoded         storeStateCache
	meter           stalenessMeter
	starting        chan struct{} // a semaphore for resetOffsetsAndStartBackfill
	installationMu  wait.Mutex    // held while the installation's id is created

	mu          sync.Mutex
	leaderSince time.Time                   // when this node became leader; zero on a follower
	reloadedAt  time.Time                   // of the last SetStores
	stores      map[string]*storeState      // by store name
	throttles   map[string]api.Throttle     // by pipeline
	lookupTimes map[[2]string]time.Duration // by store and table: see recordLookupTime
}

// New returns the Leader for the stores in cfg.
func New(cfg *config.Config, records Records, groups Groups, pipelines supervisor.Pipelines, log *slog.Logger) *Leader {
	return &Leader{
		cfg: cfg, records: records, groups: groups, pipelines: pipelines, log: log,
		started: time.Now().UTC().Truncate(time.Millisecond), stores: map[string]*storeState{},
		starting: make(chan struct{}, maxStarting), throttles: map[string]api.Throttle{}, lookupTimes: map[[2]string]time.Duration{},
	}
}

// storeState is the leader's in-memory state of a store. Leader.mu guards reports, lastError,
// written and embedded.
type storeState struct {
	reports         map[string]receivedReport // the latest report of each process
	lastError       error                     // the error of the leader's last step
	written         uint64                    // documents written since this node became leader
	embedded        record.EmbedCounts        // likewise
	waits           sharedWaitState
	cost            costHistory
	lead            backfillLead
	explain         explainCall
	revision        int64       // the revision: see record.Answer.News
	revisionChanged wait.Signal // signaled when news changes

	// recordMu is held while the store's Raft state is changed. It also guards groupDeleteAttempts.
	recordMu            wait.Mutex
	groupDeleteAttempts map[string]int // by retired generation
}

type receivedReport struct {
	record.Report
	received time.Time
	lastSeen time.Time // time of the process's last report or heartbeat
}

// Run records when this node became the leader, and discards the in-memory state while the node is
// a follower. It also keeps the staleness of the stores measured and saved.
func (s *Leader) Run(ctx context.Context) {
	var saving sync.WaitGroup
	defer saving.Wait()
	saving.Go(func() { s.keepStalenessSaved(ctx) })

	for wait.For(ctx, wait.ClockAlignedPause(record.ReportEvery)) {
		leading := cluster.IsLeader(s.records.Status())
		s.mu.Lock()
		switch {
		case !leading:
			s.leaderSince, s.stores = time.Time{}, map[string]*storeState{}
		case s.leaderSince.IsZero():
			s.leaderSince = time.Now()
		}
		s.mu.Unlock()

		s.watchStaleness(leading)
	}
}

// storeStateAndLiveReports returns a store's in-memory state, and the latest reports of its live
// processes, sorted by process. latest is a new report to add, or nil.
func (s *Leader) storeStateAndLiveReports(name string, latest *record.Report) (*storeState, []record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.stores[name]
	if h == nil {
		h = &storeState{reports: map[string]receivedReport{}, groupDeleteAttempts: map[string]int{}, waits: sharedWaitState{turn: make(chan struct{}, 1)}}
		h.revision = time.Now().UnixNano() // differs from the value of any previous leader
		s.stores[name] = h
	}
	if latest != nil {
		before, known := h.reports[latest.Process]
		if known && latest.Written > before.Written {
			h.written += latest.Written - before.Written
		}
		if known {
			h.embedded.AddDifference(before.Embedded, latest.Embedded)
			h.recordWork(&before.Report, latest)
		}
		h.explain.receive(latest)
		// A new or changed process can alter which process is in charge of the store. Wake the long
		// polls, because an idle process would otherwise not ask the leader for a while.
		if len(h.reports) > 0 && (!known || before.Ready != latest.Ready || before.Reach.Stalled != latest.Reach.Stalled || before.Definition.Hash != latest.Definition.Hash) {
			s.wakeLongPollsLocked(h)
		}
		h.reports[latest.Process] = receivedReport{*latest, time.Now(), time.Now()}
	}
	s.forgetDeadProcesses(h)
	var live []record.Report
	for _, process := range slices.Sorted(maps.Keys(h.reports)) {
		live = append(live, h.reports[process].Report)
	}
	return h, live
}

// allProcessesHadTimeToReport reports whether this node has been the leader for long enough to have
// a report from every live process.
func (s *Leader) allProcessesHadTimeToReport() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.leaderSince.IsZero() && time.Since(s.leaderSince) > record.ProcessTimeout
}

func decodeStoreRaftState(text string) (r record.Record, err error) {
	if text == "" {
		return r, nil
	}
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		return r, fmt.Errorf("decoding the saved state of a store: %w", err)
	}
	return r, nil
}

// updateStoreRaftState applies edit to a store's record, and returns the result. edit may be called
// twice. The caller holds storeState.recordMu.
func (s *Leader) updateStoreRaftState(ctx context.Context, name string, edit func(*record.Record)) (r record.Record, err error) {
	edited := func(text string) (string, error) {
		if r, err = decodeStoreRaftState(text); err != nil {
			return "", err
		}
		edit(&r)
		if r.NewestGeneration() == nil {
			return "", nil
		}
		data, err := json.Marshal(r)
		return string(data), err
	}
	// Most reports change nothing, and must not cause a Raft write.
	before := s.records.EncodedStoreState(name)
	if after, err := edited(before); err != nil || after == before {
		return r, err
	}
	err = s.records.UpdateStoreState(ctx, name, edited)
	s.changed.Broadcast() // also after an error: the change may have been stored
	s.wakeLongPolls(name)
	return r, cluster.RefusalIfNoLeader(err)
}

// HandleHeartbeat handles the periodic status report of a process that runs a store. The result
// holds a record.Answer with the store's current state and the leader's instructions.
func (s *Leader) HandleHeartbeat(ctx context.Context, o api.StoreHeartbeat) (api.Result, error) {
	var r record.Report
	if err := json.Unmarshal(o.Report, &r); err != nil {
		return api.Result{}, fmt.Errorf("decoding the status report of store %s: %w", o.Store, err)
	}
	m, err := s.pipelines.Require(s.records, r.Definition.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	// Reject the report until this node has caught up with the Raft log, because its copy of the
	// store's state may be stale.
	if err := cmp.Or(cluster.RequireLeader(s.records), s.records.Ready()); err != nil {
		return api.Result{}, err
	}
	answer, err := s.handleStatusReport(ctx, o.Store, &r, m)
	if err != nil {
		return api.Result{}, err
	}
	if err := s.addOwnershipInfo(ctx, o.Store, &answer); err != nil {
		return api.Result{}, err
	}
	answer.Position, answer.Server = cluster.PipelineState(s.records, m.Name).Position, streamServerID(m)
	var result api.Result
	result.Answer, err = json.Marshal(answer)
	return result, err
}

func (s *Leader) handleStatusReport(ctx context.Context, name string, r *record.Report, m *supervisor.Pipeline) (record.Answer, error) {
	knowsTenants, err := s.supportsTenants(ctx, name, r)
	if err != nil {
		return record.Answer{}, err
	}

	h, live := s.storeStateAndLiveReports(name, r)
	h.recordMu.Lock()
	defer h.recordMu.Unlock()
	answer := record.Answer{Now: time.Now().UTC().Truncate(time.Millisecond), Unpublished: -1, Background: true, SpotChecks: true, Processes: len(live)}
	answer.KnowsTenants = knowsTenants
	addPeerReach(&answer, r, live)
	if e := r.Event; e != nil && e.Removed {
		e.Removed = s.tryDeleteOldConsumerGroup(ctx, h, name, e.Generation)
	}
	s.dropUnsupportedDependencies(ctx, name, r.Event)
	// Reindex with a changed definition only when all processes have it. During a deployment,
	// processes with the old and the new config file would otherwise keep canceling each other's
	// reindex. A new leader first waits until it has heard from every process, unless the store has
	// no generation yet.
	agreed := !storeDefinitionsDiffer(live) && (s.allProcessesHadTimeToReport() || s.cfg.Ephemeral || s.records.EncodedStoreState(name) == "")
	answer.Record, err = s.updateStoreRaftState(ctx, name, func(known *record.Record) {
		s.resetStateIfBrokerChanged(known)
		if r.Event != nil {
			known.ApplyStoreEvent(r.Event, answer.Now)
		}
		if newest := known.NewestGeneration(); s.cfg.Ephemeral && newest != nil && newest.HasLostData() {
			newest.Losses = 0 // no backoff: tests empty their targets repeatedly
		}
		if agreed && knowsTenants && agreeOnTenants(live) {
			known.UpdateTenants(&r.Definition)
		}
		if agreed && r.Ready && knowsTenants {
			known.StartReindexIfNeeded(r.Definition, answer.Now)
		} else if newest := known.NewestGeneration(); newest != nil {
			known.StartReindexIfNeeded(newest.Definition, answer.Now)
		}
		if r.Verifiable {
			known.StartVerificationIfDue(answer.Now)
		}
		s.updateTrackedDependencies(name, known)
		known.RepairDamage(answer.Now, s.cfg.Ephemeral)
		if slices.ContainsFunc(live, func(r record.Report) bool { return !r.KnowsTenants }) {
			known.RequireWholePasses()
		}
	})
	if err != nil {
		return answer, err
	}
	answer.InCharge = chooseProcessInCharge(live, &answer.Record) == r.Process
	s.recordLookupTime(name, h, &answer.Record)
	if answer.InCharge && !answer.Record.IsPaused() {
		lastError := (&storeCoordinator{s, name, &answer.Record, r, m}).advanceBackfills(ctx)
		s.mu.Lock()
		h.lastError = lastError
		s.mu.Unlock()
	}
	s.mu.Lock()
	answer.Explain, answer.Throttled = h.explain.request, s.throttles[m.Name].Why != ""
	answer.News, answer.CatchUp, answer.Drain, answer.Analyze = h.revision, h.waits.catchUp, h.waits.drain, h.waits.analyze
	answer.SpotCheck = h.waits.spotCheck
	answer.Hurry = h.waits.lastAwaitedReconciliationID(answer.Record.Served)
	if r.Event != nil && r.Event.Trace != nil && answer.Record.Served != nil {
		h.waits.traced = time.Now()
	}
	if e := r.Event; e != nil && e.Tenants != nil && len(e.Tenants.Listed) > 0 {
		h.waits.listed = time.Now()
	}
	s.mu.Unlock()
	addPipelineProgress(ctx, m, &answer, r.Number)
	if _, age := s.deferredRows(name, answer.Record.Served); answer.Unpublished >= 0 {
		answer.Unpublished += age
	}
	return answer, nil
}

// storeDefinitionsDiffer reports whether the processes have different definitions of the store.
func storeDefinitionsDiffer(live []record.Report) bool {
	return slices.ContainsFunc(live, func(r record.Report) bool { return r.Definition.Hash != live[0].Definition.Hash })
}

// chooseProcessInCharge returns the process that runs the store's singleton tasks, such as
// reconciliation. It prefers a process whose config matches the newest generation, and then one
// that is ready. Among equals, it takes the first by name.
func chooseProcessInCharge(live []record.Report, known *record.Record) string {
	rank := func(r record.Report) (n int) {
		if newest := known.NewestGeneration(); newest != nil && r.Definition.Hash == newest.Definition.Hash {
			n += 2
		}
		if r.Ready {
			n++
		}
		return n
	}
	return slices.MaxFunc(live, func(a, b record.Report) int { return cmp.Compare(rank(a), rank(b)) }).Process
}

// addPipelineProgress adds the pipeline's lag and its running touch backfills to the answer. If
// reserveSeq is set, it also reserves a message sequence number, from which the store process
// derives a document version.
func addPipelineProgress(ctx context.Context, m *supervisor.Pipeline, answer *record.Answer, reserveSeq bool) {
	answer.ClockOffset = m.Status.ClockOffset()
	if now := m.Status.Snapshot(time.Now()); now.State == pipeline.Streaming && now.LagSeconds >= 0 {
		answer.Unpublished = time.Duration(now.LagSeconds*float64(time.Second)) + m.Dependencies.OldestQueuedChangeAge()
	}
	for _, j := range m.Backfills.View().Backfills {
		if j.Why == backfill.Touch && j.State == backfill.Running {
			answer.TouchBackfills = append(answer.TouchBackfills, j.ID)
		}
	}
	if out := m.Outlet.Load(); out != nil && reserveSeq {
		// After an error answer.Seq is 0, so the store process asks again. The pipeline's status shows
		// the cause.
		ctx, cancel := context.WithTimeout(ctx, record.ProcessTimeout/4)
		defer cancel()
		answer.Seq, _ = out.ReserveAfterChanges(ctx)
	}
}

// streamServerID returns record.Answer.Server. Without a stream, the server may have restarted.
func streamServerID(m *supervisor.Pipeline) string {
	if m == nil || m.Outlet.Load() == nil {
		return ""
	}
	if db, ok := m.Source.(source.ServerIdentifier); ok {
		return db.StreamServerID()
	}
	return ""
}
