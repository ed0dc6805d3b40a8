// Package leader coordinates the stores on the Raft leader. It maintains their records, responds to the reports of their processes,
// and starts the consumer group and the backfill of each fill (an initial load or a reindex).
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
	"github.com/kafkasync/kafkasync/internal/api"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/cluster"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/supervisor"
	"github.com/kafkasync/kafkasync/internal/wait"
)

// Records keeps the records of the stores in the Raft state. It is implemented by *raftstate.Node.
type Records interface {
	cluster.Peers
	Ownership
	// Ready returns nil once this node has applied the log.
	Ready() error
	Stores() map[string]string
	ChangeStore(ctx context.Context, name string, change func(record string) (string, error)) error
}

// Leader is the leader's part in the stores. It answers the reports of their processes, keeps their records, and does the two steps of a fill
// that must not be done twice: it sets where the consumer group begins, and requests the rows. It never talks to a target.
type Leader struct {
	cfg       *config.Config
	reloaded  atomic.Pointer[config.Config] // holds the stores of the last reload; nil before the first
	records   Records
	groups    Groups
	pipelines supervisor.Pipelines
	log       *slog.Logger
	started   time.Time
	changed   wait.Signal // see Changed
	naming    wait.Mutex  // held while the installation's id is created

	mu         sync.Mutex
	since      time.Time              // when this node began to lead; zero while it does not
	reloadedAt time.Time              // of the last SetStores
	heard      map[string]*storeHeard // by the name of the store
}

// New returns the leader's half of the stores in cfg.
func New(cfg *config.Config, records Records, groups Groups, pipelines supervisor.Pipelines, log *slog.Logger) *Leader {
	return &Leader{
		cfg: cfg, records: records, groups: groups, pipelines: pipelines, log: log,
		started: time.Now().UTC().Truncate(time.Millisecond), heard: map[string]*storeHeard{},
	}
}

// storeHeard is what the leader knows of a store beside its record. Leader.mu guards reports, lastError and written.
type storeHeard struct {
	reports   map[string]heardReport // the last one of each process
	lastError error                  // why the leader's own step has failed
	written   uint64                 // documents, by all processes since this node leads
	waits     waits
	news      int64       // see record.Answer.News
	announced wait.Signal // when news changes

	changing wait.Mutex     // held while the record is changed; it guards refusals
	refusals map[string]int // by former fill, how often Kafka has not deleted its consumer group
}

type heardReport struct {
	record.Report
	at time.Time
}

// Run forgets what was heard while this node does not lead.
func (s *Leader) Run(ctx context.Context) {
	for wait.For(ctx, wait.Aligned(record.ReportEvery)) {
		leading := cluster.Leading(s.records.Status())
		s.mu.Lock()
		switch {
		case !leading:
			s.since, s.heard = time.Time{}, map[string]*storeHeard{}
		case s.since.IsZero():
			s.since = time.Now()
		}
		s.mu.Unlock()
	}
}

// of returns what is known of a store, and the last reports of its living processes, sorted. latest is a new report, or nil.
func (s *Leader) of(name string, latest *record.Report) (*storeHeard, []record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.heard[name]
	if h == nil {
		h = &storeHeard{reports: map[string]heardReport{}, refusals: map[string]int{}, waits: waits{turn: make(chan struct{}, 1)}}
		h.news = time.Now().UnixNano() // not that of a former leader
		s.heard[name] = h
	}
	if latest != nil {
		if before, known := h.reports[latest.Process]; known && latest.Written > before.Written {
			h.written += latest.Written - before.Written
		}
		h.reports[latest.Process] = heardReport{*latest, time.Now()}
	}
	maps.DeleteFunc(h.reports, func(_ string, r heardReport) bool { return time.Since(r.at) > record.SilentAfter })
	var living []record.Report
	for _, process := range slices.Sorted(maps.Keys(h.reports)) {
		living = append(living, h.reports[process].Report)
	}
	return h, living
}

// heardAll reports whether this node has led for long enough to have heard of every living process.
func (s *Leader) heardAll() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.since.IsZero() && time.Since(s.since) > record.SilentAfter
}

func recordOf(text string) (r record.Record, err error) {
	if text == "" {
		return r, nil
	}
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		return r, fmt.Errorf("decoding the saved state of a store: %w", err)
	}
	return r, nil
}

// change lets edit change the record of a store, and returns the result. edit may be called twice. The caller holds storeHeard.changing.
func (s *Leader) change(ctx context.Context, name string, edit func(*record.Record)) (r record.Record, err error) {
	edited := func(text string) (string, error) {
		if r, err = recordOf(text); err != nil {
			return "", err
		}
		edit(&r)
		if r.Newest() == nil {
			return "", nil
		}
		data, err := json.Marshal(r)
		return string(data), err
	}
	// Most reports change nothing, and are to write nothing to the disks of the nodes.
	before := s.records.Stores()[name]
	if after, err := edited(before); err != nil || after == before {
		return r, err
	}
	err = s.records.ChangeStore(ctx, name, edited)
	s.changed.Broadcast() // also after an error: the change may have been stored
	s.announce(name)
	return r, cluster.LeaderError(err)
}

