// Package catchup implements 'store wait'. waiter.go has the phases of a wait, and each other file
// one thing to wait for. The leader contacts no target, so it sends requests to the store's
// processes in its answers to their reports (requests.go).
package catchup

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/api"
	"github.com/kafkasync/kafkasync/internal/control/cluster"
	"github.com/kafkasync/kafkasync/internal/control/leader/registry"
	"github.com/kafkasync/kafkasync/internal/control/leader/reporting"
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
func (wt *Waiter) Forget() { wt.shared.Forget() }

// ForgetFunc is Forget for the stores whose names match.
func (wt *Waiter) ForgetFunc(matches func(store string) bool) { wt.shared.ForgetFunc(matches) }

// Wait returns once searches in a store reflect all changes that were committed before the call. It
// waits for three phases in turn:
//
//  1. The pipeline publishes the changes to Kafka, including those that other stores make to the
//     tables of the query (see awaitUpstream).
//  2. If some changes produce no message, as in a table that is not captured, the store compares
//     all documents with the query.
//  3. The store applies the messages, and makes the documents searchable.
func (wt *Waiter) Wait(ctx context.Context, o api.WaitForStore) (api.Result, error) {
	timeout, err := o.Timeout()
	if err := cmp.Or(err, cluster.RequireLeader(wt.stores.Raft)); err != nil {
		return api.Result{}, err
	}
	if wt.stores.Raft.EncodedStoreState(o.Store) == "" && !wt.stores.InConfig(o.Store) && wt.stores.Raft.Ready() == nil {
		fix := typo.DidYouMean(o.Store, slices.Sorted(maps.Keys(wt.stores.Raft.Stores())), "'kafkasync store list' shows the stores")
		return api.Result{}, api.Refuse(api.NotFound, "there is no store "+o.Store, "", fix)
	}

	w := &call{
		Waiter:  wt,
		request: o,
		name:    o.Store,
		state:   wt.shared.Of(o.Store),
		called:  time.Now().Add(-o.TimeSinceFirstAttempt()),
	}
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

	// published is a time before which all commits had reached Kafka when the call looked for the
	// passes that their messages request. It is zero unless the store has tenants.
	published time.Time

	live    *record.Generation
	step    string // what the call is waiting for; "" while another call runs a phase
	skipped string // the reason for a pass that the call did not wait for

	upstream upstreamWait
}

func (cl *call) run(ctx context.Context) error {
	if cl.request.OnlyMessages {
		return cl.awaitMessagesInKafka(ctx)
	}

	if err := cl.awaitGenerationLoaded(ctx); err != nil {
		return err
	}

	m, err := cl.stores.Pipelines.Require(cl.stores.Raft, cl.live.Definition.Pipeline)
	if err != nil {
		return err
	}

	err = cl.runSharedPhase(ctx, &cl.state.publishPhaseBegan, cl.called, func() error { return cl.awaitChangesPublished(ctx, m) })
	if err == nil {
		err = cl.awaitDeferredRows(ctx, m)
	}
	if err == nil {
		err = cl.awaitUpstream(ctx, m)
	}

	if err == nil && cl.live.Definition.Tenants != nil { // a tenant's truncate or sweep requests a pass
		cl.state.mu.Lock()
		cl.published = cl.state.publishPhaseBegan
		cl.state.mu.Unlock()

		err = cl.runSharedPhase(ctx, &cl.state.searchablePhaseBegan, time.Now(), func() error { return cl.awaitChangesSearchable(ctx) })
	}
	if err == nil {
		err = cl.awaitSpotCheck(ctx)
	}
	if err == nil {
		err = cl.awaitPass(ctx, m)
	}
	if err != nil {
		return err
	}

	return cl.runSharedPhase(ctx, &cl.state.searchablePhaseBegan, time.Now(), func() error { return cl.awaitChangesSearchable(ctx) })
}

// runSharedPhase runs one phase of 'store wait', unless a concurrent request has already done the
// work. *lastStart is the start time of the phase's last successful run; the phase is skipped if
// that time is after notBefore. Only one request runs a phase at a time.
func (cl *call) runSharedPhase(ctx context.Context, lastStart *time.Time, notBefore time.Time, phase func() error) error {
	covered := func() bool {
		cl.state.mu.Lock()
		defer cl.state.mu.Unlock()
		return lastStart.After(notBefore)
	}

	cl.step = ""
	if covered() {
		return nil
	}

	release, err := wait.Acquire(ctx, cl.state.turn(), nil)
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

	cl.state.mu.Lock()
	defer cl.state.mu.Unlock()
	*lastStart = began
	return nil
}

// pollUntil calls done repeatedly with the store's current Raft state, until done returns true or
// an error. step says what is being waited for, and appears in the error after a timeout.
func (cl *call) pollUntil(ctx context.Context, step string, done func(*record.Record) (bool, error)) error {
	cl.state.mu.Lock()
	cl.step, cl.state.step = step, step
	cl.state.mu.Unlock()

	var text string
	var known record.Record
	return wait.Until(ctx, func() (_ bool, err error) {
		if now := cl.stores.Raft.EncodedStoreState(cl.name); now != text {
			text = now
			known, err = registry.Decode(text)
		}

		if err := cmp.Or(err, cluster.RequireLeader(cl.stores.Raft), cl.failIfStoreNeedsOperator(&known)); err != nil {
			return false, err
		}
		if cl.live != nil && !cl.isStillAwaited(known.Live) {
			return false, errGenerationReplaced
		}
		return done(&known)
	})
}

// isStillAwaited reports whether the live generation is the one for which the wait began.
func (cl *call) isStillAwaited(live *record.Generation) bool {
	isUsable := cl.request.OnlyMessages || live.Phase() == record.Following
	return live != nil && live.Name == cl.live.Name && isUsable
}
