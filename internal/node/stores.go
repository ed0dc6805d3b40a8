package node

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/backfill"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/internal/web"
	"github.com/kafkasync/kafkasync/sink/kafka"
	"github.com/kafkasync/kafkasync/source"
)

// storeRecords keeps the records of the stores in the Raft state. It is implemented by *raftstate.Node.
type storeRecords interface {
	// Ready returns nil once this node has applied the log.
	Ready() error
	Stores() map[string]string
	ChangeStore(ctx context.Context, name string, change func(record string) (string, error)) error
}

// stores is the leader's part in the stores. It answers the reports of their processes, keeps their records, and does the two steps of a fill
// that must not be done twice: it sets where the consumer group begins, and orders the rows. It never talks to a target.
type stores struct {
	cfg     *config.Config
	records storeRecords
	leads   func() bool
	log     *slog.Logger

	mu    sync.Mutex
	since time.Time              // when this node began to lead; zero while it does not
	heard map[string]*storeHeard // by the name of the store
}

func newStores(cfg *config.Config, records storeRecords, leads func() bool, log *slog.Logger) *stores {
	return &stores{cfg: cfg, records: records, leads: leads, log: log, heard: map[string]*storeHeard{}}
}

// storeHeard is what the leader knows of a store beside its record. stores.mu guards reports and trouble.
type storeHeard struct {
	reports map[string]heardReport // the last one of each process
	trouble error                  // why the leader's own step has failed

	changing sync.Mutex     // held while the record is changed; it guards refusals
	refusals map[string]int // by former fill, how often Kafka has not deleted its consumer group
}

type heardReport struct {
	record.Report
	at time.Time
}

// silentAfter is when a process that has not reported is taken for dead.
const silentAfter = 10 * time.Second

