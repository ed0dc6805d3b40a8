package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/quote"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/raftstate"
	"github.com/kafkasync/kafkasync/source"
)

// backfillsStartLaterText tells the operator that backfills start only once the pipeline is
// streaming again. It is printed after a skip to a position that is not known yet. A backfill that
// started sooner could read a row before a skipped change updates that row.
const backfillsStartLaterText = "Once the pipeline is streaming, backfills resend the rows of the affected tables, " +
	"unless backfills are off. 'kafkasync status' shows the progress."

// recoverPipeline skips changes so that a pipeline can resume. The command is refused while the
// pipeline could still resume without loss.
func (op *Operator) recoverPipeline(ctx context.Context, cmd api.Recover) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, cmd.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	if err := validateRecoverFlags(cmd); err != nil {
		return api.Result{}, err
	}
	if cmd.AdoptSlot && m.Slotless {
		return api.Result{}, api.Refuse(api.Invalid,
			fmt.Sprintf("the database of pipeline %s has no replication slots, so --adopt-slot does not apply", m.Name), "",
			"to start from scratch at the current position: kafkasync recover "+m.Name+" --new-slot; or, to resume at a known position, "+
				"use --skip-to POSITION --accept-gap")
	}

	cause, err := checkCanRecover(awaitPipelineStart(ctx, m), cmd.AcceptGap)
	if err != nil { // a node that has lost leadership shows every pipeline as starting
		return api.Result{}, cmp.Or(cluster.RequireLeader(op.Peers), err)
	}

	if cmd.AdoptSlot && !cmd.NothingMissed {
		if err := op.adoptBesideSlot(ctx, m); err != nil {
			return api.Result{}, err
		}
	}

	result := api.Result{Done: true}
	err = op.submitToSupervisor(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		before := cluster.PipelineState(op.Peers, m.Name).Gaps
		var err error
		switch {
		case cmd.NewSlot:
			result.Text, result.Left, err = restartWithNewSlot(ctx, m, l, cause)
		case cmd.NothingMissed:
			result.Text, err = moveToVouchedSlot(ctx, m, l)
		case cmd.AdoptSlot:
			// Let the stores take over their targets, such as indexes, before the pipeline adopts
			// the slot. If the takeover fails, the operator can then repeat the command. In the
			// reverse order, the pipeline would have resumed, and would refuse the command.
			if err = op.Stores.AllowTargetTakeover(ctx, m.Name); err == nil {
				result.Text, err = resumeFromExistingSlot(ctx, m, l, cause)
			}
		default:
			result.Text, err = skipToPosition(ctx, m, l, m.Source.CanonicalPosition(cmd.SkipTo), cause)
		}

		result.Gaps = op.listNewAndOpenEndedGaps(m.Name, before)
		return err
	})
	return result, err
}

// awaitPipelineStart returns the pipeline's status, after a short wait if it is starting. An
// election restarts a stopped pipeline, which then needs a moment to run into its error again.
func awaitPipelineStart(ctx context.Context, m *supervisor.Pipeline) (s pipeline.Snapshot) {
	ctx, cancel := context.WithTimeout(ctx, raftstate.StallTimeout)
	defer cancel()

	wait.Poll(ctx, cluster.LeaderPollInterval, func() bool {
		s = m.Status.Snapshot(time.Now())
		return s.State != pipeline.Starting || s.Err != nil
	})
	return s
}

func validateRecoverFlags(cmd api.Recover) error {
	switch {
	case !cmd.HasOneMode():
		return api.Refuse(api.Invalid, "recover needs exactly one of new_slot, adopt_slot and skip_to", "", "set exactly one of these fields")
	case cmd.NothingMissed && !cmd.AdoptSlot:
		return api.Refuse(api.Invalid, "nothing_missed requires adopt_slot", "", "set adopt_slot, or omit nothing_missed")
	case cmd.SkipTo != "" && !cmd.AcceptGap:
		return api.Refuse(api.Invalid, "skip_to requires accept_gap, because it skips changes",
			"unpublished changes before "+cmd.SkipTo+" would be skipped", "set accept_gap to true")
	}
	return nil
}

