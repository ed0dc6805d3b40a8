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

	checked     *atomic.Int64
	result      record.Verification
	targetCount int64 // documents in the target after the table scan
	withheld    bool  // the delete guard has blocked a delete
	suspects    map[string]comparison
	// orphans is the set of documents found to have no row. Reader.List may return an ID twice, and
	// such a document must be counted only once.
	orphans map[string]bool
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
func (t *Verifier) Checked() int64 { return t.checked.Load() }

// RunDue compares the live generation with the query and reports the result to
// the leader, if 'store verify' or the weekly schedule has requested that.
func (t *Verifier) RunDue(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if known != answer.Record.Served || t.cfg.Target.Reader == nil || !answer.Record.Verification.IsRunning() {
		return nil
	}
	// Create a verifier only for a new request. A retry after an error reuses the existing
	// verifier, which continues where it stopped. Otherwise a large table might never be verified
	// completely.
	if wanted := answer.Record.Verification; t.latest == nil || t.latest.result.ID != wanted.ID {
		t.latest = &verification{checked: &t.checked, result: *wanted, suspects: map[string]comparison{}, orphans: map[string]bool{}}
		p := newScanPacer(1)
		if wanted.Automatic {
			p = newScanPacer(pace.ScanShare)
		}
		t.latest.cfg, t.latest.pacer = t.cfg, func() *pacer { return p }
		t.latest.replica.mayWait = t.latest.shouldWaitForReplica
		t.checked.Store(0)
	}
	v := t.latest
	if !v.result.Automatic && t.cfg.Target.Marker != nil { // compare the servers that applications reach now
		t.cfg.Loader.Reconnect()
		t.cfg.Target.Marker.Reconnect()
	}
	switch err := runScan(ctx, v.cfg.Leader, v.run, v.isAbortedOrReassigned); {
	case errors.Is(err, errScanSuperseded):
		return nil
	case err != nil:
		return fmt.Errorf("verifying the store's documents: %w", err)
	}
	r := &v.result
	t.cfg.Logger.InfoContext(ctx, "the store was verified", "checked", r.Checked, "missing", r.Missing, "different", r.Different, "extra", r.Extra, "repaired", r.Repaired)
	event := record.Event{Generation: t.cfg.Generation, Verified: r}
	if v.withheld { // reconciliation reports blocked deletes, and drops them if the rows return
		event.RequestPass = "the weekly verification has found documents that the query does not return"
	}
	return t.cfg.Leader.Send(ctx, event)
}

// run finds the missing and different documents by scanning the table, and the extra documents by
// listing the target.
func (v *verification) run(ctx context.Context) (err error) {
	if err := v.scanTable(ctx, func(pairs map[string]comparison) error { return v.collectMismatches(ctx, pairs, true) }); err != nil {
		return err
	}
	if err := v.confirmMismatches(ctx); err != nil {
		return err
	}
	if v.targetCount, err = v.cfg.Target.Reader.Count(ctx, v.cfg.Generation); err != nil {
		return err
	}
	if err := v.findOrphanedDocuments(ctx, func(pairs map[string]comparison) error { return v.collectMismatches(ctx, pairs, false) }); err != nil {
		return err
	}
	return v.confirmMismatches(ctx)
}

// isAbortedOrReassigned reports whether the leader has ended this verification, has started a newer
// one, or has put another process in charge.
func (v *verification) isAbortedOrReassigned() bool {
	a := v.cfg.Leader.CachedState()
	return !a.InCharge || !a.Record.Verification.IsRunning() || a.Record.Verification.ID != v.result.ID
}

// shouldWaitForReplica reports whether to wait while the read replica is down or lags, instead of
// reading the primary. Only the weekly automatic run waits, because no user is waiting for its
// result.
func (v *verification) shouldWaitForReplica() bool {
	return v.result.Automatic && !v.isAbortedOrReassigned()
}

