// Package catchup implements 'store wait'. waiter.go has the phases of a wait, and each other file
// one thing to wait for. The leader contacts no target, so it sends requests to the store's processes
// in its answers to their reports (requests.go).
package catchup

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
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/leader/reporting"
	"github.com/kafkasync/kafkasync/internal/datapath/pipeline"
	"github.com/kafkasync/kafkasync/internal/lib/human"
	"github.com/kafkasync/kafkasync/internal/lib/typo"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Waiter serves the waits for all stores. It is safe for concurrent use.
type Waiter struct {
	stores   *registry.Registry
	reporter *reporting.Reporter
	shared   registry.PerStore[shared]
}

// New returns a Waiter.
func New(stores *registry.Registry, reporter *reporting.Reporter) *Waiter {
	return &Waiter{stores: stores, reporter: reporter}
}

// Forget discards what the waits have shared, as a follower must.
func (s *Waiter) Forget() { s.shared.Forget() }

// Wait returns once searches in a store reflect all changes that were committed before the call. It
// waits for three phases in turn:
//
//  1. The pipeline publishes the changes to Kafka, including those that other stores make to the
//     tables of the query (see awaitUpstream).
//  2. If some changes produce no message, as in a table that is not captured, the store compares
//     all documents with the query.
//  3. The store applies the messages, and makes the documents searchable.
func (s *Waiter) Wait(ctx context.Context, o api.WaitForStore) (api.Result, error) {
	timeout, err := o.Timeout()
	if err := cmp.Or(err, cluster.RequireLeader(s.stores.Raft)); err != nil {
		return api.Result{}, err
	}
	if s.stores.Raft.EncodedStoreState(o.Store) == "" && !s.stores.InConfig(o.Store) && s.stores.Raft.Ready() == nil {
		fix := typo.DidYouMean(o.Store, slices.Sorted(maps.Keys(s.stores.Raft.Stores())), "'kafkasync store list' shows the stores")
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", fix)
	}

	w := &call{Waiter: s, request: o, name: o.Store, state: s.shared.Of(o.Store), called: time.Now().Add(-o.TimeSinceFirstAttempt())}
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

// call holds the state of one 'store wait' request while it waits for the store to apply
// all earlier changes.
type call struct {
	*Waiter

	request api.WaitForStore
	name    string
	state   *shared
	called  time.Time // the time of the client's first attempt

	served  *record.Generation
	step    string // what the call is waiting for; "" while another call runs a phase
	skipped string // the reason for a reconciliation that the call did not wait for

	upstream upstreamWait
}

func (w *call) run(ctx context.Context) error {
	if err := w.awaitGenerationLoaded(ctx); err != nil {
		return err
	}
	m, err := w.stores.Pipelines.Require(w.stores.Raft, w.served.Definition.Pipeline)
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
func (w *call) runSharedPhase(ctx context.Context, lastStart *time.Time, notBefore time.Time, phase func() error) error {
	covered := func() bool {
		w.state.mu.Lock()
		defer w.state.mu.Unlock()
		return lastStart.After(notBefore)
	}
	w.step = ""
	if covered() {
		return nil
	}

	release, err := wait.Acquire(ctx, w.state.turn(), nil)
	if err != nil {
		return err
	}
	defer release()

	if covered() {
		return nil
	}
	began := time.Now()
	if err := phase(); err != nil {
		return err
	}
	w.state.mu.Lock()
	defer w.state.mu.Unlock()
	*lastStart = began
	return nil
}

// pollUntil calls done repeatedly with the store's current Raft state, until done returns true or
// an error. step says what is being waited for, and appears in the error after a timeout.
func (w *call) pollUntil(ctx context.Context, step string, done func(*record.Record) (bool, error)) error {
	w.state.mu.Lock()
	w.step, w.state.step = step, step
	w.state.mu.Unlock()
	var text string
	var known record.Record
	return wait.Until(ctx, func() (_ bool, err error) {
		if now := w.stores.Raft.EncodedStoreState(w.name); now != text {
			text = now
			known, err = registry.Decode(text)
		}
		if err := cmp.Or(err, cluster.RequireLeader(w.stores.Raft), w.failIfStoreNeedsOperator(&known)); err != nil {
			return false, err
		}
		if gen := known.Served; w.served != nil && (gen.Phase() != record.Following || gen.Name != w.served.Name) {
			return false, errGenerationReplaced
		}
		return done(&known)
	})
}

// failIfStoreNeedsOperator returns an error if the store cannot catch up without an operator.
func (w *call) failIfStoreNeedsOperator(known *record.Record) error {
	if known.IsPaused() {
		return w.newNeedsOperatorError("the store is paused", api.ResumeStoreCommand(w.name))
	}
	if hold := w.reporter.PendingApproval(w.name, known); hold != nil {
		return w.newNeedsOperatorError(hold.What, hold.Fix)
	}
	if m := w.stores.PipelineOf(w.name, known); m != nil {
		if now := m.Status.Snapshot(time.Now()); now.State == pipeline.Paused || now.State == pipeline.Stopped {
			fault := reporting.PipelineFault(&now)
			return w.newNeedsOperatorError(fault.What, fault.Fix)
		}
	}
	return nil
}

func (w *call) newNeedsOperatorError(what, fix string) error {
	return api.Refuse(api.Conflict, "store "+w.name+" cannot catch up automatically: "+what, "", fix)
}

// result builds the response of a successful 'store wait'. The response lists what may still be
// stale, such as rejected documents. In strict mode, missing documents, vectors or changes are an
// error instead.
func (w *call) result() (api.Result, error) {
	result := api.Result{Done: true, Text: "Store " + w.name + " has applied all changes that were committed before this command."}
	known, err := w.stores.Record(w.name)
	gen := known.Served
	if err != nil || gen == nil {
		return result, err
	}
	if r := w.stores.Live(w.name).InCharge(&known); r != nil && r.Mismatch != nil {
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

func (w *call) timeoutError(timeout time.Duration) error {
	if other := w.upstream.pending; other != nil {
		return other.timeoutError(timeout)
	}
	known, err := w.stores.Record(w.name)
	shown := w.reporter.Describe(w.name, &known, err)
	if m := w.stores.PipelineOf(w.name, &known); m != nil {
		if now := m.Status.Snapshot(time.Now()); now.State != pipeline.Streaming && (now.Err != nil || shown.Fault == nil) {
			shown.Fault = reporting.PipelineFault(&now)
		}
	}
	w.state.mu.Lock()
	step := cmp.Or(w.step, w.state.step)
	w.state.mu.Unlock()
	fault := kafkasync.Fault{What: fmt.Sprintf("after %s, store %s is still waiting for %s", timeout, w.name, step), Fix: "kafkasync status"}
	if shown.Fault != nil {
		fault.What, fault.Fix = fault.What+": "+shown.Fault.What, cmp.Or(shown.Fault.Fix, fault.Fix)
	}
	if t := w.stores.Throttle(shown.Pipeline); t != nil {
		fault.What += "; bulk work is throttled, because " + t.Why
	}
	return &api.Refusal{Code: api.TimedOut, Fault: fault}
}

// describeDroppedDocuments returns the exception of a 'store wait' for unrepairable damage, if any.
func (w *call) describeDroppedDocuments(known *record.Record) []string {
	r := w.stores.Live(w.name).InCharge(known)
	if r == nil || r.SpotCheck == nil || r.SpotCheck.Dropped.Missing == 0 {
		return nil
	}
	return []string{fmt.Sprintf("documents that the target does not keep, such as %q", r.SpotCheck.Dropped.Examples)}
}

// describeMissingEmbeddings describes the vectors that the live generation still lacks, if any. The
// command 'store wait' prints this among the things it did not wait for.
func (w *call) describeMissingEmbeddings(known *record.Record) []string {
	live := w.stores.Live(w.name)
	if n := live.Progress(known, known.Served.Name).PendingVectors; n > 0 {
		return []string{"the pending vectors of " + human.Pluralize(int(n), "document")}
	}
	return nil
}

// failIfDisplaced returns an error if searches use another index until an operator acts.
func (w *call) failIfDisplaced(known *record.Record, live record.Reports) error {
	// A drift check reads the store's index by its own name.
	if c := known.AliasConflict(live); c != nil && c.Displaced && !w.request.SkipPass {
		return w.newNeedsOperatorError(c.Fault.What, c.Fault.Fix)
	}
	return nil
}