// checkCanRecover returns an error if the pipeline has nothing to recover from. It also
// returns an error if the pipeline may still resume by itself without loss, unless acceptDataLoss
// is set. Otherwise it returns why the pipeline is not running, shortened to be stored with the
// gaps.
func checkCanRecover(s pipeline.Snapshot, acceptDataLoss bool) (cause string, err error) {
	if s.Err != nil {
		_, fault := kafkasync.FaultOf(s.Err)
		cause = fault.What
	}

	switch {
	case s.State == pipeline.Streaming:
		return "", api.Refuse(api.Conflict, fmt.Sprintf("pipeline %s is streaming: there is nothing to recover", s.Name), "",
			"to move its position manually: kafkasync position set "+s.Name+" POSITION")
	case s.State == pipeline.Paused:
		return "", api.Refuse(api.Conflict,
			fmt.Sprintf("pipeline %s is paused and has reported no error, so there is nothing to recover", s.Name), "",
			supervisor.ResumeCommand(s.Name))
	case s.Err == nil:
		return "", api.Refuse(api.Conflict,
			fmt.Sprintf("pipeline %s is starting and has reported no error, so there is nothing to recover", s.Name), "",
			"check again in a moment: kafkasync status")
	// The pipeline has lost WAL or binlog, and is waiting to recover automatically. Allow the
	// manual recovery, because it skips no more changes than the automatic one would.
	case s.Loss != "":
		cause = s.Loss
	case s.State != pipeline.Stopped && !acceptDataLoss:
		return "", api.Refuse(api.Conflict,
			fmt.Sprintf("pipeline %s has not stopped, and will resume without loss once this error is resolved: %s", s.Name, cause),
			"recovering now would skip all changes since the pipeline's position",
			"fix the cause; or, if that is impossible, skip the changes by adding --accept-gap")
	}
	return supervisor.ShortenDataLossReason(cause), nil
}

// restartWithNewSlot makes the pipeline start from scratch at the database's current position. It
// drops the old slot, if any, and then clears the saved position. After a crash between these
// steps, the pipeline stays stopped, and the command can be repeated. In the reverse order, the
// pipeline would adopt the old slot after a crash.
//
// cleanupSQL holds the statements that drop what the pipeline may have created under an earlier
// configuration.
func restartWithNewSlot(
	ctx context.Context, m *supervisor.Pipeline, l *raftstate.Lease, cause string,
) (message string, cleanupSQL []string, err error) {
	if !l.ServerSetupStarted() {
		what := "pipeline %s has not created a replication slot yet, so there is nothing to recover; " +
			"an existing slot of the same name may belong to another client"
		if m.Slotless {
			what = "pipeline %s has never started, so there is nothing to recover"
		}
		return "", nil, api.Refuse(api.Conflict, fmt.Sprintf(what, m.Name), "", "fix the pipeline's error: "+cause)
	}

	from := l.Position()
	if err := m.Source.RequireOwnSlot(ctx, from, l); err != nil {
		return "", nil, err
	}
	if err := m.Source.DropFormerSlot(ctx, from, l); err != nil {
		return "", nil, fmt.Errorf("dropping the former replication slot: %w", err)
	}
	if err := m.Source.DropSlot(ctx); err != nil {
		return "", nil, fmt.Errorf("dropping the old replication slot: %w", err)
	}
	if cleanupSQL, err = buildLeftoverCleanupSQL(ctx, m, from); err != nil {
		return "", nil, err
	}

	if err := l.SkipChangesUpTo(ctx, "", cause); err != nil {
		return "", nil, err
	}

	message = "Pipeline %s starts from scratch with a new slot, once all currently open transactions have ended. " +
		"Unpublished changes%s before the start of that slot are skipped. %s"
	if m.Slotless {
		message = "Pipeline %s will start from scratch at the end of the binlog. Unpublished changes%s before that position are skipped. %s"
	}
	return fmt.Sprintf(message, m.Name, formatAfterPositionPhrase(from), backfillsStartLaterText), cleanupSQL, nil
}

// resumeFromExistingSlot makes the next run resume at the position of the existing slot, which that
// run claims. It withdraws the previous claim last: after a crash in between, the pipeline stops at
// the slot again, and the command can be repeated.
func resumeFromExistingSlot(ctx context.Context, m *supervisor.Pipeline, l *raftstate.Lease, cause string) (string, error) {
	from := l.Position()
	if err := l.SkipChangesUpTo(ctx, "", cause); err != nil {
		return "", err
	}
	if err := l.SaveSlotClaim(ctx, source.SlotClaim{}); err != nil {
		return "", err
	}

	return fmt.Sprintf("Pipeline %s resumes from the position of the existing slot. "+
		"Changes%s before that position are skipped, and recorded as a gap (missed changes). %s",
		m.Name, formatAfterPositionPhrase(from), backfillsStartLaterText), nil
}

