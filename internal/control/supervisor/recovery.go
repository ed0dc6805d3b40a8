package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Recovery configures the automatic recovery after a loss of WAL or binlog.
type Recovery struct {
	// After is how long WAL or binlog must stay missing before the pipeline skips the lost changes.
	// During a database failover, the new server may get the slot or catch up a moment later.
	After time.Duration
	// ReachKafka returns nil if Kafka is reachable.
	ReachKafka func(ctx context.Context) error
}

// errRecovered ends a run after an automatic recovery, and resets the restart backoff.
var errRecovered = errors.New("the pipeline resumes from the WAL or binlog that is still available")

// autoRecovery resumes a pipeline after its server has lost unread WAL or binlog. Every captured
// table gets a gap, which a backfill then closes by resending the table.
type autoRecovery struct {
	source source.Repairable
	kafka  func(ctx context.Context) error // see Recovery.ReachKafka
	grace  time.Duration                   // see Recovery.After
	status *pipeline.Status
	log    *slog.Logger

	loss  string    // the loss that ended the last run, or ""
	since time.Time // when that loss was first seen
}

// skippableLease is a pipeline's lease with the extra methods that recovery needs, above all
// SkipChangesUpTo, which moves the checkpoint past lost changes. *raftstate.Lease implements it.
type skippableLease interface {
	pipeline.Lease
	PositionMinutesAgo() source.Position
	SkipChangesUpTo(ctx context.Context, p source.Position, cause string) error
	SlotOverflowTimes() []time.Time
	SaveSlotOverflowTimes(ctx context.Context, times []time.Time) error
}

// recoverIfLogLost handles an error that reports lost WAL or binlog. It returns any other error
// unchanged.
//
// It first allows a grace period, during which it returns a Fault of class Wait. It then skips the
// lost changes and returns errRecovered. There is no grace period if no server will ever send
// those changes: see LostError.After and LostError.Final.
func (r *autoRecovery) recoverIfLogLost(ctx context.Context, lease skippableLease, err error) error {
	var lost *source.LostError
	switch {
	case r == nil:
		return err
	case !errors.As(err, &lost) || ctx.Err() != nil:
		r.loss = ""
		return err
	}

	if what := wait.StableErrorText(err); what != r.loss {
		r.loss = what
		r.since = time.Now()
	}

	due := r.since
	if !lost.Final {
		due = due.Add(r.grace)
	}
	if backoffEnd := resumeTimeAfterWALLimit(lease.SlotOverflowTimes(), time.Now()); lost.Overflow && backoffEnd.After(due) {
		due = backoffEnd
	}

	if lost.After == "" && time.Now().Before(due) {
		return pendingLoss{waitingForWALError(err, due), lost}
	}
	return r.skipLostChanges(ctx, lease, lost)
}

// resumeTimeAfterWALLimit returns when the pipeline may resume after its slot exceeded the WAL
// retention limit. The pipeline backs off if it has already resumed within the last day. It resumes
// at once the first time. The second time, it waits until an hour after the first. The interval
// then doubles each time.
func resumeTimeAfterWALLimit(earlierResumes []time.Time, now time.Time) time.Time {
	recent := recentWALLimitOverflows(earlierResumes, now)
	if len(recent) == 0 {
		return now
	}
	return recent[len(recent)-1].Add(time.Hour << (len(recent) - 1))
}

// recentWALLimitOverflows returns the times within the past day at which the slot exceeded the WAL
// retention limit. It keeps only the last maxRecent of them.
func recentWALLimitOverflows(overflows []time.Time, now time.Time) []time.Time {
	const day = 24 * time.Hour
	const maxRecent = 5
	recent := slicesx.WithoutFunc(overflows, func(at time.Time) bool { return now.Sub(at) > day })
	return recent[max(0, len(recent)-maxRecent):]
}

// hasFailed reports whether the pipeline stopped because the automatic recovery from lost WAL or
// binlog did not succeed.
func (r *autoRecovery) hasFailed() bool { return r != nil && r.loss != "" }

// pendingLoss is the error of a pipeline that has lost WAL or binlog and awaits automatic recovery.
// The embedded error supplies the text, and decides whether the pipeline retries or stops.
// errors.As also finds the *source.LostError, so that an operator can recover manually meanwhile.
type pendingLoss struct { //nolint:errname // it only annotates an error
	error

	lost *source.LostError
}

func (l pendingLoss) Unwrap() error { return l.error }

func (l pendingLoss) As(target any) bool {
	lost, ok := target.(**source.LostError)
	if ok {
		*lost = l.lost
	}
	return ok
}

// waitingForWALError returns the Fault for missing WAL or binlog that may still reappear.
func waitingForWALError(err error, until time.Time) error {
	_, fault := kafkasync.FaultOf(err)
	fault.Class = kafkasync.Wait
	fault.Fix = "wait: if the WAL or binlog is still missing at " + until.UTC().Format("15:04:05 MST") + ", the pipeline will resume " +
		"at the current position and resend all tables"
	return &fault
}

// skipLostChanges skips the lost WAL or binlog, and returns errRecovered.
func (r *autoRecovery) skipLostChanges(ctx context.Context, lease skippableLease, lost *source.LostError) error {
	const doing = "resuming after a loss of WAL or binlog"
	from := lease.Position()
	to := lost.After
	if to == "" {
		// Check Kafka first. Otherwise a new slot would retain WAL that nothing can consume.
		if err := r.kafka(ctx); err != nil {
			return pendingLoss{fmt.Errorf("%s: %w", doing, err), lost}
		}

		var err error
		if to, err = r.source.RecoverFromLogLoss(ctx, from, lease.PositionMinutesAgo(), lease); err != nil {
			return pendingLoss{fmt.Errorf("%s: %w", doing, err), lost}
		}
	}

	if lost.Overflow {
		recent := recentWALLimitOverflows(lease.SlotOverflowTimes(), time.Now())
		if err := lease.SaveSlotOverflowTimes(ctx, append(recent, time.Now())); err != nil {
			return err
		}
	}

	now := time.Now().UTC()
	began := "an unknown time" // the loss may have happened while no node was running
	if intact := r.status.PublishedUntil(now); !intact.IsZero() {
		began = intact.Format(time.DateTime)
	}
	cause := fmt.Sprintf("%s (changes from %s to %s)",
		ShortenDataLossReason(wait.StableErrorText(lost)), began, now.Format(time.DateTime+" MST"))
	if err := lease.SkipChangesUpTo(ctx, to, cause); err != nil {
		return err
	}

	r.loss = ""
	r.log.WarnContext(ctx, "resuming the pipeline after a loss of WAL or binlog; its tables will be resent",
		"cause", cause, "from", string(from), "to", string(to))
	return errRecovered
}

// maxGapCauseLength limits the characters of the error text that is stored with each gap (missed
// changes).
const maxGapCauseLength = 300

// ShortenDataLossReason shortens the text that explains why changes were missed to
// maxGapCauseLength characters, because Raft stores a copy of it for every affected table.
func ShortenDataLossReason(cause string) string { return human.Abbreviate(cause, maxGapCauseLength) }
