package compare

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Reconciler runs the passes of a generation. RunDue and RunVerification each run one at a time, and
// may run concurrently.
type Reconciler struct {
	cfg  *Config
	pass *pass // nil between passes
	// suspended is further than the record's copy, which is saved only every saveInterval.
	suspended *pass

	verification *pass        // the latest one; it belongs to RunVerification
	verified     atomic.Int64 // the documents that it has checked
	deletes      sharedDeletes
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

	r.pass = r.newPass(passes.Current, passes.Guard, count)
	r.pass.supersedes = supersededBy(passes.Current, r.cfg.Leader.CachedState().Record.Verification)
	if passes.Current.IsRoutineDriftCheck() {
		r.pass.givesWay = r.pass.isSuspended
	}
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
	p.guard.seen = r.deletes.total.Load()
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

// Verified returns how many documents the running verification has checked.
func (r *Reconciler) Verified() int64 { return r.verified.Load() }

// RunVerification runs the pass that 'store verify' or the weekly schedule has requested.
func (r *Reconciler) RunVerification(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	wanted := answer.Record.Verification
	if known != answer.Record.Live || r.cfg.Target.Reader == nil || !wanted.IsRunning() {
		return nil
	}

	if !wanted.Automatic && r.cfg.Target.Marker != nil { // compare the servers that applications reach now
		r.cfg.Loader.Reconnect()
		r.cfg.Target.Marker.Reconnect()
	}

	// A retry after an error continues where it stopped, and loses no work.
	var err error
	if r.verification == nil || r.verification.stored.ID != wanted.ID {
		r.verification, err = r.beginVerification(ctx, wanted, known)
	}
	if err == nil {
		err = runScan(ctx, r.cfg.Leader, r.verification.run, r.verification.isAbortedOrReassigned)
	}

	if err != nil && !errors.Is(err, errScanSuperseded) {
		return fmt.Errorf("verifying the store's documents: %w", err)
	}
	return nil
}

// beginVerification takes up a verification in this process, where the last one has left it.
func (r *Reconciler) beginVerification(ctx context.Context, v *record.Verification, known *record.Generation) (_ *pass, err error) {
	var count int64
	if policy := v.Policy(); !policy.ReadOnly && !policy.Approved { // only the delete guard needs it
		if count, err = r.cfg.Target.Reader.Count(ctx, r.cfg.Generation); err != nil {
			return nil, err
		}
	}

	saved := known.ProgressOf(v.ID)
	stored := &record.Pass{ID: v.ID, Began: v.Began, Rewrite: true}
	stored.PassProgress = record.PassProgress{ScanPosition: saved.ScanPosition, Checked: saved.Checked, Deleted: saved.Deleted}

	p := r.newPass(stored, r.cfg.state().Passes.CurrentDeleteGuard(time.Now(), count), count)
	p.verification = &verification{request: *v, saved: saved, checked: &r.verified}
	r.verified.Store(saved.Checked)
	return p, nil
}