// moveToVouchedSlot resumes at the position of the existing slot, without a gap. It commits that
// position last: after a crash, the pipeline stops again, and the command can be repeated.
func moveToVouchedSlot(ctx context.Context, m *supervisor.Pipeline, l *raftstate.Lease) (string, error) {
	adopter, hasSlots := m.Source.(source.SlotAdopter)
	if !hasSlots || l.Position() == "" {
		return "", api.Refuse(api.Conflict,
			fmt.Sprintf("pipeline %s has no position in a slot, so no other slot can continue from there", m.Name),
			"the rows that were written before the slot's position would never be published", "omit --nothing-missed")
	}

	at, err := adopter.AdoptSlotWithoutGap(ctx, l)
	if err != nil {
		return "", fmt.Errorf("adopting the slot: %w", err)
	}

	// The rows are the same, but another version of the server may give other results for a query.
	if err := m.Dependencies.ReconcileStores(ctx, "the pipeline has moved to another server"); err != nil {
		return "", fmt.Errorf("requesting the passes of the stores: %w", err)
	}
	if err := l.MoveToServer(ctx, at); err != nil {
		return "", err
	}

	return fmt.Sprintf("Pipeline %s resumes at %s, the position of the existing slot, without a gap. "+
		"Its stores compare their documents with their queries.", m.Name, at), nil
}

func skipToPosition(ctx context.Context, m *supervisor.Pipeline, l *raftstate.Lease, to source.Position, cause string) (string, error) {
	from := l.Position()
	skips, err := m.Source.ValidateSeek(ctx, from, to)
	if err != nil {
		return "", fmt.Errorf("changing the position of pipeline %s: %w", m.Name, err)
	}
	if !skips {
		return "", api.Refuse(api.Conflict,
			fmt.Sprintf("cannot skip to %s, because it is not after the pipeline's current position (%s)", to, positionText(from)), "",
			"to move the pipeline back to that position: "+quote.Kafkasync("position set", m.Name, string(to)).String())
	}

	if err := l.SkipChangesUpTo(ctx, to, cause); err != nil {
		return "", err
	}
	return fmt.Sprintf("Pipeline %s resumes at %s. Changes%s before that position are not published.",
		m.Name, to, formatAfterPositionPhrase(from)), nil
}

// setPosition moves a pipeline backward or forward in the WAL or binlog.
func (op *Operator) setPosition(ctx context.Context, cmd api.SetPosition) (api.Result, error) {
	m, err := op.Pipelines.Require(op.Peers, cmd.Pipeline)
	if err != nil {
		return api.Result{}, err
	}

	now := cluster.PipelineState(op.Peers, m.Name).Position
	to := m.Source.CanonicalPosition(cmd.Position)
	switch {
	case to == "":
		return api.Result{}, api.Refuse(api.Invalid, "the request has no position", "",
			"see 'kafkasync position show "+m.Name+"' for the format")
	case to == now:
		return api.Result{}, api.Refuse(api.Conflict, fmt.Sprintf("pipeline %s is already at %s", m.Name, to), "", "")
	case cmd.DryRun:
		return api.Result{Text: fmt.Sprintf("Pipeline %s (position: %s) will be interrupted and resume at %s. "+
			"Moving backward publishes the changes in between again. Moving forward skips these changes, "+
			"and records a gap for each captured table. The server must still retain the WAL or binlog from "+
			"the new position on.", m.Name, positionText(now), to)}, nil
	}

	result := api.Result{Done: true}
	err = op.submitToSupervisor(ctx, m, func(ctx context.Context, l *raftstate.Lease) error {
		from := l.Position()
		before := cluster.PipelineState(op.Peers, m.Name).Gaps
		skips, err := m.Source.ValidateSeek(ctx, from, to)
		if err != nil {
			return fmt.Errorf("changing the position of pipeline %s: %w", m.Name, err)
		}

		if !skips {
			result.Text = fmt.Sprintf("Pipeline %s resumes at %s. Changes between that position and %s are published again.",
				m.Name, to, positionText(from))
			return l.Commit(ctx, to)
		}

		result.Text = fmt.Sprintf("Pipeline %s resumes at %s. Changes%s before that position are not published.",
			m.Name, to, formatAfterPositionPhrase(from))
		if err := l.SkipChangesUpTo(ctx, to, "an operator moved the pipeline's position forward"); err != nil {
			return err
		}
		result.Gaps = op.listNewAndOpenEndedGaps(m.Name, before)
		return nil
	})
	return result, err
}
