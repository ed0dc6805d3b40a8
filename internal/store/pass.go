package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

const (
	// flushInterval is how long a reconciliation pass collects suspects (documents that seem to
	// differ) before it repairs them.
	flushInterval = 5 * time.Second
	// saveInterval is how often a running comparison of the target with the query saves its
	// position in the table to Raft, so that it can resume after a restart.
	saveInterval = time.Minute
)

// reconcilePass is one reconciliation run, or pass: it compares all documents in the target with
// the query, and writes every document that differs. Unlike 'store verify', it does not assume that
// a Kafka message follows when a row changes.
//
// The reason for a pass determines how much it is throttled:
//
//   - A requested pass follows a change that has no message, such as DDL. It uses the store's
//     reconcile_share of the time.
//   - Regular passes repeat while the query's result can change without any message, as with now().
//     They also use reconcile_share.
//   - Background passes are a routine check every 1 to 10 minutes, within the pipeline's
//     background_share. After one has repaired stale documents, they use reconcile_share for an
//     hour.
//   - A repair pass follows an unclean restart, and runs at the pipeline's backfill_rate.
//   - A pass that 'store wait' is waiting for runs at full speed, up to a limit for the whole
//     pipeline (waitBurst and waitShare).
type reconcilePass struct {
	scan

	stored      record.Pass // the record when this process started or resumed the pass
	progress    record.PassProgress
	guard       record.DeleteGuard // includes deletes that are not reported yet
	targetCount int64              // documents in the target; counted by each flush before it writes
	drift       *record.Drift      // includes this pass's findings; nil if there are none

	suspects map[string]comparison // the documents that seemed to differ
	// held has the IDs of up to maxSuspects deletes that the mass-delete guard has withheld. It
	// avoids counting a document twice if both the table scan and the listing of the target find
	// it.
	held           map[string]bool
	flushed, saved time.Time
	unthrottled    *pacer
}

// reconcile starts the reconciliation pass that is due, or resumes the current one. For a target
// that cannot be read back, the leader runs the passes instead.
func (f *generation) reconcile(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	mayRun := f.store.whyQueryBlocked(f.def.Query) == nil // checkQuery reports why not
	if known != answer.Record.Served || f.target.Reader == nil || known.Lost() || known.Resending || !mayRun {
		return nil
	}
	passes := &known.Passes
	hurried := passes.Requested != nil && answer.Hurry >= passes.NextID()
	// Start no reconciliation right after the embedded broker has started, so that the changes made
	// during the downtime are applied at full speed.
	if answer.Now.Sub(answer.Record.BrokerSince).Abs() < record.PassGap && !passes.Repair && answer.Hurry < passes.NextID() {
		return nil
	}
	if passes.Current == nil && !hurried && !passes.Due(answer.Now) && !f.awaitBackgroundPassTurn(ctx, answer) {
		return nil
	}
	err := f.runPass(ctx, passes)
	if errors.Is(err, errReplaced) {
		f.pass = nil
	} else if err != nil {
		return fmt.Errorf("reconciling: %w", err)
	}
	return nil
}

// awaitBackgroundPassTurn reports whether a routine background reconciliation may start now: one
// must be due, and the previous one must not have used up the store's share of database time. It
// may sleep briefly, so that the stores of a pipeline do not all start at once. A store that has
// recently repaired stale documents skips both the time limit and the sleep.
func (f *generation) awaitBackgroundPassTurn(ctx context.Context, answer *record.Answer) bool {
	pace := f.store.backgroundPacer
	if pace == nil || !answer.Background || !answer.Record.BackgroundPassDue(answer.Now) {
		return false
	}
	return answer.Record.Served.RepairedDriftRecently(answer.Now) || pace.budget.requiredPause(pace, 0) == 0 && pace.budget.awaitTurnToStartScan(ctx)
}

