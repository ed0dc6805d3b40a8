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
	// repairInterval is how long a reconciliation collects mismatched documents before it repairs
	// them.
	repairInterval = 5 * time.Second
	// saveInterval is how often a reconciliation saves its cursor in Raft, so that it can resume
	// after a restart.
	saveInterval = time.Minute
)

// reconciliation is one reconciliation run, or pass: it compares all documents in the target with
// the query, and writes every document that differs. Unlike 'store verify', it does not assume that
// a Kafka message follows when a row changes. See record.Policy for the kinds of passes.
type reconciliation struct {
	scan

	stored      record.ReconciliationRun // the record when this process started or resumed the pass
	progress    record.PassProgress
	guard       record.DeleteGuard // includes deletes that are not reported yet
	targetCount int64              // documents in the target; recounted before each repair
	drift       *record.Drift      // includes this pass's findings; nil if there are none
	audit       audit

	suspects map[string]comparison // the documents that seemed to differ
	// blockedDeletes is the set of documents whose deletion the delete guard has blocked, so
	// that progress.Held counts each only once. It has at most maxSuspects entries.
	blockedDeletes      map[string]bool
	repairedAt, savedAt time.Time
	unthrottled         *pacer
}

// reconciler is the task that runs passes.
type reconciler struct {
	gen            *generation
	reconciliation *reconciliation // nil between passes
}

// reconcileTargetWithQuery starts the reconciliation pass that is due, or resumes the current one.
// For a target that cannot be read back, the leader runs the passes instead.
func (r *reconciler) reconcileTargetWithQuery(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	mayRun := r.gen.store.whyQueryMustNotRun(r.gen.def.Query) == nil // checkQuery reports why not
	if known != answer.Record.Served || r.gen.target.Reader == nil || !known.Phase().AllowsPasses() || !mayRun {
		return nil
	}
	passes := &known.Passes
	hurried := passes.Requested != nil && answer.Hurry >= passes.CurrentOrNextRunID()
	// Start no reconciliation right after the embedded broker has started, so that the changes made
	// during the downtime are applied at full speed.
	if answer.Now.Sub(answer.Record.BrokerSince).Abs() < record.MinReconciliationPause && !passes.Repair && answer.Hurry < passes.CurrentOrNextRunID() {
		return nil
	}
	if passes.Current == nil && !hurried && !passes.IsRunDue(answer.Now) && !r.mayStartBackgroundReconcile(ctx, answer) {
		return nil
	}
	err := r.startOrResumeReconciliation(ctx, passes)
	if errors.Is(err, errScanSuperseded) {
		r.reconciliation = nil
	} else if err != nil {
		return fmt.Errorf("reconciling: %w", err)
	}
	return nil
}

// mayStartBackgroundReconcile reports whether a background reconciliation is due and fits into the
// store's share of database time. It may sleep briefly, to stagger the starts of a pipeline's
// stores. A store that has recently repaired stale documents is exempt from that share, and does
// not sleep.
func (r *reconciler) mayStartBackgroundReconcile(ctx context.Context, answer *record.Answer) bool {
	pace := r.gen.store.backgroundPacer
	if pace == nil || !answer.Background || !answer.Record.IsBackgroundReconciliationDue(answer.Now) {
		return false
	}
	return answer.Record.Served.RepairedStaleDocsRecently(answer.Now) || pace.account.Pause(0) == 0 && r.gen.store.cfg.Budgets.staggerScanStart(ctx)
}

func (r *reconciler) startOrResumeReconciliation(ctx context.Context, passes *record.ReconciliationState) error {
	began := time.Now()
	count, err := r.gen.target.Reader.Count(ctx, r.gen.name)
	if err != nil {
		return err
	}
	counting := time.Since(began)
	if passes.Current == nil {
		if err := r.gen.store.commitEventViaLeader(ctx, record.Event{Generation: r.gen.name, Pass: &record.ReconciliationEvent{ID: passes.CurrentOrNextRunID(), Documents: count}}); err != nil {
			return err
		}
		if passes = &r.gen.cachedRaftState().Passes; passes.Current == nil { // the leader runs an earlier release
			return errScanSuperseded
		}
		r.reconciliation = nil
	}
	current := passes.Current
	if r.reconciliation == nil || r.reconciliation.isAbortedOrReassigned() {
		// Abort an interrupted reconciliation instead of resuming it in two cases.
		//
		// The first is a background reconciliation, if those are now disabled.
		//
		// The second is a reconciliation whose table scan is complete. Its remaining phase, listing
		// the target's IDs, starts over after each restart. With frequent deployments, a large
		// store might never finish that phase, and so never scan its table again.
		if current.Walked || current.IsRoutineDriftCheck() && r.gen.store.backgroundPacer == nil {
			end := &record.ReconciliationEvent{ID: current.ID, Began: current.Began, Progress: &current.PassProgress, Ended: true, Aborted: true}
			return r.gen.store.commitEventViaLeader(ctx, record.Event{Generation: r.gen.name, Pass: end, RequestPass: current.Why})
		}
		r.reconciliation = newReconciliation(r.gen, passes, count)
	}
	r.reconciliation.recordTimeSpentOnTarget(time.Now().Add(-counting), 0)
	if err := r.gen.store.runScan(ctx, r.reconciliation.compareAndRepairAllDocuments, r.reconciliation.isAbortedOrReassigned); err != nil {
		return err
	}
	r.reconciliation = nil
	return nil
}

