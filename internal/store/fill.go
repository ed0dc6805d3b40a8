package store

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// fill is this process's part in one fill of a store. Every process follows the table. The one in charge also does the other tasks.
type fill struct {
	store     *Store
	name      string
	def       record.Definition
	target    Target
	documents source.Documents
	group     consumer.Config
	end       context.CancelFunc

	consumer atomic.Pointer[consumer.Consumer] // nil while it does not follow
	counted  atomic.Int64                      // documents in the target; -1: not known
	checked  atomic.Int64                      // by the verification that runs
	fitting  atomic.Int64                      // how many documents fit into maxBytes, as far as known
	loadWork atomic.Int64                      // see record.Fill.LoadWork
	mapping  atomic.Pointer[mappingCheck]      // the last one; nil before the first
	// inHand holds, by partition, when the oldest message of a batch was published that is not done.
	inHand sync.Map
	// truncating is held for a truncate. Each partition brings it, and only the first finds much to do.
	truncating sync.Mutex
	edits      edits
	// verifier is the verification that was begun last. Only its task uses it.
	verifier *verifier
	derived  time.Time // when its dependencies were last derived; only that task uses it
	// pass is the pass that this process runs, or nil. Only its task uses it.
	pass *pass
	ends Ends

	foreign error // why the fill is not created: see createAsOwner. Only that step uses it
	claimed bool  // only the step claim uses it
}

func newFill(s *Store, known *record.Fill, end context.CancelFunc) *fill {
	d := known.Definition
	f := &fill{
		store: s, name: known.Name, def: d, target: s.cfg.Target, group: s.consumerOf(known), end: end,
		documents: s.cfg.Documents(source.Query{Table: d.Table, SQL: d.Query}),
	}
	f.counted.Store(-1)
	f.fitting.Store(maxKeys)
	return f
}

// step is one part of a task. known is the fill in the leader's last answer.
type step func(ctx context.Context, answer *record.Answer, known *record.Fill) error

// task is a goroutine that repeats its steps.
type task struct {
	name         string
	every        time.Duration
	allProcesses bool // otherwise only the process in charge runs the task
	steps        []step
}

// tasks lists what runs concurrently. A step that can block for long has a task of its own.
func (f *fill) tasks() []task {
	return []task{
		{"load", afterReport, false, []step{f.create, f.retryRejected, f.finish}},
		{"consume", afterReport, true, []step{f.consume}},
		{"read ahead", afterReport, true, []step{f.readAhead}},
		{"monitor", checkInterval, true, []step{f.checkTarget, f.claim, f.checkAlias, f.checkMapping}},
		{"trim", time.Second, true, []step{f.trim}},
		{"analyze", afterReport, false, []step{f.derive, f.takeOverQuery}},
		{"reconcile", afterReport, false, []step{f.reconcile}},
		{"verify", afterReport, false, []step{f.verify}},
		{"catch up", afterReport, false, []step{f.catchUpForWait}},
	}
}

func (f *fill) run(ctx context.Context) {
	f.ends = f.store.cfg.Client.NewEnds()
	defer f.ends.Close()
	var running sync.WaitGroup
	defer running.Wait()
	for _, t := range f.tasks() {
		running.Go(func() {
			f.store.repeat(ctx, t.name+" "+f.name, t.every, func(ctx context.Context) (err error) {
				for _, do := range t.steps { // a failing step does not hold up the next step
					answer := f.store.answer.Load()
					if known := answer.Record.Fill(f.name); known != nil && (t.allProcesses || answer.InCharge) {
						err = cmp.Or(err, f.unlessLost(ctx, do(ctx, answer, known)))
					}
				}
				return err
			})
		})
	}
}

// known returns the fill as the leader has told it last. Of one that was replaced it returns nothing.
func (f *fill) known() *record.Fill {
	return cmp.Or(f.store.answer.Load().Record.Fill(f.name), &record.Fill{})
}

// unlessLost returns err, unless that says that the target has lost documents. Then it asks for a new fill.
func (f *fill) unlessLost(ctx context.Context, err error) error {
	if !errors.Is(err, ErrLost) {
		return err
	}
	return f.outdate(ctx, ErrLost.Error())
}

// outdate asks for a new fill in place of this one.
func (f *fill) outdate(ctx context.Context, why string) error {
	if known := f.known(); known.Name == "" || known.Outdated != "" {
		return nil
	}
	f.store.cfg.Logger.WarnContext(ctx, "reindexing the store", "fill", f.name, "why", why)
	return f.store.tell(ctx, record.Event{Fill: f.name, Outdated: why})
}

// consume reads the table's topic until ctx ends.
func (f *fill) consume(ctx context.Context, _ *record.Answer, known *record.Fill) error {
	// Before these stages are over, it is not set where the group begins. And a process that cannot load is to take no partition from the others.
	if known.Stage == record.Planned || known.Stage == record.Created || f.store.mayRun(f.def.Query) != nil {
		return nil
	}
	lags, err := f.store.cfg.Client.Lag(ctx, f.group)
	if lags == nil && err != nil {
		return err
	}
	if len(lags) > 0 && !slices.ContainsFunc(lags, func(l consumer.PartitionLag) bool { return l.Done >= 0 }) {
		if err := f.outdate(ctx, "Kafka no longer has the store's committed offsets"); err != nil {
			return err
		}
	}
	cfg := f.group
	cfg.OnGap = func(ctx context.Context, gap consumer.Gap) error {
		if gap.From == gap.To { // Kafka has lost the messages, and the pipeline sends all rows again by itself
			return nil
		}
		return f.outdate(ctx, "Kafka deleted messages before the store had read them")
	}
	c, err := f.store.cfg.Client.NewConsumer(cfg)
	if err != nil {
		return err
	}
	f.store.setLastError("consume "+f.name, nil) // from now on the consumer's status tells it
	f.store.cfg.Logger.InfoContext(ctx, "the store is following changes to its table", "table", f.def.Table, "fill", f.name)
	f.consumer.Store(c)
	defer f.consumer.Store(nil)
	return c.Run(ctx, f)
}

// progress returns how far the fill is, and why its consumer waits.
func (f *fill) progress() (record.Progress, error) {
	p := record.Progress{Documents: f.counted.Load(), Checked: f.checked.Load()}
	c := f.consumer.Load()
	if c == nil {
		return p, nil
	}
	status := c.Status()
	err := status.Err
	for _, one := range status.Partitions {
		err = cmp.Or(err, one.Failing)
	}
	f.inHand.Range(func(partition, since any) bool {
		if slices.ContainsFunc(status.Partitions, func(one consumer.PartitionStatus) bool { return one.Partition == partition }) {
			p.Behind = max(p.Behind, time.Since(since.(time.Time)))
		} else {
			f.inHand.Delete(partition) // another process has it now
		}
		return true
	})
	return p, err
}

// rewrite loads and writes documents of which no message tells.
func (f *fill) rewrite(ctx context.Context, ids []string) error {
	version, err := f.drawVersion(ctx)
	if err != nil {
		return err
	}
	return f.write(ctx, withVersion(ids, version))
}

// drawVersion returns a version for documents that are loaded afterwards. It is above all that the target has, and below every later change.
func (f *fill) drawVersion(ctx context.Context) (int64, error) {
	for {
		answer, err := f.store.report(ctx, record.Report{Number: true})
		switch {
		case err != nil:
			return 0, err
		case answer.Seq > 0:
			return 2 * answer.Seq, nil
		case !wait.For(ctx, record.ReportEvery): // the pipeline does not read, and the status says why
			return 0, context.Cause(ctx)
		}
	}
}
