package compare

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/pace"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// maxSuspects is how many documents that seem to differ are collected before they are
	// rechecked.
	maxSuspects = 10_000
	// maxExamples is how many IDs a result lists.
	maxExamples = 10
)

// verification compares a target with its query while both change, without a lock or a snapshot. A
// document that differs is only a suspect, because its message may be in flight. It is wrong if it
// still differs after the store has caught up, and its row has not changed meanwhile.
type verification struct {
	scan

	request  record.Verification
	progress record.VerificationProgress
	savedAt  time.Time
	checked  *atomic.Int64

	suspects map[string]comparison
	// extra is the set of documents that the query does not return. Reader.List may return an ID
	// twice, and such a document must be counted only once. It has at most maxSuspects entries.
	extra map[string]bool
	// deletes are the extra documents that await the delete guard: see guardDeletes.
	deletes []string
}

// errScanSuperseded ends a running comparison of the target with the query, because a newer one was
// requested, or the leader has assigned the work to another process.
var errScanSuperseded = errors.New("a newer verification or reconciliation pass has replaced this scan")

// Verifier runs the verifications of a generation.
type Verifier struct {
	cfg     *Config
	latest  *verification
	checked atomic.Int64
}

// NewVerifier returns a verifier; it starts nothing.
func NewVerifier(cfg *Config) *Verifier { return &Verifier{cfg: cfg} }

// Checked returns how many documents the running verification has checked.
func (vf *Verifier) Checked() int64 { return vf.checked.Load() }

// RunDue compares the live generation with the query and reports the result to
// the leader, if 'store verify' or the weekly schedule has requested that.
func (vf *Verifier) RunDue(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.Live || vf.cfg.Target.Reader == nil || !answer.Record.Verification.IsRunning() {
		return nil
	}

	// A retry after an error continues where it stopped, and loses no work.
	if wanted := answer.Record.Verification; vf.latest == nil || vf.latest.request.ID != wanted.ID {
		vf.latest = vf.newVerification(wanted, known.Verifying)
	}

	v := vf.latest
	if !v.request.Automatic && vf.cfg.Target.Marker != nil { // compare the servers that applications reach now
		vf.cfg.Loader.Reconnect()
		vf.cfg.Target.Marker.Reconnect()
	}

	switch err := runScan(ctx, v.cfg.Leader, v.run, v.isAbortedOrReassigned); {
	case errors.Is(err, errScanSuperseded):
		return nil
	case err != nil:
		return fmt.Errorf("verifying the store's documents: %w", err)
	}

	r := v.request
	r.Counts = v.progress.Counts
	vf.cfg.Logger.InfoContext(ctx, "the store was verified",
		"checked", r.Checked, "missing", r.Missing, "different", r.Different, "extra", r.Extra, "repaired", r.Repaired)

	event := record.Event{Generation: vf.cfg.Generation, Verified: &r}
	if v.progress.Withheld { // reconciliation reports blocked deletes, and drops them if the rows return
		event.RequestPass = "the weekly verification has found documents that the query does not return"
	}
	return vf.cfg.Leader.Send(ctx, event)
}

// newVerification takes up a verification in this process. saved may be nil, or an earlier one's.
func (vf *Verifier) newVerification(request *record.Verification, saved *record.VerificationProgress) *verification {
	v := &verification{
		request:  *request,
		progress: record.VerificationProgress{ID: request.ID},
		savedAt:  time.Now(),
		checked:  &vf.checked,
		suspects: map[string]comparison{},
		extra:    map[string]bool{},
	}
	if saved != nil && saved.ID == request.ID {
		v.progress = *saved
	}
	vf.checked.Store(v.progress.Checked)

	p := newScanPacer(1)
	if request.Automatic {
		p = newScanPacer(pace.ScanShare)
	}

	v.cfg = vf.cfg
	v.at = v.progress.ScanPosition
	v.pacer = func() *pacer { return p }
	v.replica.mayWait = v.shouldWaitForReplica
	return v
}