func (f *generation) runPass(ctx context.Context, passes *record.Passes) error {
	began := time.Now()
	count, err := f.target.Reader.Count(ctx, f.name)
	if err != nil {
		return err
	}
	counting := time.Since(began)
	if passes.Current == nil {
		if err := f.store.sendEvent(ctx, record.Event{Generation: f.name, Pass: &record.PassEvent{ID: passes.NextID(), Documents: count}}); err != nil {
			return err
		}
		if passes = &f.stateFromLeader().Passes; passes.Current == nil { // the leader runs an earlier release
			return errReplaced
		}
		f.pass = nil
	}
	current := passes.Current
	if f.pass == nil || f.pass.isSuperseded() {
		// Abort an interrupted pass if it has finished the table scan, or is a background pass and
		// those are now disabled. After the table scan, a pass lists all IDs in the target, and
		// that phase saves no position. Resuming would restart the listing after each deployment,
		// and a large store might never get to another table scan.
		if current.Walked || current.IsBackground() && f.store.backgroundPacer == nil {
			end := &record.PassEvent{ID: current.ID, Began: current.Began, Progress: &current.PassProgress, Ended: true, Aborted: true}
			return f.store.sendEvent(ctx, record.Event{Generation: f.name, Pass: end, RequestPass: current.Why})
		}
		f.pass = newPass(f, passes, count)
	}
	f.pass.addTargetRequestTime(time.Now().Add(-counting))
	if err := f.pass.runUntilReplaced(ctx); err != nil {
		return err
	}
	f.pass = nil
	return nil
}

// SetRepairRowsPerSecond limits how fast the stores of a pipeline, taken together, compare their
// documents with the database after an unclean restart. 0 means no limit. It must be called before
// the stores run.
func (b *Budgets) SetRepairRowsPerSecond(rows int) {
	if rows > 0 {
		b.repairs = newRatePacer(rows)
	}
}

func newPass(f *generation, passes *record.Passes, count int64) *reconcilePass {
	current, now := passes.Current, time.Now()
	p := &reconcilePass{
		scan: scan{generation: f, cursor: current.Cursor}, stored: *current, progress: current.PassProgress, guard: passes.Guard,
		suspects: map[string]comparison{}, held: map[string]bool{}, flushed: now, saved: now, unthrottled: newPacer(1),
	}
	p.pacer, p.guard.Peak = p.currentThrottle, max(p.guard.Peak, count)
	p.work.Store(int64(current.Work))
	p.replica.mayWait = p.mayWaitForReplica
	return p
}

func (p *reconcilePass) currentThrottle() *pacer {
	s := p.generation.store
	switch answer, known := s.answer.Load(), p.generation.stateFromLeader(); {
	case known.Passes.Repair:
		return cmp.Or(s.cfg.Budgets.repairs, p.unthrottled)
	case answer.Hurry >= p.stored.ID:
		return s.cfg.Budgets.waits
	case p.stored.IsBackground() && known.Passes.Regular == "" && !known.RepairedDriftRecently(answer.Now):
		return s.backgroundPacer
	}
	return s.pacer
}

// isSuperseded reports whether this process must stop the reconciliation, because the leader has
// aborted it or has assigned the store's singleton tasks to another process.
func (p *reconcilePass) isSuperseded() bool {
	current := p.generation.stateFromLeader().Passes.Current
	return !p.generation.store.answer.Load().InCharge || current == nil || current.ID != p.stored.ID || !current.Began.Equal(p.stored.Began)
}

// runUntilReplaced runs the reconciliation, and returns errReplaced as soon as the leader aborts it
// or assigns it to another process. That also interrupts a throttling pause, which can last
// minutes.
func (p *reconcilePass) runUntilReplaced(ctx context.Context) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		for next := p.generation.store.wakeTasks.Next(); !p.isSuperseded(); next = p.generation.store.wakeTasks.Next() {
			select {
			case <-next:
			case <-running.Done():
				return
			}
		}
		cancel(errReplaced)
	})
	err := p.run(running)
	if err != nil && errors.Is(context.Cause(running), errReplaced) {
		return errReplaced
	}
	return err
}

