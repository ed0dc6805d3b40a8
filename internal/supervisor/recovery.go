package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/wait"
	"github.com/kafkasync/kafkasync/source"
)

// Recovery configures the automatic recovery after a loss of WAL or binlog.
type Recovery struct {
	// After is how long the loss must last before the pipeline gives the changes up. During a failover, a server may get its slot, or
	// apply what it lacks, a moment later.
	After time.Duration
	// ReachKafka returns nil if Kafka answers.
	ReachKafka func(ctx context.Context) error
}

// errRenewed ends a run whose pipeline has begun anew, so that the next run begins at once.
var errRenewed = errors.New("the pipeline resumes from the WAL or binlog that is still available")

// renewal lets a pipeline go on by itself after its server has lost log that was not read yet. All covered tables get a gap, and
// the backfills that close the gaps send them again.
type renewal struct {
	source source.Repairable
	kafka  func(ctx context.Context) error // returns nil if Kafka answers
	grace  time.Duration                   // see Recovery.After
	status *pipeline.Status
	log    *slog.Logger

	found string    // the loss with which the last run ended; "" if it ended otherwise
	since time.Time // when that was first found
}

// lossyLease is a lease under which changes can be given up. *raftstate.Lease is one.
type lossyLease interface {
	pipeline.Lease
	Earlier() source.Position
	Skip(ctx context.Context, p source.Position, cause string) error
	Overflows() []time.Time
	KeepOverflows(ctx context.Context, times []time.Time) error
}

// after takes the error with which a run has ended, and returns the one to act on. If the run has found a loss of log, that is a Fault of class
// Wait at first, and errRenewed once the loss has lasted and the pipeline has been renewed. What can be skipped in place is skipped at once: no
// server will ever send it.
func (r *renewal) after(ctx context.Context, lease lossyLease, err error) error {
	var lost *source.LostError
	switch {
	case r == nil:
		return err
	case !errors.As(err, &lost) || ctx.Err() != nil:
		r.found = ""
		return err
	}
	if what := wait.Gist(err); what != r.found {
		r.found, r.since = what, time.Now()
	}
	due := r.since.Add(r.grace)
	if rested := restedAt(lease.Overflows(), time.Now()); lost.Overflow && rested.After(due) {
		due = rested
	}
	if lost.After == "" && time.Now().Before(due) {
		return pendingLoss{awaited(err, due), lost}
	}
	return r.renew(ctx, lease, lost)
}

// restedAt returns when the server may keep log for the pipeline again, given when that went on after earlier overflows: at once the first
// time within a day, then after an hour, and after twice as long each further time.
func restedAt(overflows []time.Time, now time.Time) time.Time {
	recent := recentOf(overflows, now)
	if len(recent) == 0 {
		return now
	}
	return recent[len(recent)-1].Add(time.Hour << (len(recent) - 1))
}

// recentOf returns the overflows of the last day, at most the last few.
func recentOf(overflows []time.Time, now time.Time) []time.Time {
	const day, maxRecent = 24 * time.Hour, 5
	recent := slices.DeleteFunc(slices.Clone(overflows), func(at time.Time) bool { return now.Sub(at) > day })
	return recent[max(0, len(recent)-maxRecent):]
}

// refused reports whether the pipeline has stopped because a loss of log could not be given up.
func (r *renewal) refused() bool { return r != nil && r.found != "" }

// pendingLoss is the reason why the recovery from a loss waits. The text and the class are those of the reason, and errors.As finds the
// loss as well: an operator may recover the pipeline meanwhile.
type pendingLoss struct { //nolint:errname // it only annotates an error
	error

	lost *source.LostError
}

func (e pendingLoss) Unwrap() error { return e.error }

func (e pendingLoss) As(target any) bool {
	lost, ok := target.(**source.LostError)
	if ok {
		*lost = e.lost
	}
	return ok
}

// awaited returns the Fault of a loss that may still pass.
func awaited(err error, until time.Time) error {
	_, fault := kafkasync.FaultOf(err)
	fault.Class = kafkasync.Wait
	fault.Fix = "wait: if the WAL or binlog is still missing at " + until.UTC().Format("15:04:05 MST") + ", the pipeline will resume " +
		"at the current position and resend all tables"
	return &fault
}

// renew gives up the log that is lost, and returns errRenewed.
func (r *renewal) renew(ctx context.Context, lease lossyLease, lost *source.LostError) error {
	const doing = "resuming after a loss of WAL or binlog"
	from, to := lease.Position(), lost.After
	if to == "" {
		// Kafka must answer first: for a new slot, the server would keep its log although nobody can read it.
		if err := r.kafka(ctx); err != nil {
			return pendingLoss{fmt.Errorf("%s: %w", doing, err), lost}
		}
		var err error
		if to, err = r.source.Renew(ctx, from, lease.Earlier(), lease); err != nil {
			return pendingLoss{fmt.Errorf("%s: %w", doing, err), lost}
		}
	}
	if lost.Overflow {
		if err := lease.KeepOverflows(ctx, append(recentOf(lease.Overflows(), time.Now()), time.Now())); err != nil {
			return err
		}
	}
	now := time.Now().UTC()
	began := "an unknown time" // the log may have been lost while no node ran
	if intact := r.status.PublishedUntil(now); !intact.IsZero() {
		began = intact.Format(time.DateTime)
	}
	cause := fmt.Sprintf("%s (changes from %s to %s)", ShortCause(wait.Gist(lost)), began, now.Format(time.DateTime+" MST"))
	if err := lease.Skip(ctx, to, cause); err != nil {
		return err
	}
	r.found = ""
	r.log.WarnContext(ctx, "resuming the pipeline after a loss of WAL or binlog; "+
		"its tables will be resent", "cause", cause, "from", string(from), "to", string(to))
	return errRenewed
}

// maxCause is how many characters of the cause are stored with each gap.
const maxCause = 300

// ShortCause returns a cause as it is stored with each gap.
func ShortCause(cause string) string {
	if runes := []rune(cause); len(runes) > maxCause {
		return string(runes[:maxCause]) + "..."
	}
	return cause
}
