package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// repairInterval is how long a pass collects mismatched documents before it repairs them.
	repairInterval = 5 * time.Second
	// saveInterval is how often a pass or a verification saves its position in Raft, so that it can
	// resume after a restart.
	saveInterval = time.Minute
)

// pass compares all documents in the target with the query, and writes every document that differs.
// Unlike 'store verify', it does not assume that a Kafka message follows when a row changes. See
// record.Policy for the kinds of passes.
type pass struct {
	scan

	stored   record.Pass // the record when this process started or resumed the pass
	progress record.PassProgress
	guard    deleteGuard
	drift    *record.Drift // includes this pass's findings; nil if there are none
	audit    audit
	tenants  tenantGuard

	suspects map[string]comparison // the documents that seemed to differ
	// oldCopies holds the deletes for those suspects whose new content was refused.
	oldCopies map[string]target.Document
	// maybeIntended holds the deletes that await applyIntendedDeletes.
	maybeIntended map[string]target.Document
	// blockedDeletes is the set of documents whose deletion the delete guard has blocked, so
	// that progress.Held counts each only once. It has at most maxSuspects entries.
	blockedDeletes      map[string]bool
	repairedAt, savedAt time.Time
	unthrottled         *pacer
}

// Reconciler runs the passes of a generation.
type Reconciler struct {
	cfg  *Config
	pass *pass // nil between passes
	// suspended is further than the record's copy, which is saved only every saveInterval.
	suspended *pass
}

// NewReconciler returns a reconciler; it starts nothing.
func NewReconciler(cfg *Config) *Reconciler { return &Reconciler{cfg: cfg} }

// RunDue starts the pass that is due, or resumes the current one. For a target that cannot be read
// back, the leader runs the passes instead.
func (r *Reconciler) RunDue(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	mayRun := r.cfg.MayRun() == nil // the store reports why not
	isCompared := known == answer.Record.Live || answer.Record.ReindexAwaitsPass()
	if !isCompared || r.cfg.Target.Reader == nil || !known.Phase().AllowsPasses() || !mayRun {
		return nil
	}

	passes := &known.Passes
	awaited := answer.IsHurried(passes.CurrentOrNextID())
	hurried := awaited && passes.Requested != nil

	// Start no pass right after the embedded broker has started, so that the changes made during
	// the downtime are applied at full speed.
	justStarted := answer.Now.Sub(answer.Record.BrokerSince).Abs() < record.MinPassPause
	if justStarted && !passes.Repair && !awaited {
		return nil
	}

	background := passes.Current == nil && !hurried && !passes.IsDue(answer.Now)
	if background && (!passes.NeedsOnlySomeTenants() || !r.mayStartBackgroundPass(ctx, answer)) {
		return nil
	}

	err := r.startOrResumePass(ctx, passes, background)
	if err != nil && !errors.Is(err, errScanSuperseded) {
		return fmt.Errorf("reconciling: %w", err)
	}

	if p := r.pass; p != nil && p.isSuspended() {
		r.suspended = p
	}
	r.pass = nil
	return nil
}

// mayStartBackgroundPass reports whether a background pass is due and fits into the store's share
// of database time. It may sleep briefly, to stagger the starts of a pipeline's stores. A store
// that has recently repaired stale documents is exempt from that share, and does not sleep.
func (r *Reconciler) mayStartBackgroundPass(ctx context.Context, answer *record.Answer) bool {
	pace := r.cfg.Pacers.routine
	if pace == nil || !answer.Record.IsBackgroundPassDue(answer.Now) {
		return false
	}
	return answer.Record.Live.RepairedStaleDocsRecently(answer.Now) || pace.account.Pause(0) == 0 && r.cfg.Pacers.staggerScanStart(ctx)
}

func (r *Reconciler) startOrResumePass(ctx context.Context, passes *record.Passes, background bool) error {
	if current := passes.Current; current != nil && current.IsRoutineDriftCheck() && r.cfg.Pacers.routine == nil {
		// Background passes were switched off while this one was running.
		abort := &record.PassEvent{
			ID:       current.ID,
			Began:    current.Began,
			Progress: &current.PassProgress,
			Ended:    true,
			Aborted:  true,
		}
		return r.cfg.Leader.Send(ctx, record.Event{Generation: r.cfg.Generation, Pass: abort})
	}

	if passes.Current == nil || r.pass == nil || r.pass.isAbortedOrReassigned() {
		if err := r.begin(ctx, passes, background); err != nil {
			return err
		}
	}

	return runScan(ctx, r.cfg.Leader, r.pass.run, r.pass.isAbortedOrReassigned)
}