// run forgets what was heard while this node does not lead.
func (s *stores) run(ctx context.Context) {
	for wait.For(ctx, record.ReportEvery) {
		leading := s.leads()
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
func (s *stores) of(name string, latest *record.Report) (*storeHeard, []record.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := s.heard[name]
	if h == nil {
		h = &storeHeard{reports: map[string]heardReport{}, refusals: map[string]int{}}
		s.heard[name] = h
	}
	if latest != nil {
		h.reports[latest.Process] = heardReport{*latest, time.Now()}
	}
	maps.DeleteFunc(h.reports, func(_ string, r heardReport) bool { return time.Since(r.at) > silentAfter })
	var living []record.Report
	for _, process := range slices.Sorted(maps.Keys(h.reports)) {
		living = append(living, h.reports[process].Report)
	}
	return h, living
}

func recordOf(text string) (r record.Record, err error) {
	if text == "" {
		return r, nil
	}
	if err := json.Unmarshal([]byte(text), &r); err != nil {
		return r, fmt.Errorf("reading the record of a store: %w", err)
	}
	return r, nil
}

// change lets edit change the record of a store, and returns the result. edit may be called twice. The caller holds storeHeard.changing.
func (s *stores) change(ctx context.Context, name string, edit func(*record.Record)) (r record.Record, err error) {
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
	return r, leaderError(err)
}

// reportStore answers the report of a process.
func (op *operator) reportStore(ctx context.Context, o web.ReportStore) (web.Result, error) {
	var r record.Report
	if err := json.Unmarshal(o.Report, &r); err != nil {
		return web.Result{}, fmt.Errorf("reading the report of store %s: %w", o.Store, err)
	}
	m, err := op.pipeline(r.Definition.Pipeline)
	if err != nil {
		return web.Result{}, err
	}
	if err := cmp.Or(op.requireLeading(), op.stores.records.Ready()); err != nil { // before that, the record may be an old one
		return web.Result{}, err
	}
	answer, err := op.stores.answer(ctx, o.Store, &r, m)
	if err != nil {
		return web.Result{}, err
	}
	answer.Position = op.state(m.name).Position
	var result web.Result
	result.Answer, err = json.Marshal(answer)
	return result, err
}

func (s *stores) answer(ctx context.Context, name string, r *record.Report, m *managedPipeline) (record.Answer, error) {
	h, living := s.of(name, r)
	h.changing.Lock()
	defer h.changing.Unlock()
	answer := record.Answer{Now: time.Now().UTC().Truncate(time.Millisecond), Unpublished: -1}
	if e := r.Event; e != nil && e.Removed {
		e.Removed = s.endGroup(ctx, h, name, e.Fill)
	}
	var err error
	answer.Record, err = s.change(ctx, name, func(known *record.Record) {
		if r.Event != nil {
			known.Apply(r.Event, answer.Now)
		}
		// During a deployment, processes with the old file and with the new one would replace each other's fills.
		if !differ(living) {
			known.Want(r.Definition, answer.Now)
		}
		if r.Verifiable {
			known.VerifyIfDue(answer.Now)
		}
	})
	if err != nil {
		return answer, err
	}
	answer.InCharge = inCharge(living, &answer.Record) == r.Process
	trouble := s.advance(ctx, name, &answer.Record, m)
	s.mu.Lock()
	h.trouble = trouble
	s.mu.Unlock()
	m.describe(ctx, &answer, r.Number)
	return answer, nil
}

// differ reports whether processes have different files.
func differ(living []record.Report) bool {
	return slices.ContainsFunc(living, func(r record.Report) bool { return r.Definition.Hash != living[0].Definition.Hash })
}

// inCharge returns the first of the processes whose file has the definition of the newest fill, else the first of all.
func inCharge(living []record.Report, known *record.Record) string {
	for i := range living {
		if newest := known.Newest(); newest != nil && living[i].Definition.Hash == newest.Definition.Hash {
			return living[i].Process
		}
	}
	return living[0].Process
}

// describe adds to an answer how far the pipeline is, and draws a sequence number if that is wanted.
func (m *managedPipeline) describe(ctx context.Context, answer *record.Answer, number bool) {
	if now := m.status.Snapshot(time.Now()); now.State == pipeline.Streaming && now.LagSeconds >= 0 {
		answer.Unpublished = time.Duration(now.LagSeconds * float64(time.Second))
	}
	for _, j := range m.backfills.View().Backfills {
		if j.Why == backfill.Touched && j.State == backfill.Running {
			answer.Lookups = append(answer.Lookups, j.ID)
		}
	}
	if out := m.outlet.Load(); out != nil && number {
		answer.Seq, _ = out.Number(ctx, 1) // 0 after an error, which also ends the run; the process asks again
	}
}

// advance takes the next fill through the stages that are the leader's.
func (s *stores) advance(ctx context.Context, name string, known *record.Record, m *managedPipeline) error {
	if known.Next == nil || known.Next.Definition.Pipeline != m.name {
		return nil
	}
	f := *known.Next
	view := m.backfills.View()
	var err error
	switch f.Stage {
	case record.Created:
		err = s.begin(ctx, name, &f, m, &view)
	case record.Filling:
		err = s.watch(ctx, name, &f, m, &view)
	case record.Planned, record.Sent:
	}
	if err != nil || f.Stage == known.Next.Stage && f.Backfill == known.Next.Backfill {
		return err
	}
	changed, err := s.change(ctx, name, func(r *record.Record) {
		if same := r.Fill(f.Name); same != nil {
			same.Stage, same.Backfill = f.Stage, f.Backfill
		}
	})
	if err == nil {
		*known = changed
	}
	return err
}

// stepLimit bounds a step that asks Kafka. The report of a process waits for it.
const stepLimit = 5 * time.Second

// begin sets where the consumer group of a fill begins, and then orders its rows. In the other order, the changes in between would be lost.
func (s *stores) begin(ctx context.Context, name string, f *record.Fill, m *managedPipeline, view *backfill.View) error {
	if table := f.Definition.Table; !slices.Contains(tables(view.Covered), table) {
		return &kafkasync.Fault{Class: kafkasync.Wait, What: fmt.Sprintf("pipeline %s does not publish %s", m.name, table), Fix: otherTables(table, view.Covered)}
	}
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	group := consumer.Config{
		Brokers: s.cfg.Kafka.Brokers, Kafka: s.cfg.Kafka.Properties, Topics: []string{f.Definition.Topic}, Name: record.Group(s.cfg.Name, name, f.Name),
	}
	f.Stage = record.Filling
	// At its first start a pipeline sends all rows by itself. If the topic still has all of its messages, a second backfill would only
	// make the store load each row twice.
	if sendsExisting(m, view, f.Definition.Table) {
		lags, err := consumer.Reset(ctx, group, consumer.Earliest())
		if err != nil || !slices.ContainsFunc(lags, func(l consumer.PartitionLag) bool { return l.Begin > 0 }) {
			return err
		}
	}
	if _, err := consumer.Reset(ctx, group, consumer.Latest()); err != nil {
		return err
	}
	return s.orderRows(ctx, name, f, m)
}

// sendsExisting reports whether a pipeline still has to send the rows that a table had at its first start.
func sendsExisting(m *managedPipeline, view *backfill.View, table string) bool {
	return slices.ContainsFunc(view.Gaps, func(g source.Gap) bool {
		return g.Table == table && g.Cause == source.Existing && m.backfills.mode.Closes(g)
	})
}

// orderRows starts a backfill for the consumer group of a fill alone.
func (s *stores) orderRows(ctx context.Context, name string, f *record.Fill, m *managedPipeline) error {
	if err := backfillsReady(ctx, m); err != nil {
		return err
	}
	started, err := m.startAll(ctx, []string{f.Definition.Table}, web.StartBackfill{For: record.Group(s.cfg.Name, name, f.Name)})
	if err == nil {
		f.Backfill = started[0].ID
	}
	return err
}

// watch notices when Kafka has all rows of a fill.
func (s *stores) watch(ctx context.Context, name string, f *record.Fill, m *managedPipeline, view *backfill.View) error {
	at := slices.IndexFunc(view.Backfills, func(j backfill.Backfill) bool { return j.ID == f.Backfill })
	switch table := f.Definition.Table; {
	case f.Backfill == 0 && sendsExisting(m, view, table):
	case f.Backfill == 0 && slices.ContainsFunc(view.Backfills, func(j backfill.Backfill) bool { return j.Table == table && j.Recorded() }):
		f.Stage = record.Sent
	case at < 0: // its end was forgotten while no process reported, or the rows of the first start will not come
		return s.orderRows(ctx, name, f, m)
	case view.Backfills[at].State == backfill.Done:
		f.Stage = record.Sent
	case view.Backfills[at].State == backfill.Canceled, view.Backfills[at].State == backfill.Failed:
		return &kafkasync.Fault{
			Class: kafkasync.Wait, What: fmt.Sprintf("the backfill %d, which sends its rows, is %s", f.Backfill, view.Backfills[at].State), Fix: "kafkasync store rebuild " + name,
		}
	}
	return nil
}

// endGroup deletes the consumer group of a former fill, and reports whether nothing more has to be done about it. Kafka refuses as long as the
// group has members, and for good without the right to it.
func (s *stores) endGroup(ctx context.Context, h *storeHeard, name, fill string) bool {
	const tries = 60
	err := s.deleteGroup(ctx, name, fill)
	if h.refusals[fill]++; err != nil && h.refusals[fill] < tries {
		return false
	}
	delete(h.refusals, fill)
	if err != nil {
		s.log.WarnContext(ctx, "the consumer group of a former fill stays until Kafka forgets it", "store", name, "err", err)
	}
	return true
}

func (s *stores) deleteGroup(ctx context.Context, name, fill string) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	groups := kafka.NewGroups(s.cfg.Kafka)
	defer groups.Close()
	return groups.Delete(ctx, record.Group(s.cfg.Name, name, fill))
}
