package leader

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// HandleHeartbeat handles the periodic status report of a process that runs a store. The result
// holds a record.Answer with the store's current state and the leader's instructions.
func (l *Leader) HandleHeartbeat(ctx context.Context, o api.StoreHeartbeat) (api.Result, error) {
	var r record.Report
	if err := json.Unmarshal(o.Report, &r); err != nil {
		return api.Result{}, fmt.Errorf("decoding the status report of store %s: %w", o.Store, err)
	}

	m, err := l.pipelines.Require(l.records, r.Definition.Pipeline)
	if err != nil {
		return api.Result{}, err
	}
	// Reject the report until this node has caught up with the Raft log, because its copy of the
	// store's state may be stale.
	if err := cmp.Or(cluster.RequireLeader(l.records), l.records.Ready()); err != nil {
		return api.Result{}, err
	}

	answer, err := l.handleStatusReport(ctx, o.Store, &r, m)
	if err != nil {
		return api.Result{}, err
	}
	if err := l.addOwnershipInfo(ctx, o.Store, &answer); err != nil {
		return api.Result{}, err
	}
	answer.Position = cluster.PipelineState(l.records, m.Name).Position
	answer.Server = registry.StreamServerID(m)
	answer.OmitKnownRecord(&r)

	var result api.Result
	result.Answer, err = json.Marshal(answer)
	return result, err
}

func (l *Leader) handleStatusReport(ctx context.Context, name string, r *record.Report, m *supervisor.Pipeline) (record.Answer, error) {
	live := l.receive(name, r)
	defer l.stores.Lock(name)()

	answer := record.Answer{
		Now:       time.Now().UTC().Truncate(time.Millisecond),
		Processes: len(live),
		Writes:    live.Writes(),
	}
	addPeerReach(&answer, r, live)
	formerTrace := l.liveTrace(name)

	if e := r.Event; e != nil && e.Removed {
		e.Removed = l.tryDeleteOldConsumerGroup(ctx, name, e.Generation)
	}

	var err error
	if answer.Record, err = l.applyReport(ctx, name, r, live, &answer); err != nil {
		return answer, err
	}

	if l.name.IsTaken() { // the processes stop as in a pause, which is not stored
		answer.Record.Paused = cmp.Or(answer.Record.Paused, l.started)
	}

	inCharge := live.InCharge(&answer.Record)
	answer.InCharge = inCharge != nil && inCharge.Process == r.Process
	l.Reporter.RecordLookupTime(name, &answer.Record)

	if answer.InCharge && !answer.Record.IsPaused() {
		l.Reporter.RecordCounts(name, r)
		l.Reporter.RecordSteps(name, (&storeCoordinator{l, name, &answer.Record, r, m}).advanceBackfills(ctx))
	}

	// The revision comes first. A request that is made after it was read ends the next long poll.
	answer.News = l.stores.Revision(name)
	answer.Throttled = l.stores.Throttle(m.Name) != nil
	l.waiter.Exchange(name, r, formerTrace, &answer)
	answer.Requests = answer.Requests.With(l.states.Of(name).explainRequest())

	addPipelineProgress(ctx, m, &answer, r.Number)
	return answer, nil
}

// receive keeps a report, and returns those of all live processes.
func (l *Leader) receive(name string, r *record.Report) record.Reports {
	state := l.states.Of(name)
	state.takeExplanation(r)

	if before := l.stores.Receive(name, r); before != nil {
		l.Reporter.RecordWork(name, before, r)
		state.recordApplied(before, r)
	}
	return l.stores.Live(name)
}

// applyReport stores a report's event, and starts the work that is due. The caller holds the
// store's lock.
func (l *Leader) applyReport(
	ctx context.Context, name string, r *record.Report, live record.Reports, answer *record.Answer,
) (record.Record, error) {
	// Reindex with a changed definition only when all processes have it. During a deployment,
	// processes with the old and the new config file would otherwise keep canceling each other's
	// reindex. A new leader first waits until it has heard from every process, unless the store has
	// no generation yet.
	heard := l.stores.HeardFromAll() || l.cfg.Ephemeral || l.records.EncodedStoreState(name) == ""
	agreed := heard && !live.DefinitionsDiffer() && l.name.MayWork()

	return l.stores.UpdateLocked(ctx, name, func(known *record.Record) {
		l.resetStateIfBrokerChanged(known)
		if r.Event != nil {
			known.ApplyStoreEvent(r.Event, answer.Now)
		}

		if newest := known.NewestGeneration(); l.cfg.Ephemeral && newest != nil && newest.HasLostData() {
			newest.Losses = 0 // no backoff: tests empty their targets repeatedly
		}
		if agreed && agreeOnTenants(live) {
			known.UpdateTenants(&r.Definition)
		}
		if agreed && r.Ready {
			known.StartReindexIfNeeded(r.Definition, answer.Now)
		} else if newest := known.NewestGeneration(); newest != nil {
			known.StartReindexIfNeeded(newest.Definition, answer.Now)
		}

		if r.Verifiable {
			known.StartVerificationIfDue(answer.Now)
		}
		l.stores.MarkTracked(name, known)

		known.RepairDamage(answer.Now, l.cfg.Ephemeral)
		if gen := known.Live; gen != nil {
			gen.Passes.SuspendBackgroundPassIfNeeded(answer.Now, l.waiter.Hurry(name, gen))
		}
	})
}

// addPipelineProgress adds the offset of the database's clock to the answer. If reserveSeq is set,
// it also reserves a message sequence number, from which the store process derives a document
// version.
func addPipelineProgress(ctx context.Context, m *supervisor.Pipeline, answer *record.Answer, reserveSeq bool) {
	answer.ClockOffset = m.Status.ClockOffset()

	if out := m.Outlet.Load(); out != nil && reserveSeq {
		// After an error answer.Seq is 0, so the store process asks again. The pipeline's status
		// shows the cause.
		ctx, cancel := context.WithTimeout(ctx, record.ProcessTimeout/4)
		defer cancel()
		answer.Seq, _ = out.ReserveAfterChanges(ctx)
	}
}

// addPeerReach tells a process how the store's other processes fare, so that it can decide whether
// to hand its work to them.
func addPeerReach(answer *record.Answer, own *record.Report, live record.Reports) {
	for i := range live {
		if r := &live[i]; r.Process != own.Process {
			answer.PeerStalled = answer.PeerStalled || r.Reach.Stalled
			// A process with another target or pipeline does not consume the same generations.
			same := r.Definition.Place == own.Definition.Place && r.Definition.Pipeline == own.Definition.Pipeline
			answer.PeerReaches = answer.PeerReaches || same && r.Ready && r.Reach.Reaches
		}
	}
}
