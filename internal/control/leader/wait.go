package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// sharedWaitState is the state that concurrent 'store wait' calls for one store share, so that they
// do not repeat each other's work. Leader.mu guards all fields except the turn channel.
type sharedWaitState struct {
	turn chan struct{} // a lock, held by the call that runs a phase of Leader.Wait
	// publishPhaseBegan and searchablePhaseBegan are the start times of the last successful run of
	// two phases of Leader.Wait. The first phase waits until changes are published to Kafka, and
	// the second until they are searchable.
	publishPhaseBegan, searchablePhaseBegan time.Time
	step                                    string    // what the running phase is waiting for
	published                               time.Time // when the first phase last ended

	catchUp, drain, analyze int64                   // request IDs: see record.Answer
	spotCheck               int64                   // likewise
	lastRequestID           int64                   // the last request ID issued
	traced                  time.Time               // when a process last reported changed dependencies
	listed                  time.Time               // when a process last reported new or altered tenants
	awaitedReconciliations  []awaitedReconciliation // the last few, oldest first
}

// Wait returns once searches in a store reflect all changes that were committed before the call. It
// waits for three phases in turn:
//
//  1. The pipeline publishes the changes to Kafka, including those that other stores make to the
//     tables of the query (see awaitUpstream).
//  2. If some changes produce no message, as in a table that is not captured, the store compares
//     all documents with the query.
//  3. The store applies the messages, and makes the documents searchable.
func (s *Leader) Wait(ctx context.Context, o api.WaitForStore) (api.Result, error) {
	timeout, err := o.Timeout()
	if err := cmp.Or(err, cluster.RequireLeader(s.records)); err != nil {
		return api.Result{}, err
	}
	if s.records.EncodedStoreState(o.Store) == "" && !s.inConfig(o.Store) && s.records.Ready() == nil {
		fix := typo.DidYouMean(o.Store, slices.Sorted(maps.Keys(s.records.Stores())), "'kafkasync store list' shows the stores")
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", fix)
	}
	h, _ := s.storeStateAndLiveReports(o.Store, nil)
	w := &catchUpWaiter{Leader: s, request: o, name: o.Store, state: &h.waits, called: time.Now().Add(-o.TimeSinceFirstAttempt())}
	deadline := time.Now().Add(timeout)
	limited, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for err = errGenerationReplaced; errors.Is(err, errGenerationReplaced); {
		err = w.run(limited)
	}
	switch {
	case err == nil:
		return w.result()
	// Check the clock rather than limited.Err(): a dial can time out at the deadline just before
	// the context expires.
	case !time.Now().Before(deadline) && ctx.Err() == nil:
		return api.Result{}, w.timeoutError((timeout + o.TimeSinceFirstAttempt()).Round(min(timeout, time.Second)))
	}
	return api.Result{}, err
}

var errGenerationReplaced = errors.New("a reindex has replaced the store's documents")

// catchUpWaiter holds the state of one 'store wait' request while it waits for the store to apply
// all earlier changes.
type catchUpWaiter struct {
	*Leader

	request api.WaitForStore
	name    string
	state   *sharedWaitState
	called  time.Time // the time of the client's first attempt

	served  *record.Generation
	step    string // what the call is waiting for; "" while another call runs a phase
	skipped string // the reason for a reconciliation that the call did not wait for

	upstream upstreamWait
}

func (w *catchUpWaiter) run(ctx context.Context) error {
	if err := w.awaitGenerationLoaded(ctx); err != nil {
		return err
	}
	m, err := w.pipelines.Require(w.records, w.served.Definition.Pipeline)
	if err != nil {
		return err
	}
	err = w.runSharedPhase(ctx, &w.state.publishPhaseBegan, w.called, func() error { return w.awaitChangesPublished(ctx, m) })
	if err == nil {
		err = w.awaitDeferredRows(ctx, m)
	}
	if err == nil {
		err = w.awaitUpstream(ctx, m)
	}
	if err == nil && w.served.Definition.Tenants != nil { // a tenant's truncate or sweep requests a pass
		err = w.runSharedPhase(ctx, &w.state.searchablePhaseBegan, time.Now(), func() error { return w.awaitChangesSearchable(ctx) })
	}
	if err == nil {
		err = w.awaitSpotCheck(ctx)
	}
	if err == nil {
		err = w.awaitReconciliation(ctx, m)
	}
	if err != nil {
		return err
	}
	return w.runSharedPhase(ctx, &w.state.searchablePhaseBegan, time.Now(), func() error { return w.awaitChangesSearchable(ctx) })
}