// collectMismatches collects the documents of a page that seem to differ. The page's IDs come from
// the table or the target.
func (v *verification) collectMismatches(ctx context.Context, pairs map[string]comparison, fromTable bool) error {
	if v.isAbortedOrReassigned() {
		return errScanSuperseded
	}
	if len(v.suspects) >= maxSuspects {
		if err := v.confirmMismatches(ctx); err != nil {
			return err
		}
	}
	for id, p := range pairs {
		if fromTable && p.want.exists {
			v.result.Checked++
		}
		if p.want != p.got && p.want.exists == fromTable && !v.orphans[id] {
			v.suspects[id] = p
		}
	}
	v.checked.Store(v.result.Checked)
	return nil
}

// confirmMismatches rechecks the documents that seemed to differ, counts those that are wrong, and
// repairs them if requested.
func (v *verification) confirmMismatches(ctx context.Context) error {
	if err := v.recheckMismatches(ctx, v.suspects, v.awaitAllChangesApplied); err != nil {
		return err
	}
	ids, r := slices.Sorted(maps.Keys(v.suspects)), &v.result
	for _, id := range ids {
		switch p := v.suspects[id]; {
		case !p.got.exists:
			r.Missing++
		case p.want.exists:
			r.Different++
		default:
			r.Extra++
			if len(v.orphans) < maxSuspects {
				v.orphans[id] = true
			}
		}
		if len(r.Examples) < maxExamples {
			r.Examples = append(r.Examples, record.Truncate(id, record.MaxReasonBytes))
		}
	}
	// The delete guard needs the total number of documents without a row. Estimate it as the
	// target's count minus the query's count. That misses rows deleted after the table scan, so use
	// at least r.Extra, the number confirmed so far.
	extra, guard := max(r.Extra, v.targetCount-r.Checked), v.cfg.state().Passes.CurrentDeleteGuard(time.Now(), v.targetCount)
	allowed := v.cfg.Loader.Tenants() == nil && guard.AllowsDeleting(extra, v.targetCount-extra) // only a pass guards each tenant
	if v.withheld = r.Automatic && r.Extra > 0 && !allowed; v.withheld {
		ids = slices.DeleteFunc(ids, func(id string) bool { return !v.suspects[id].want.exists })
	}
	clear(v.suspects)
	if !r.Repair || len(ids) == 0 {
		return nil
	}
	return v.repair(ctx, ids)
}

// repair rewrites documents, and counts those that are correct afterwards.
func (v *verification) repair(ctx context.Context, ids []string) error {
	version, err := v.cfg.Backlog.ReserveVersion(ctx)
	if err != nil {
		return err
	}
	if err := v.cfg.Writer.Write(ctx, target.NewDocuments(ids, version)); err != nil {
		return err
	}
	now, err := v.compareQueryWithTarget(ctx, ids)
	for _, p := range now {
		if p.want == p.got {
			v.result.Repaired++
		}
	}
	return err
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

// audit finds out whether a pass has removed the differences that a verification left. The end of
// the pass does not prove that: it may skip what other programs wrote, or withhold deletes.
type audit struct {
	verification int                   // the ID; 0 if there is none, or a difference remains
	mismatches   map[string]comparison // since the pass last saved its progress
}

// newAudit audits only a pass of which this process sees every document.
func newAudit(v *record.Verification, pass *record.ReconciliationRun) audit {
	if v.Unrepaired() <= 0 || pass.Cursor != "" || pass.Only != nil {
		return audit{}
	}
	return audit{v.ID, map[string]comparison{}}
}

// add records a mismatch, and whether the pass tries to repair it.
func (a *audit) add(id string, one comparison, repairs bool) {
	if !repairs || len(a.mismatches) >= maxSuspects { // the next pass tries again
		*a = audit{}
	} else if a.verification != 0 {
		a.mismatches[id] = one
	}
}

// checkRepairs ends the audit if a mismatched document still differs. If both its row and the
// document have changed meanwhile, it is merely busy.
func (a *audit) checkRepairs(ctx context.Context, s *scan) error {
	now, err := s.compareAgain(ctx, a.mismatches)
	if err != nil {
		return err
	}
	for id, one := range now {
		if one.want != one.got && (one.got == a.mismatches[id].got || one.want == a.mismatches[id].want) {
			a.verification = 0
		}
	}
	clear(a.mismatches)
	return nil
}