// begin takes up the current pass in this process, or starts the next one.
func (r *Reconciler) begin(ctx context.Context, passes *record.Passes, background bool) error {
	r.pass = nil
	if p := r.suspended; p != nil && background && passes.IsSuspended(p.stored.Began) {
		return r.resumeSuspended(ctx, passes)
	}

	began := time.Now()
	count, err := r.cfg.Target.Reader.Count(ctx, r.cfg.Generation)
	if err != nil {
		return err
	}
	counting := time.Since(began)

	if passes.Current == nil {
		start := &record.PassEvent{ID: passes.CurrentOrNextID(), Documents: count, Background: background}
		if passes, err = r.start(ctx, start); err != nil {
			return err
		}
	}

	r.pass = newPass(r.cfg, passes, count)
	r.pass.recordTimeSpentOnTarget(time.Now().Add(-counting), 0)
	return nil
}

// resumeSuspended continues the background pass where this process has left it. It does not count
// the target again, which could use up the pass's share each time.
func (r *Reconciler) resumeSuspended(ctx context.Context, passes *record.Passes) error {
	passes, err := r.start(ctx, &record.PassEvent{ID: passes.CurrentOrNextID(), Background: true})
	if err != nil {
		return err
	}

	p := r.suspended
	if !passes.Current.Began.Equal(p.stored.Began) { // the next call takes up the other pass
		return errScanSuperseded
	}

	p.stored.ID = passes.Current.ID
	p.guard.DeleteGuard = passes.Guard
	p.guard.Deleted += max(0, p.progress.Deleted-passes.Current.Deleted)
	r.pass = p
	r.suspended = nil
	return nil
}

// start asks the leader to start a pass, and returns the state in which one is running.
func (r *Reconciler) start(ctx context.Context, e *record.PassEvent) (*record.Passes, error) {
	if err := r.cfg.Leader.Send(ctx, record.Event{Generation: r.cfg.Generation, Pass: e}); err != nil {
		return nil, err
	}

	passes := &r.cfg.state().Passes
	if passes.Current == nil { // another pass has become due
		return nil, errScanSuperseded
	}
	return passes, nil
}

func newPass(cfg *Config, passes *record.Passes, count int64) *pass {
	current := passes.Current
	now := time.Now()
	p := &pass{
		scan:           scan{cfg: cfg.withScope(current.TenantScope), scope: current.TenantScope, at: current.ScanPosition},
		stored:         *current,
		progress:       current.PassProgress,
		guard:          deleteGuard{DeleteGuard: passes.Guard, documents: count},
		audit:          newAudit(cfg.Leader.CachedState().Record.Verification, current),
		suspects:       map[string]comparison{},
		oldCopies:      map[string]target.Document{},
		maybeIntended:  map[string]target.Document{},
		blockedDeletes: map[string]bool{},
		repairedAt:     now,
		savedAt:        now,
		unthrottled:    newScanPacer(1),
	}

	p.guard.Peak = max(p.guard.Peak, count)
	p.pacer = p.currentPacer
	if current.IsRoutineDriftCheck() {
		p.givesWay = p.isSuspended
	}
	p.work.Store(int64(current.Work))
	p.replica.mayWait = func() bool { return p.policy().AwaitsReplica }
	return p
}

func (p *pass) policy() record.Policy {
	return p.cfg.Leader.CachedState().PolicyOf(p.cfg.state(), &p.stored)
}

func (p *pass) currentPacer() *pacer {
	pacers := p.cfg.Pacers
	switch p.policy().Pace {
	case record.PaceRepair:
		return cmp.Or(pacers.repairs, p.unthrottled)
	case record.PaceWait:
		return pacers.waits
	case record.PaceBackground:
		return pacers.routine
	case record.PaceStore:
	}
	return pacers.store
}

// isAbortedOrReassigned reports whether this process must stop the pass, because the leader has
// aborted it or has assigned the store's singleton tasks to another process.
func (p *pass) isAbortedOrReassigned() bool {
	answer := p.cfg.Leader.CachedState()
	passes := &answer.StateOf(p.cfg.Generation).Passes

	isCurrent := passes.Current != nil && passes.Current.ID == p.stored.ID && passes.Current.Began.Equal(p.stored.Began)
	return !answer.InCharge || !isCurrent && !passes.IsSuspended(p.stored.Began)
}