// runSharedPhase runs one phase of 'store wait', unless a concurrent request has already done the
// work. *lastStart is the start time of the phase's last successful run; the phase is skipped if
// that time is after notBefore. Only one request runs a phase at a time.
func (w *catchUpWaiter) runSharedPhase(ctx context.Context, lastStart *time.Time, notBefore time.Time, phase func() error) error {
	covered := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return lastStart.After(notBefore)
	}
	w.step = ""
	if covered() {
		return nil
	}
	select {
	case w.state.turn <- struct{}{}:
		defer func() { <-w.state.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	if covered() {
		return nil
	}
	began := time.Now()
	if err := phase(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	*lastStart = began
	return nil
}

// pollUntil calls done repeatedly with the store's current Raft state, until done returns true or
// an error. step says what is being waited for, and appears in the error after a timeout.
func (w *catchUpWaiter) pollUntil(ctx context.Context, step string, done func(*record.Record) (bool, error)) error {
	w.mu.Lock()
	w.step, w.state.step = step, step
	w.mu.Unlock()
	var text string
	var known record.Record
	return wait.Until(ctx, func() (_ bool, err error) {
		if now := w.records.EncodedStoreState(w.name); now != text {
			text = now
			known, err = decodeStoreRaftState(text)
		}
		if err := cmp.Or(err, cluster.RequireLeader(w.records), w.failIfStoreNeedsOperator(&known)); err != nil {
			return false, err
		}
		if gen := known.Served; w.served != nil && (gen.Phase() != record.Following || gen.Name != w.served.Name) {
			return false, errGenerationReplaced
		}
		return done(&known)
	})
}

// failIfStoreNeedsOperator returns an error if the store cannot catch up without an operator.
func (w *catchUpWaiter) failIfStoreNeedsOperator(known *record.Record) error {
	if known.IsPaused() {
		return w.newNeedsOperatorError("the store is paused", resumeCommand(w.name))
	}
	if hold := w.pendingApprovalFault(w.name, known); hold != nil {
		return w.newNeedsOperatorError(hold.What, hold.Fix)
	}
	if m := w.pipelineOf(known); m != nil {
		if now := m.Status.Snapshot(time.Now()); now.State == pipeline.Paused || now.State == pipeline.Stopped {
			fault := pipelineFault(&now)
			return w.newNeedsOperatorError(fault.What, fault.Fix)
		}
	}
	return nil
}

// pipelineOf returns the store's pipeline, or nil if it is not known yet.
func (w *catchUpWaiter) pipelineOf(known *record.Record) *supervisor.Pipeline {
	if gen := known.NewestGeneration(); gen != nil {
		return w.pipelines.Find(gen.Definition.Pipeline)
	}
	for _, one := range w.currentConfig().Stores {
		if one.Name == w.name {
			return w.pipelines.Find(one.Pipeline)
		}
	}
	return nil
}

func pipelineFault(now *pipeline.Snapshot) *kafkasync.Fault {
	fault := &kafkasync.Fault{What: fmt.Sprintf("pipeline %s is %s", now.Name, now.State), Fix: "kafkasync status"}
	if now.Err != nil {
		cause := api.LastErrorOf(now.Err).AsFault()
		fault.What, fault.Fix = fault.What+": "+cause.What, cmp.Or(cause.Fix, fault.Fix)
	}
	return fault
}

func (w *catchUpWaiter) newNeedsOperatorError(what, fix string) error {
	return api.Refuse(api.Conflict, "store "+w.name+" cannot catch up automatically: "+what, "", fix)
}

// result builds the response of a successful 'store wait'. The response lists what may still be
// stale, such as rejected documents. In strict mode, missing documents, vectors or changes are an
// error instead.
func (w *catchUpWaiter) result() (api.Result, error) {
	result := api.Result{Done: true, Text: "Store " + w.name + " has applied all changes that were committed before this command."}
	known, err := decodeStoreRaftState(w.records.EncodedStoreState(w.name))
	gen := known.Served
	if err != nil || gen == nil {
		return result, err
	}
	if r := w.reportOfProcessInCharge(&known); r != nil && r.Mismatch != nil {
		if w.request.Strict {
			return api.Result{}, w.newNeedsOperatorError(r.Mismatch.What, r.Mismatch.Fix)
		}
		result.Except = append(result.Except, "values that the target cannot hold: "+r.Mismatch.What)
	}
	if len(gen.Refused) > 0 || gen.MoreRefused {
		var ids []string
		for _, r := range gen.Refused[:min(len(gen.Refused), 10)] {
			ids = append(ids, r.ID)
		}
		result.Except = append(result.Except, fmt.Sprintf("rejected documents, such as %q", ids))
	}
	result.Except = append(result.Except, w.describeStaleTenants(gen)...)
	result.Except = append(result.Except, w.describeDroppedDocuments(&known)...)
	result.Except = append(result.Except, w.describeMissingEmbeddings(&known)...)
	if w.skipped != "" {
		result.Except = append(result.Except, "changes that are left to a later reconciliation pass: "+w.skipped)
	}
	if w.request.Strict && len(result.Except) > 0 {
		return api.Result{}, api.Refuse(api.Conflict, "store "+w.name+" lacks "+result.Except[0], "", "kafkasync store list")
	}
	if w.skipped == "" && gen.Trace != nil && len(gen.Trace.Volatile) > 0 {
		result.Except = append(result.Except, "results that change later without a logged write: "+gen.Trace.Volatile[0])
	}
	result.Except = append(result.Except, w.upstream.except...)
	for _, except := range result.Except {
		result.Text += "\nNot included: " + except
	}
	return result, nil
}

func (w *catchUpWaiter) timeoutError(timeout time.Duration) error {
	if other := w.upstream.pending; other != nil {
		return other.timeoutError(timeout)
	}
	known, err := decodeStoreRaftState(w.records.EncodedStoreState(w.name))
	shown := api.Store{Name: w.name}
	w.addStoreStatus(&shown, &known, err)
	if m := w.pipelineOf(&known); m != nil {
		if now := m.Status.Snapshot(time.Now()); now.State != pipeline.Streaming && (now.Err != nil || shown.Fault == nil) {
			shown.Fault = pipelineFault(&now)
		}
	}
	w.mu.Lock()
	step := cmp.Or(w.step, w.state.step)
	w.mu.Unlock()
	fault := kafkasync.Fault{What: fmt.Sprintf("after %s, store %s is still waiting for %s", timeout, w.name, step), Fix: "kafkasync status"}
	if shown.Fault != nil {
		fault.What, fault.Fix = fault.What+": "+shown.Fault.What, cmp.Or(shown.Fault.Fix, fault.Fix)
	}
	if t := w.throttleOf(shown.Pipeline); t != nil {
		fault.What += "; bulk work is throttled, because " + t.Why
	}
	return &api.Refusal{Code: api.TimedOut, Fault: fault}
}
