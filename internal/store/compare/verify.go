package compare

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// verification holds the result of a pass whose policy Verifies.
type verification struct {
	request record.Verification
	saved   record.VerificationProgress // the pass keeps the differences in its Counts up to date
	checked *atomic.Int64               // see Reconciler.Verified
}

// countDifferences keeps those suspects that still differ after the store has caught up, although
// their rows have not changed meanwhile, and counts them.
func (p *pass) countDifferences(ctx context.Context) error {
	if err := p.recheckMismatches(ctx, p.suspects, p.awaitCommitsApplied); err != nil {
		return err
	}

	found := &p.verification.saved.Counts
	for _, id := range slices.Sorted(maps.Keys(p.suspects)) {
		if _, isRetry := p.outcomes[id]; isRetry { // its repair has failed
			continue
		}

		switch wrong := p.suspects[id]; {
		case !wrong.got.exists:
			found.Missing++
		case wrong.want.exists:
			found.Different++
		default:
			found.Extra++
			p.markCounted(id)
		}
		if len(found.Examples) < maxExamples {
			found.Examples = append(found.Examples, record.Truncate(id, record.MaxReasonBytes))
		}
	}
	return nil
}

// awaitCommitsApplied waits as 'store wait' does, but for as long as it takes. It returns no error
// of the pipeline or the leader, because the status would show that until the verification ends.
func (p *pass) awaitCommitsApplied(ctx context.Context) error {
	since := time.Now()
	for attempts := (wait.Attempts{}); ; {
		began := time.Now()
		err := p.cfg.AwaitMessages(ctx, since)
		if err == nil {
			return p.cfg.Backlog.AwaitHandled(ctx)
		}

		pause, _ := attempts.RecordFailure(err, began)
		p.cfg.Logger.DebugContext(ctx, "the verification is waiting for the pipeline", "err", err)
		if !wait.For(ctx, pause) {
			return context.Cause(ctx)
		}
	}
}

func (p *pass) verificationEvent(ended bool) record.Event {
	progress := p.verification.saved
	progress.ScanPosition = p.at
	progress.Checked = p.progress.Checked
	progress.Withheld = progress.Withheld || p.progress.Held > 0
	if !p.policy().Approved || p.isLimited() {
		progress.Deleted = p.progress.Deleted
		progress.Documents = p.guard.documents + p.progress.Deleted
	}

	e := record.Event{Generation: p.cfg.Generation, Verifying: &progress}
	if !ended {
		return e
	}

	e.Verified = &record.Verification{ID: progress.ID, Counts: progress.Counts}
	if progress.Withheld { // that pass reports the deletes, and drops them if the rows return
		e.RequestPass = "the weekly verification has found documents that the query does not return"
	}
	return e
}