// Report answers the report of a store process.
func (s *Leader) Report(ctx context.Context, o api.ReportStore) (api.Result, error) {
	var r record.Report
	if err := json.Unmarshal(o.Report, &r); err != nil {
		return api.Result{}, fmt.Errorf("decoding the status report of store %s: %w", o.Store, err)
	}
	m, err := s.pipelines.Require(s.records, r.Definition.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	if err := cmp.Or(cluster.RequireLeading(s.records), s.records.Ready()); err != nil { // before that, the record may be an old one
		return api.Result{}, err
	}
	answer, err := s.answer(ctx, o.Store, &r, m)
	if err != nil {
		return api.Result{}, err
	}
	if err := s.describeOwner(ctx, o.Store, &answer); err != nil {
		return api.Result{}, err
	}
	answer.Position = cluster.StateOf(s.records, m.Name).Position
	var result api.Result
	result.Answer, err = json.Marshal(answer)
	return result, err
}

func (s *Leader) answer(ctx context.Context, name string, r *record.Report, m *supervisor.Pipeline) (record.Answer, error) {
	h, living := s.of(name, r)
	h.changing.Lock()
	defer h.changing.Unlock()
	answer := record.Answer{Now: time.Now().UTC().Truncate(time.Millisecond), Unpublished: -1, Background: true}
	if e := r.Event; e != nil && e.Removed {
		e.Removed = s.endGroup(ctx, h, name, e.Fill)
	}
	s.admit(ctx, name, r.Event)
	// During a deployment, processes with the old file and with the new one would replace each other's fills. A new leader has to hear all of
	// them first, unless there is no fill to be replaced.
	agreed := !differ(living) && (s.heardAll() || s.cfg.Ephemeral || s.records.Stores()[name] == "")
	var err error
	answer.Record, err = s.change(ctx, name, func(known *record.Record) {
		known.UseBroker(s.cfg.BrokerID, s.started)
		if r.Event != nil {
			known.Apply(r.Event, answer.Now)
		}
		if newest := known.Newest(); s.cfg.Ephemeral && newest != nil && newest.Lost() {
			newest.Losses = 0 // no backoff: tests empty their targets again and again
		}
		if agreed && r.Ready {
			known.Want(r.Definition, answer.Now)
		} else if newest := known.Newest(); newest != nil {
			known.Want(newest.Definition, answer.Now)
		}
		if r.Verifiable {
			known.VerifyIfDue(answer.Now)
		}
		s.follow(name, known)
	})
	if err != nil {
		return answer, err
	}
	answer.InCharge = inCharge(living, &answer.Record) == r.Process
	if answer.InCharge {
		lastError := (&driver{s, name, &answer.Record, r, m}).drive(ctx)
		s.mu.Lock()
		h.lastError = lastError
		s.mu.Unlock()
	}
	s.mu.Lock()
	answer.News, answer.CatchUp, answer.Analyze = h.news, h.waits.catchUp, h.waits.analyze
	if answer.Hurry = h.waits.hurry(answer.Record.Served); r.Event != nil && r.Event.Trace != nil && answer.Record.Served != nil {
		h.waits.traced = time.Now()
	}
	s.mu.Unlock()
	describe(ctx, m, &answer, r.Number)
	return answer, nil
}

// differ reports whether processes have different files.
func differ(living []record.Report) bool {
	return slices.ContainsFunc(living, func(r record.Report) bool { return r.Definition.Hash != living[0].Definition.Hash })
}

// inCharge returns the first of the processes that are best able to do the work. It counts most that its file has the definition of the
// newest fill, and then that it is ready.
func inCharge(living []record.Report, known *record.Record) string {
	rank := func(r record.Report) (n int) {
		if newest := known.Newest(); newest != nil && r.Definition.Hash == newest.Definition.Hash {
			n += 2
		}
		if r.Ready {
			n++
		}
		return n
	}
	return slices.MaxFunc(living, func(a, b record.Report) int { return cmp.Compare(rank(a), rank(b)) }).Process
}

// describe adds to an answer how far the pipeline is, and draws a sequence number if that is wanted.
func describe(ctx context.Context, m *supervisor.Pipeline, answer *record.Answer, number bool) {
	if now := m.Status.Snapshot(time.Now()); now.State == pipeline.Streaming && now.LagSeconds >= 0 {
		answer.Unpublished = time.Duration(now.LagSeconds*float64(time.Second)) + m.Dependencies.Behind()
	}
	for _, j := range m.Backfills.View().Backfills {
		if j.Why == backfill.Touched && j.State == backfill.Running {
			answer.Lookups = append(answer.Lookups, j.ID)
		}
	}
	if out := m.Outlet.Load(); out != nil && number {
		answer.Seq, _ = out.Number(ctx, 1) // 0 after an error, which also ends the run; the process asks again
	}
}