// run compares the documents of the table's rows, and then looks for those without a row.
func (v *verification) run(ctx context.Context) error {
	if err := v.scanTable(ctx, v.collectMismatches); err != nil {
		return err
	}
	if err := v.confirmMismatches(ctx); err != nil {
		return err
	}

	if err := v.findOrphans(ctx, v.collectMismatches); err != nil {
		return err
	}
	return v.confirmMismatches(ctx)
}

// isAbortedOrReassigned reports whether the leader has ended this verification, has started a newer
// one, or has put another process in charge.
func (v *verification) isAbortedOrReassigned() bool {
	a := v.cfg.Leader.CachedState()
	return !a.InCharge || !a.Record.Verification.IsRunning() || a.Record.Verification.ID != v.request.ID
}

// shouldWaitForReplica reports whether to wait while the read replica is down or lags, instead of
// reading the primary. Only the weekly automatic run waits, because no user is waiting for its
// result.
func (v *verification) shouldWaitForReplica() bool {
	return v.request.Automatic && !v.isAbortedOrReassigned()
}

// collectMismatches collects the documents of a page that seem to differ. It saves the position
// only once everything before that position is confirmed.
func (v *verification) collectMismatches(ctx context.Context, pairs map[string]comparison) error {
	if v.isAbortedOrReassigned() {
		return errScanSuperseded
	}

	saveIsDue := time.Since(v.savedAt) >= saveInterval
	if saveIsDue || len(v.suspects) >= maxSuspects {
		if err := v.confirmMismatches(ctx); err != nil {
			return err
		}
	}
	if saveIsDue {
		if err := v.saveProgress(ctx); err != nil {
			return err
		}
	}

	for id, p := range pairs {
		if p.want.exists {
			v.progress.Checked++
		}
		if p.want != p.got && !v.extra[id] {
			v.suspects[id] = p
		}
	}
	v.checked.Store(v.progress.Checked)
	return nil
}

func (v *verification) saveProgress(ctx context.Context) error {
	progress := v.progress
	progress.ScanPosition = v.at
	progress.Withheld = progress.Withheld || len(v.deletes) > 0 // a restart forgets them

	err := v.cfg.Leader.Send(ctx, record.Event{Generation: v.cfg.Generation, Verifying: &progress})
	if err == nil {
		v.savedAt = time.Now()
	}
	return err
}

// confirmMismatches rechecks the documents that seemed to differ, counts those that are wrong, and
// repairs them if requested.
func (v *verification) confirmMismatches(ctx context.Context) error {
	if err := v.recheckMismatches(ctx, v.suspects, v.awaitAllChangesApplied); err != nil {
		return err
	}

	var repairs []string
	for _, id := range slices.Sorted(maps.Keys(v.suspects)) {
		v.count(id, v.suspects[id])
		if v.request.Automatic && !v.suspects[id].want.exists {
			v.deletes = append(v.deletes, id)
		} else {
			repairs = append(repairs, id)
		}
	}
	clear(v.suspects)

	if !v.request.Repair {
		return nil
	}
	if err := v.repair(ctx, repairs); err != nil {
		return err
	}
	return v.guardDeletes(ctx)
}

// count adds a wrong document to the result.
func (v *verification) count(id string, wrong comparison) {
	r := &v.progress.Counts
	switch {
	case !wrong.got.exists:
		r.Missing++
	case wrong.want.exists:
		r.Different++
	default:
		r.Extra++
		if len(v.extra) < maxSuspects {
			v.extra[id] = true
		}
	}

	if len(r.Examples) < maxExamples {
		r.Examples = append(r.Examples, record.Truncate(id, record.MaxReasonBytes))
	}
}

// guardDeletes deletes the extra documents that the weekly verification has found, or leaves them
// to a pass. The delete guard needs their total, which is known only after the table scan.
func (v *verification) guardDeletes(ctx context.Context) error {
	if len(v.deletes) == 0 || !v.at.Walked && len(v.deletes) <= maxSuspects {
		return nil
	}

	allowed, err := v.passesDeleteGuard(ctx)
	if err != nil {
		return err
	}

	deletes := v.deletes
	v.deletes = nil
	if !allowed {
		v.progress.Withheld = true
		return nil
	}
	return v.repair(ctx, deletes)
}

