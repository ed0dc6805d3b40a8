package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync"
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
	ends Ends // only the task that catches up uses it
}

const (
	// checkInterval is how often the target's mark is compared, and its documents are counted.
	checkInterval = 5 * time.Second
	// markEvery is how often the mark is raised. A backup that is restored is older than that.
	markEvery = time.Minute
	// retryEvery is how often refused documents are loaded again: a mapping may have been changed.
	retryEvery = 10 * time.Minute
)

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

// task is something that a fill does again and again, given the leader's last answer and the fill in it.
type task func(ctx context.Context, answer *record.Answer, known *record.Fill) error

func (f *fill) run(ctx context.Context) {
	f.ends = f.store.cfg.Client.NewEnds()
	defer f.ends.Close()
	var tasks sync.WaitGroup
	defer tasks.Wait()
	start := func(name string, every time.Duration, byAll bool, do task) {
		tasks.Go(func() {
			f.store.repeat(ctx, name+" "+f.name, every, func(ctx context.Context) error {
				answer := f.store.answer.Load()
				if known := answer.Record.Fill(f.name); known != nil && (byAll || answer.InCharge) {
					return f.unlessLost(ctx, do(ctx, answer, known))
				}
				return nil
			})
		})
	}
	start("create", afterReport, false, f.create)
	start("follow", afterReport, true, f.follow)
	start("collect", afterReport, true, f.collect)
	start("finish", afterReport, false, f.finish)
	start("look", checkInterval, true, f.inspect)
	start("watch", checkInterval, false, f.watch)
	start("mapping", afterReport, true, f.checkMapping)
	start("trim", time.Second, true, f.trim)
	start("retry", afterReport, false, f.retry)
	start("verify", afterReport, false, f.verify)
	start("take over", afterReport, false, f.takeOverQuery)
	start("derive", afterReport, false, f.derive)
	start("catch up", afterReport, false, f.catchUpForWait)
	start("reconcile", afterReport, false, f.reconcile)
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

// create makes the place of a new fill. Only then the leader requests the rows.
func (f *fill) create(ctx context.Context, _ *record.Answer, known *record.Fill) error {
	// Only a process with the fill's own file knows the settings of its index.
	if known.Stage != record.Planned || f.def.Hash != f.store.cfg.Definition.Hash {
		return nil
	}
	if f.target.Marker != nil {
		if err := f.target.Marker.Create(ctx, f.name); err != nil {
			return err
		}
	}
	return f.store.tell(ctx, record.Event{Fill: f.name, Created: true})
}

// follow consumes the table's topic until ctx ends.
func (f *fill) follow(ctx context.Context, _ *record.Answer, known *record.Fill) error {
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
	f.store.setLastError("follow "+f.name, nil) // from now on the consumer's status tells it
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

// finish carries out the sweep that the consumers have read, and serves a new fill. Both wait until every partition is past the rows of the
// backfill: before that, the sweep would load again what the other partitions are about to bring.
func (f *fill) finish(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	isNew := known == answer.Record.Next
	if known.Stage != record.Sent || !isNew && known.Sweep == known.Swept {
		return nil
	}
	// No pass advances during a resend, and only the sweep ends the resend.
	if f.target.Reader == nil && !known.Resending && known.Passes.HoldsSweep() {
		return nil
	}
	if err := f.store.barrier(ctx, f.group); err != nil {
		return err
	}
	if known.Sweep > known.Swept {
		if err := f.sweep(ctx, 2*known.Sweep); err != nil {
			return fmt.Errorf("searching for documents whose rows were deleted: %w", err)
		}
		if err := f.store.tell(ctx, record.Event{Fill: f.name, Swept: known.Sweep}); err != nil {
			return err
		}
	}
	// A process tells of a sweep before it commits the offset. So after the barrier, the leader knows the sweep of the fill's own backfill.
	answer, err := f.store.report(ctx, record.Report{})
	if err != nil {
		return err
	}
	if next := answer.Record.Next; next != nil && next.Name == f.name && next.Stage == record.Sent && next.Sweep == next.Swept && next.Outdated == "" && answer.InCharge {
		return f.serve(ctx, answer)
	}
	return nil
}

// sweep removes the documents whose rows were deleted while no message told of it. Only those from before a backfill can be among them.
func (f *fill) sweep(ctx context.Context, version int64) error {
	if f.target.Reader == nil {
		return f.sweepUnseen(ctx, version)
	}
	return f.list(ctx, version, func(ids []string) error { return f.write(ctx, withVersion(ids, version)) })
}

// sweepUnseen is sweep for a target that cannot be read back. It also deletes the refused documents, since they have kept their old
// versions. So it waits while those are many, or a mistake in the query would empty the target.
func (f *fill) sweepUnseen(ctx context.Context, version int64) error {
	answer, err := f.store.report(ctx, record.Report{}) // the refusals of all processes
	if err != nil {
		return err
	}
	switch known := answer.Record.Fill(f.name); {
	case known == nil, 2*known.Swept >= version: // meanwhile the leader has replaced the fill, or has ordered all rows again for the refused ones
		return nil
	case known.MoreRefused && (known != answer.Record.Next || !known.Adopt):
		return &kafkasync.Fault{
			Class: kafkasync.Wait,
			What: fmt.Sprintf("the purge of stale documents is postponed: more than %d documents were rejected, "+
				"and the purge would delete their last good versions",
				record.MaxRefused),
			Fix: "fix the cause of the rejections in the query or the target; or, to delete the rejected documents too: kafkasync store rebuild " + f.store.cfg.Name,
		}
	}
	return f.target.Writer.DeleteOlder(ctx, f.name, version)
}

// list calls each with some IDs at a time, of all documents with a version below the given one.
func (f *fill) list(ctx context.Context, below int64, each func(ids []string) error) error {
	for after := ""; ; {
		ids, next, err := f.target.Reader.List(ctx, f.name, below, after)
		if err != nil {
			return err
		}
		if err := each(ids); err != nil || next == "" {
			if reader, ok := f.target.Reader.(ListEnder); ok && next != "" {
				reader.EndList(ctx, next)
			}
			return err
		}
		after = next
	}
}

// serve lets the applications see a complete fill in place of the former one, if there is one.
func (f *fill) serve(ctx context.Context, answer *record.Answer) error {
	next, former := answer.Record.Next, answer.Record.Served
	if err := f.inspect(ctx, answer, next); err != nil {
		return err
	}
	if to := f.target.Switch; to != nil {
		if err := f.requireBetter(ctx, next, former); err != nil {
			return err
		}
		if err := to.Serve(ctx, f.name, next.Adopt); err != nil {
			return err
		}
	}
	if err := f.store.tell(ctx, record.Event{Fill: f.name, Served: true}); err != nil {
		return err
	}
	f.store.cfg.Logger.InfoContext(ctx, "the store is fully loaded", "table", f.def.Table, "fill", f.name)
	return nil
}

// requireBetter keeps a mistake in a changed query or mapping from emptying a search that works.
func (f *fill) requireBetter(ctx context.Context, next, former *record.Fill) error {
	if former == nil || next.Adopt {
		return nil
	}
	had, err := f.target.Reader.Count(ctx, former.Name)
	if err != nil && !errors.Is(err, ErrLost) {
		return err
	}
	fault := &kafkasync.Fault{
		Class: kafkasync.Wait,
		Fix: "correct the query or the settings in the config file; or, to switch to the new index anyway: " +
			"kafkasync store adopt " + f.store.cfg.Name,
	}
	switch has := f.counted.Load(); {
	case 2*has < had:
		fault.What = fmt.Sprintf("searches still use the current index, because the new index has fewer than half as many documents "+
			"(%d instead of %d)", has, had)
	case next.MoreRefused && !former.MoreRefused && had > 0:
		fault.What = fmt.Sprintf("searches still use the current index, because more than %d documents were rejected during the reindex",
			record.MaxRefused)
	default:
		return nil
	}
	return fault
}

// inspect notices a target that has lost documents. The process in charge also raises the mark, and counts the documents.
func (f *fill) inspect(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if known.Stage == record.Planned {
		return nil
	}
	if f.target.Marker != nil && known.Outdated == "" {
		next := known.Mark
		if answer.InCharge && answer.Now.Sub(known.Marked) >= markEvery {
			next++
		}
		if err := f.target.Marker.Mark(ctx, f.name, known.Mark, next); err != nil {
			return err
		}
		if next > known.Mark {
			if err := f.store.tell(ctx, record.Event{Fill: f.name, Mark: next}); err != nil {
				return err
			}
		}
	}
	if f.target.Reader == nil || !answer.InCharge {
		return nil
	}
	n, err := f.target.Reader.Count(ctx, f.name)
	if err == nil || errors.Is(err, ErrLost) {
		f.counted.Store(n)
	}
	return err
}

// retry loads the refused documents again.
func (f *fill) retry(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	if len(known.Refused) == 0 || answer.Now.Sub(known.Retried) < retryEvery {
		return nil
	}
	var ids []string
	for _, r := range known.Refused {
		ids = append(ids, r.ID)
	}
	if err := f.rewrite(ctx, ids); err != nil {
		return err
	}
	return f.store.tell(ctx, record.Event{Fill: f.name, Retried: true})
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