func (p *pass) isSuspended() bool { return p.cfg.state().Passes.IsSuspended(p.stored.Began) }

func (p *pass) run(ctx context.Context) error {
	// Clear the error of the previous attempt now, and not when this attempt ends. A background
	// reconciliation is throttled so much that it can take hours, and the status would show the old
	// error all that time.
	if p.policy().Routine {
		p.cfg.OnRetry()
	}

	if err := p.cfg.Loader.AwaitVisible(ctx, p.stored.CommitsToAwait()); err != nil {
		return err
	}

	// If a change has triggered this pass, first wait for the writes in flight. A consumer may have
	// loaded a document before the change, and not written it yet. That stale write could land
	// after the table scan has found the document correct. Periodic passes need not wait, because
	// their next run repairs such a document.
	if p.policy().AwaitsWrites {
		if err := p.cfg.Backlog.AwaitHandled(ctx); err != nil {
			return err
		}
	}

	compare := p.compareAll
	if p.stored.OnlyMissing {
		compare = p.restoreMissing
	}
	if err := compare(ctx); err != nil {
		return err
	}

	if r := &p.progress; r.Written+r.Deleted+r.Dropped > 0 {
		p.cfg.Logger.DebugContext(ctx, "a reconciliation pass has ended", "checked", r.Checked, "written", r.Written, "deleted", r.Deleted)
	}
	return p.saveProgress(ctx, true)
}

// compareAll repairs the documents of the table's rows, and then deletes those without a row.
func (p *pass) compareAll(ctx context.Context) error {
	if err := p.scanTable(ctx, p.collectMismatches); err != nil {
		return err
	}
	if err := p.recheckAndRepairMismatches(ctx); err != nil {
		return err
	}

	if p.drift != nil { // the listing may take long
		if err := p.saveProgress(ctx, false); err != nil {
			return err
		}
	}

	if err := p.findOrphans(ctx, p.collectMismatches); err != nil {
		return err
	}
	return p.recheckAndRepairMismatches(ctx)
}

// repairAndSaveIfDue runs before each page. It saves the position only once everything before that
// position is repaired.
func (p *pass) repairAndSaveIfDue(ctx context.Context) error {
	if p.isAbortedOrReassigned() {
		return errScanSuperseded
	}
	if len(p.suspects) < maxSuspects && time.Since(p.repairedAt) < repairInterval {
		return nil
	}

	if err := p.recheckAndRepairMismatches(ctx); err != nil || time.Since(p.savedAt) < saveInterval {
		return err
	}
	return p.saveProgress(ctx, false)
}

// collectMismatches collects the documents of a page that seem to differ from the query. The steps
// that can fail come first, so that a retried page is not counted twice.
func (p *pass) collectMismatches(ctx context.Context, pairs map[string]comparison) error {
	if err := p.repairAndSaveIfDue(ctx); err != nil {
		return err
	}

	listed := p.cfg.state().Rejections() // retryRejectedDocuments handles these
	for id, one := range pairs {
		if one.want.exists {
			p.progress.Checked++
		}

		// Background reconciliation ignores documents that other programs have written; the weekly
		// verification handles them. The exception is a target with a Watcher, to which only this
		// store is meant to write.
		leave := one.changedByOtherProgram() && p.policy().Routine && p.cfg.Target.Watcher == nil
		if _, isRejected := listed[id]; one.want != one.got && !isRejected {
			repairs := !p.blockedDeletes[id] && !leave
			p.audit.add(id, one, repairs)
			if repairs {
				p.suspects[id] = one
			}
		}
	}
	return nil
}

func (p *pass) saveProgress(ctx context.Context, ended bool) error {
	if err := p.audit.checkRepairs(ctx, &p.scan); err != nil {
		return err
	}

	progress := p.progress
	progress.ScanPosition = p.at
	progress.Work = time.Duration(p.work.Load())
	if p.guard.hasWithheld { // an approval would delete more than those tenants' documents
		progress.HeldTenants = nil
	}

	event := &record.PassEvent{ID: p.stored.ID, Began: p.stored.Began, Progress: &progress, Ended: ended}
	e := record.Event{Generation: p.cfg.Generation, Pass: event, Drift: p.drift}
	if ended {
		e.Supersedes = p.audit.verification
	}

	err := p.cfg.Leader.Send(ctx, e)
	if err == nil {
		p.savedAt = time.Now()
	}
	return err
}