func (v *verification) passesDeleteGuard(ctx context.Context) (_ bool, err error) {
	if !v.at.Walked || v.cfg.Loader.Tenants() != nil { // only a pass guards each tenant
		return false, nil
	}

	r := &v.progress
	if r.Documents == 0 {
		if r.Documents, err = v.countDocumentsInTarget(ctx); err != nil {
			return false, err
		}
	}

	if halved, err := v.seemsHalved(ctx); err != nil || halved && r.Documents >= record.MinDocsForDeleteGuard {
		return false, err
	}

	// The difference of the counts misses the rows that were deleted after the table scan.
	extra := max(r.Extra, r.Documents-r.Checked)
	guard := v.cfg.state().Passes.CurrentDeleteGuard(time.Now(), r.Documents)
	return guard.AllowsDeleting(extra, r.Documents-extra), nil
}

// repair rewrites documents, and counts those that are correct afterwards.
func (v *verification) repair(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}

	version, err := v.cfg.Backlog.ReserveVersion(ctx)
	if err != nil {
		return err
	}
	if err := v.rewrite(ctx, target.NewDocuments(ids, version)); err != nil {
		return err
	}

	now, err := v.compareQueryWithTarget(ctx, ids)
	for _, p := range now {
		if p.want == p.got {
			v.progress.Repaired++
		}
	}
	return err
}

// rewrite loads and writes documents. If an operator's repair approves withheld deletes, it also
// removes all old copies of rejected documents, which the next pass would only withhold again.
func (v *verification) rewrite(ctx context.Context, docs []target.Document) error {
	writer := v.cfg.Writer
	if v.request.Automatic || v.cfg.state().Passes.DeletesAwaitingApproval() == 0 {
		return writer.Write(ctx, docs)
	}

	return v.cfg.Loader.Load(ctx, docs, func(loaded []target.Document, rejected map[string]error) error {
		if err := writer.WriteRepairs(ctx, loaded, rejected); err != nil {
			return err
		}
		return writer.Remove(ctx, writer.UnremovedCopies(loaded, rejected))
	})
}

// awaitAllChangesApplied waits until the generation reflects all changes committed so far. The
// pipeline must publish the changes and their touches (such as all products of a renamed brand),
// and the consumers must then handle those messages.
func (v *verification) awaitAllChangesApplied(ctx context.Context) error {
	// The pipeline's reported lag can be too low, because its knowledge of where the WAL or binlog
	// ends is always slightly out of date. The margin covers that error.
	const margin = time.Second
	began := time.Now()
	published := func(a *record.Answer) bool { return a.Unpublished >= 0 && a.Unpublished+margin < time.Since(began) }

	answer, err := v.pollLeaderUntil(ctx, published)
	if err != nil {
		return err
	}

	if len(answer.TouchBackfills) > 0 {
		touchesPublished := func(a *record.Answer) bool {
			return !slices.ContainsFunc(a.TouchBackfills, func(id uint64) bool { return slices.Contains(answer.TouchBackfills, id) })
		}
		if _, err := v.pollLeaderUntil(ctx, touchesPublished); err != nil {
			return err
		}
	}

	return v.cfg.Backlog.AwaitCommitted(ctx)
}

// pollLeaderUntil polls the leader until its answer satisfies wanted.
func (v *verification) pollLeaderUntil(ctx context.Context, wanted func(*record.Answer) bool) (*record.Answer, error) {
	for wait.For(ctx, record.ReportEvery/4) {
		// An error can be ignored here, because the task that sends the periodic status reports
		// logs such errors.
		if answer, err := v.cfg.Leader.Poll(ctx); err == nil && wanted(answer) {
			return answer, nil
		}
	}
	return nil, context.Cause(ctx)
}
