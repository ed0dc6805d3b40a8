package compare

import (
	"cmp"
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// repairInterval is how long a pass collects mismatched documents before it repairs them.
	repairInterval = 5 * time.Second
	// saveInterval is how often a pass saves its position in Raft, so that it can resume after a
	// restart.
	saveInterval = time.Minute
	// maxSuspects is how many mismatched documents a pass collects at most.
	maxSuspects = 10_000
	// maxExamples is how many IDs a result lists.
	maxExamples = 10
)

// pass compares all documents in the target with the query while both change, without a lock or a
// snapshot. A document that differs is only a suspect, because its message may be in flight. The
// record.Policy says what the pass does with its suspects.
type pass struct {
	scan

	stored       record.Pass // the record when this process started or resumed the pass
	progress     record.PassProgress
	verification *verification // nil unless the policy Verifies
	drift        *record.Drift // includes this pass's findings; nil if there are none
	supersedes   int           // see supersededBy; 0 once the pass has left a difference
	guard        deleteGuard
	tenants      tenantGuard

	suspects map[string]comparison // the documents that seemed to differ
	// outcomes holds the suspects that checkOutcomes compares again, as they were before the repair.
	outcomes map[string]comparison
	// oldCopies holds the deletes for those suspects whose new content was refused.
	oldCopies map[string]target.Document
	// maybeIntended holds the deletes that await applyIntendedDeletes.
	maybeIntended map[string]target.Document
	// counted is the set of extra documents that the pass has withheld or counted. Reader.List may
	// return them again. It has at most maxSuspects entries.
	counted map[string]bool

	repairedAt, savedAt  time.Time
	unthrottled, scanner *pacer
}

// newPass takes up a pass in this process. count is the number of documents in the target.
func (r *Reconciler) newPass(stored *record.Pass, guard record.DeleteGuard, count int64) *pass {
	now := time.Now()
	p := &pass{
		scan:          scan{cfg: r.cfg.withScope(stored.TenantScope), scope: stored.TenantScope, at: stored.ScanPosition},
		stored:        *stored,
		progress:      stored.PassProgress,
		guard:         deleteGuard{DeleteGuard: guard, documents: count, shared: &r.deletes, seen: r.deletes.total.Load()},
		suspects:      map[string]comparison{},
		outcomes:      map[string]comparison{},
		oldCopies:     map[string]target.Document{},
		maybeIntended: map[string]target.Document{},
		counted:       map[string]bool{},
		repairedAt:    now,
		savedAt:       now,
		unthrottled:   newScanPacer(1),
		scanner:       &pacer{account: pace.NewAccount(pace.ScanShare), rechecksAtOnce: true},
	}

	p.guard.Peak = max(p.guard.Peak, count)
	p.pacer = p.currentPacer
	p.work.Store(int64(stored.Work))
	p.replica.mayWait = func() bool { return p.policy().AwaitsReplica }
	return p
}

func (p *pass) policy() record.Policy {
	if p.verification != nil {
		return p.verification.request.Policy()
	}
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
	case record.PaceScan:
		return p.scanner
	case record.PaceFull:
		return p.unthrottled
	case record.PaceStore:
	}
	return pacers.store
}

// isAbortedOrReassigned reports whether this process must stop the pass, because the leader has
// aborted or replaced it, or has assigned the store's singleton tasks to another process.
func (p *pass) isAbortedOrReassigned() bool {
	answer := p.cfg.Leader.CachedState()
	if v := answer.Record.Verification; p.verification != nil {
		return !answer.InCharge || !v.IsRunning() || v.ID != p.stored.ID
	}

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

	if p.stored.OnlyMissing && p.progress.Written > 0 && p.cfg.OnRestored != nil {
		p.cfg.OnRestored(ctx)
	}

	p.logEnd(ctx)
	return p.saveProgress(ctx, true)
}

func (p *pass) logEnd(ctx context.Context) {
	switch r := &p.progress; {
	case p.verification != nil:
		found := &p.verification.saved.Counts
		p.cfg.Logger.InfoContext(ctx, "the store was verified",
			"checked", r.Checked, "missing", found.Missing, "different", found.Different, "extra", found.Extra, "repaired", found.Repaired)
	case r.Written+r.Deleted+r.Dropped > 0:
		p.cfg.Logger.DebugContext(ctx, "a reconciliation pass has ended", "checked", r.Checked, "written", r.Written, "deleted", r.Deleted)
	}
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

	interval := repairInterval
	if p.policy().Verifies { // each round costs two catch-ups
		interval = saveInterval
	}
	if len(p.suspects) < maxSuspects && time.Since(p.repairedAt) < interval {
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

	policy := p.policy()
	listed := p.cfg.state().Rejections()
	for id, one := range pairs {
		if one.want.exists {
			p.progress.Checked++
		}

		// Background passes leave what other programs have written to the weekly verification. The
		// exception is a target with a Watcher, to which only this store is meant to write.
		isLeftAlone := one.changedByOtherProgram() && policy.Routine && p.cfg.Target.Watcher == nil

		switch _, isRejected := listed[id]; {
		case one.want == one.got:
		case isRejected && !policy.Verifies: // the store retries these anyway
		case isLeftAlone, p.counted[id]:
			p.supersedes = 0
		default:
			p.suspects[id] = one
		}
	}

	if p.verification != nil {
		p.verification.checked.Store(p.progress.Checked)
	}
	return nil
}

// markCounted keeps an extra document from being a suspect again.
func (p *pass) markCounted(id string) {
	if len(p.counted) < maxSuspects {
		p.counted[id] = true
	}
}

func (p *pass) saveProgress(ctx context.Context, ended bool) error {
	event := p.passEvent
	if p.verification != nil {
		event = p.verificationEvent
	}

	if err := p.cfg.Leader.Send(ctx, event(ended)); err != nil {
		return err
	}
	p.savedAt = time.Now()
	return nil
}

func (p *pass) passEvent(ended bool) record.Event {
	progress := p.progress
	progress.ScanPosition = p.at
	progress.Work = time.Duration(p.work.Load())
	if p.guard.hasWithheld { // an approval would delete more than those tenants' documents
		progress.HeldTenants = nil
	}

	event := &record.PassEvent{ID: p.stored.ID, Began: p.stored.Began, Progress: &progress, Ended: ended}
	e := record.Event{Generation: p.cfg.Generation, Pass: event, Drift: p.drift}
	if ended {
		e.Supersedes = p.supersedes
	}
	return e
}