func newReconciliation(gen *generation, passes *record.ReconciliationState, count int64) *reconciliation {
	current, now := passes.Current, time.Now()
	p := &reconciliation{
		scan: scan{generation: gen, cursor: current.Cursor}, stored: *current, progress: current.PassProgress, guard: passes.Guard,
		suspects: map[string]comparison{}, blockedDeletes: map[string]bool{}, repairedAt: now, savedAt: now, unthrottled: newScanPacer(1),
	}
	p.pacer, p.guard.Peak = p.currentPacer, max(p.guard.Peak, count)
	p.work.Store(int64(current.Work))
	p.replica.mayWait = func() bool { return p.policy().AwaitsReplica }
	p.audit = newAudit(gen.store.answer.Load().Record.Verification, current)
	return p
}

func (p *reconciliation) policy() record.Policy {
	return p.generation.store.answer.Load().PolicyOf(p.generation.cachedRaftState(), &p.stored)
}

func (p *reconciliation) currentPacer() *pacer {
	s := p.generation.store
	switch p.policy().Pace {
	case record.PaceRepair:
		return cmp.Or(s.cfg.Budgets.repairs, p.unthrottled)
	case record.PaceWait:
		return s.cfg.Budgets.waits
	case record.PaceBackground:
		return s.backgroundPacer
	case record.PaceStore:
	}
	return s.pacer
}

// isAbortedOrReassigned reports whether this process must stop the reconciliation, because the
// leader has aborted it or has assigned the store's singleton tasks to another process.
func (p *reconciliation) isAbortedOrReassigned() bool {
	current := p.generation.cachedRaftState().Passes.Current
	return !p.generation.store.answer.Load().InCharge || current == nil || current.ID != p.stored.ID || !current.Began.Equal(p.stored.Began)
}

// runScan runs a pass or verification, and returns errScanSuperseded as soon as it is superseded.
// That also interrupts a throttling pause, which can last minutes.
func (s *Store) runScan(ctx context.Context, run func(context.Context) error, superseded func() bool) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watcher.Go(func() {
		for next := s.wakeTasks.Next(); !superseded(); next = s.wakeTasks.Next() {
			select {
			case <-next:
			case <-running.Done():
				return
			}
		}
		cancel(errScanSuperseded)
	})
	err := run(running)
	if err != nil && errors.Is(context.Cause(running), errScanSuperseded) {
		return errScanSuperseded
	}
	return err
}

func (p *reconciliation) compareAndRepairAllDocuments(ctx context.Context) error {
	// Clear the error of the previous attempt now, and not when this attempt ends. A background
	// reconciliation is throttled so much that it can take hours, and the status would show the old
	// error all that time.
	if p.policy().Routine {
		p.generation.store.setLastError("reconcile "+p.generation.name, nil)
	}
	if err := p.generation.loader.documents.AwaitVisible(ctx, p.stored.CommitsToAwait()); err != nil {
		return err
	}
	// If a change has triggered this reconciliation, first wait for the writes in flight. A
	// consumer may have loaded a document before the change, and not written it yet. That stale
	// write could land after the table scan has found the document correct. Periodic
	// reconciliations need not wait, because their next run repairs such a document.
	if p.policy().AwaitsWrites {
		if err := p.generation.handler.awaitMessagesHandled(ctx); err != nil {
			return err
		}
	}
	if err := p.scanTable(ctx, func(pairs map[string]comparison) error { return p.collectMismatches(ctx, pairs) }); err != nil {
		return err
	}
	if err := p.recheckAndRepairMismatches(ctx); err != nil {
		return err
	}
	// The next phase lists all IDs in the target. Saving the progress costs a Raft write, so save
	// it first only if the store is large, and the listing will take long, or if there are stale
	// documents to report.
	if p.progress.Checked > maxSuspects || p.drift != nil {
		if err := p.saveProgress(ctx, false); err != nil {
			return err
		}
	}
	if err := p.findOrphanedDocuments(ctx, func(pairs map[string]comparison) error { return p.collectMismatches(ctx, pairs) }); err != nil {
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
func (p *reconciliation) collectMismatches(ctx context.Context, pairs map[string]comparison) error {
	if p.isAbortedOrReassigned() {
		return errScanSuperseded
	}
	if len(p.suspects) >= maxSuspects || time.Since(p.repairedAt) >= repairInterval {
		if err := p.recheckAndRepairMismatches(ctx); err != nil {
			return err
		}
		if time.Since(p.savedAt) >= saveInterval { // everything before the cursor is repaired
			if err := p.saveProgress(ctx, false); err != nil {
				return err
			}
		}
	}
	listed := rejectionReasons(p.generation.cachedRaftState()) // retryRejectedDocuments handles these
	for id, one := range pairs {
		if one.want.exists && !p.tableScanned {
			p.progress.Checked++
		}
		// Background reconciliation ignores documents that other programs have written; the weekly
		// verification handles them. The exception is a target with a Watcher, to which only this
		// store is meant to write.
		leave := one.changedByOtherProgram() && p.policy().Routine && p.generation.target.Watcher == nil
		if _, isRejected := listed[id]; one.want != one.got && !isRejected {
			repairs := !p.blockedDeletes[id] && !leave
			if p.audit.add(id, one, repairs); repairs {
				p.suspects[id] = one
			}
		}
	}
	return nil
}

func (p *reconciliation) saveProgress(ctx context.Context, ended bool) error {
	if err := p.audit.checkRepairs(ctx, &p.scan); err != nil {
		return err
	}
	progress := p.progress
	progress.Cursor, progress.Walked, progress.Work = p.cursor, p.tableScanned, time.Duration(p.work.Load())
	event := &record.ReconciliationEvent{ID: p.stored.ID, Began: p.stored.Began, Progress: &progress, Ended: ended}
	e := record.Event{Generation: p.generation.name, Pass: event, Drift: p.drift}
	if ended {
		e.Supersedes = p.audit.verification
	}
	err := p.generation.store.commitEventViaLeader(ctx, e)
	if err == nil {
		p.savedAt = time.Now()
	}
	return err
}