func (p *reconcilePass) run(ctx context.Context) error {
	// Clear the error of the previous attempt now, and not when this attempt ends. A background
	// reconciliation is throttled so much that it can take hours, and the status would show the old
	// error all that time.
	if p.stored.IsBackground() {
		p.generation.store.setLastError("reconcile "+p.generation.name, nil)
	}
	if err := p.generation.documents.AwaitVisible(ctx, p.stored.CommitsToAwait()); err != nil {
		return err
	}
	// Wait for the writes in flight if a change has requested this reconciliation. A consumer may
	// have loaded a document before that change, and not written it yet. The table scan would find
	// the document correct, and the stale write would land afterwards. Periodic reconciliations
	// need not wait, because the next one repairs such a document.
	if !p.stored.IsBackground() && p.stored.Why != p.generation.stateFromLeader().Passes.Regular {
		if err := p.generation.awaitMessagesHandled(ctx); err != nil {
			return err
		}
	}
	if err := p.walkTable(ctx, func(pairs map[string]comparison) error { return p.collectMismatches(ctx, pairs) }); err != nil {
		return err
	}
	if err := p.recheckAndRepairMismatches(ctx); err != nil {
		return err
	}
	// The next phase lists all IDs in the target. Save the progress first only if it is worth a
	// Raft write: the store is large, so that the listing takes long, or there are stale documents
	// to report.
	if p.progress.Checked > maxSuspects || p.drift != nil {
		if err := p.saveProgress(ctx, false); err != nil {
			return err
		}
	}
	if err := p.listUnseenDocuments(ctx, func(pairs map[string]comparison) error { return p.collectMismatches(ctx, pairs) }); err != nil {
		return err
	}
	if err := p.recheckAndRepairMismatches(ctx); err != nil {
		return err
	}
	if r := &p.progress; r.Written+r.Deleted > 0 {
		p.generation.store.cfg.Logger.DebugContext(ctx, "a reconciliation pass has ended", "checked", r.Checked, "written", r.Written, "deleted", r.Deleted)
	}
	return p.saveProgress(ctx, true)
}

// collectMismatches collects the documents of a page that seem to differ from the query. The steps
// that can fail come first, so that a retried page is not counted twice.
func (p *reconcilePass) collectMismatches(ctx context.Context, pairs map[string]comparison) error {
	if p.isSuperseded() {
		return errReplaced
	}
	if len(p.suspects) >= maxSuspects || time.Since(p.flushed) >= flushInterval {
		if err := p.recheckAndRepairMismatches(ctx); err != nil {
			return err
		}
		if time.Since(p.saved) >= saveInterval { // after a flush, no suspect precedes the cursor
			if err := p.saveProgress(ctx, false); err != nil {
				return err
			}
		}
	}
	listed := rejectionReasons(p.generation.stateFromLeader()) // retryRejected handles these
	for id, one := range pairs {
		if one.want.exists && !p.walked {
			p.progress.Checked++
		}
		// If other programs may write to the target, a background reconciliation does not touch the
		// documents that they wrote. The weekly automatic run of 'store verify' deals with those.
		leave := one.changedByOtherProgram() && p.stored.IsBackground() && p.generation.target.Watcher == nil
		if _, isRejected := listed[id]; one.want != one.got && !isRejected && !p.held[id] && !leave {
			p.suspects[id] = one
		}
	}
	return nil
}

func (p *reconcilePass) saveProgress(ctx context.Context, ended bool) error {
	progress := p.progress
	progress.Cursor, progress.Walked, progress.Work = p.cursor, p.walked, time.Duration(p.work.Load())
	event := &record.PassEvent{ID: p.stored.ID, Began: p.stored.Began, Progress: &progress, Ended: ended}
	err := p.generation.store.sendEvent(ctx, record.Event{Generation: p.generation.name, Pass: event, Drift: p.drift})
	if err == nil {
		p.saved = time.Now()
	}
	return err
}
