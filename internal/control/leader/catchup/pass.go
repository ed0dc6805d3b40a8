package catchup

import (
	"cmp"
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/control/supervisor"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/internal/lib/timex"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

const (
	// maxQuickPass is the longest expected duration, at full speed, of a pass that 'store wait'
	// waits for. The command skips a longer one unless --strict is given.
	maxQuickPass = 5 * time.Second
	// maxQuickPassRows is the largest table, in rows, whose reconciliation counts as quick if no
	// duration has been measured.
	maxQuickPassRows = 10_000
	// maxAwaitedPasses is how many passes the leader remembers for 'store wait': the running one,
	// the next one, and the last finished one. A client that retries then finds its earlier
	// reconciliation, and does not start another.
	maxAwaitedPasses = 3
)

// awaitedPass identifies a pass that 'store wait' calls are waiting for.
type awaitedPass struct {
	generation string
	id         int
	covers     time.Time // the pass applies everything that was committed before this time
}

// lastAwaitedPassID returns the highest ID of a reconciliation of the live generation that a 'store
// wait' call has asked for, or 0. Reconciliations up to that ID are expedited (see
// record.ToHurry). The caller holds shared.mu.
func (s *shared) lastAwaitedPassID(liveGeneration *record.Generation) int {
	last := len(s.awaitedPasses) - 1
	if last >= 0 && liveGeneration != nil && s.awaitedPasses[last].generation == liveGeneration.Name {
		return s.awaitedPasses[last].id
	}
	return 0
}

// awaitPass waits for a full comparison of the store's documents with the query, if Kafka messages
// alone cannot bring the store up to date. The comparison must see all changes that were committed
// before the 'store wait' call.
func (cl *call) awaitPass(ctx context.Context, m *supervisor.Pipeline) error {
	if cl.request.SkipPass || cl.live.Definition.Queue {
		return nil
	}

	var id int
	return cl.pollUntil(ctx, "a reconciliation pass", func(known *record.Record) (_ bool, err error) {
		gen := known.Live
		if v := known.Verification; gen.Passes.DeletesAwaitingApproval() > 0 && v.IsRunning() && v.Policy().Approved {
			return false, nil // an operator has confirmed the deletes
		}

		id = cmp.Or(id, cl.requestedPassID(gen))
		if id == 0 {
			why, always := cl.whyPassIsNeeded(gen, m)
			cl.skipped = ""
			if why == "" {
				return true, nil
			}
			if cl.request.Strict || cl.expectsQuickPass(known) {
				id, err = cl.requestPass(ctx, always)
				return false, err
			}
			cl.skipped = why
		} else if gen.Passes.CurrentOrNextID() <= id {
			return false, nil
		}

		return true, cl.needsOperator(known, cl.conditions(known).OfKind(condition.HeldDeletes))
	})
}

// whyPassIsNeeded returns why documents may still be stale after the store has applied all Kafka
// messages, or "". If needsNewPass is set, the caller must request a new pass over all documents.
func (cl *call) whyPassIsNeeded(gen *record.Generation, m *supervisor.Pipeline) (why string, needsNewPass bool) {
	cl.state.mu.Lock()
	traced := cl.state.traced
	cl.state.mu.Unlock()

	var unnoticed string
	if gen.Trace != nil {
		if tables := cl.stores.ClassifyTables(gen, m); dependency.TenantsChangingUnnoticed(gen.Trace, tables) == nil {
			unnoticed = dependency.WhyResultMayChangeUnnoticed(gen.Trace, tables)
		}
	}

	poller, polls := m.Source.(source.CatalogPoller)
	switch {
	case gen.Passes.Regular != "" && gen.Passes.RegularOnly == nil:
		return gen.Passes.Regular, true
	case gen.Passes.DeletesAwaitingApproval() > 0: // the rows may be back
		return record.PassForHold.Reason(), true
	case gen.RepairedStaleDocsRecently(time.Now()):
		return "the store has drifted recently", true
	case polls && poller.LastCatalogPollTime().Before(traced):
		return "a table that the query reads may have been replaced", true
	case unnoticed != "":
		// The pipeline has just stopped capturing a table that the query reads. The Raft state
		// (gen.Passes.Regular) does not show that yet.
		return "a table that the query reads is not captured", true
	}

	if _, damaged := cl.needOfDamage(gen); damaged {
		return record.PassForDamage.Reason(), false
	}
	if volatileTenants(gen) != nil {
		return whyVolatileTenants, false
	}
	return gen.Passes.ReasonForRequested(), false
}

// needOfDamage returns what a pass must do about a generation's damage, if the wait needs one. A
// deletion that may still have been going on makes a strict wait distrust any older pass.
func (cl *call) needOfDamage(gen *record.Generation) (_ record.Need, damaged bool) {
	d := &gen.Damage
	if d.IsOpen() && d.Growing && cl.request.Strict {
		return record.Need{OnlyMissing: true, Since: timex.Later(d.Found, cl.called)}, true
	}
	return d.Need(), d.IsOpen() && !d.IsConfirming()
}

// expectsQuickPass reports whether a pass is expected to take at most maxQuickPass.
func (cl *call) expectsQuickPass(known *record.Record) bool {
	r := cl.stores.Live(cl.name).InCharge(known)
	gen := known.Live
	if r == nil || !r.Verifiable {
		return false
	}

	p := &gen.Passes
	_, damaged := cl.needOfDamage(gen)
	onlySomeTenants := gen.Definition.Tenants != nil && p.NeedsOnlySomeTenants() && !damaged
	if onlySomeTenants && cmp.Or(p.ReasonForRequested(), p.Regular) != "" {
		return p.Partial == nil || p.Partial.Work <= maxQuickPass
	}

	work := gen.LoadWork
	if last := p.Last; last != nil {
		work = cmp.Or(last.Work, work)
	}
	return work <= maxQuickPass && (work > 0 || known.Rows <= maxQuickPassRows)
}

// requestedPassID returns the ID of an already requested pass that covers everything committed
// before this 'store wait' began, or 0. The request may come from a concurrent 'store wait', or
// from this client before it retried.
func (cl *call) requestedPassID(gen *record.Generation) int {
	// No commit causes damage, so that pass may be too early for it.
	var repair int
	if need, damaged := cl.needOfDamage(gen); damaged {
		if repair = gen.Passes.PassFor(need); repair == 0 {
			return 0
		}
	}

	cl.state.mu.Lock()
	defer cl.state.mu.Unlock()
	for _, g := range cl.state.awaitedPasses {
		if g.generation == cl.live.Name && g.covers.After(cl.called) && g.id >= repair {
			return g.id
		}
	}
	return 0
}

// requestNeededPasses adds to the pending passes what the wait needs beyond them.
func (cl *call) requestNeededPasses(gen *record.Generation, needsNewPass bool) {
	if needsNewPass {
		gen.RequestPassFor(record.PassForWait)
	}
	if only := volatileTenants(gen); only != nil {
		gen.RequestCheck(whyVolatileTenants, source.TenantScope{Only: only})
	}

	need, damaged := cl.needOfDamage(gen)
	if damaged && gen.Passes.PassFor(need) == 0 {
		gen.RequestMissingDocuments()
	}
	if damaged && cl.request.Strict {
		gen.Damage.Growing = false // the wait's pass takes the place of the one that would confirm
	}
}

// requestPass speeds up the passes that the wait needs, and returns the ID of the last; 0 if it
// needs none. Those passes see all changes that the pipeline has published.
func (cl *call) requestPass(ctx context.Context, needsNewPass bool) (id int, err error) {
	var covers time.Time
	hurried := -1

	err = cl.updateLiveGenerationRecord(ctx, func(gen *record.Generation) {
		cl.state.mu.Lock()
		if hurried < 0 { // this closure runs twice, and the first call unthrottles the pass
			hurried = cl.state.lastAwaitedPassID(gen)
		}
		covers = cmp.Or(cl.published, cl.state.publishPhaseBegan)
		if len(cl.upstream.stores) > 0 {
			covers = cl.called // the upstream stores may lack later commits
		}
		cl.state.mu.Unlock()

		cl.requestNeededPasses(gen, needsNewPass)

		p := &gen.Passes

		// The running pass only speeds up, unless the next one would repeat its work. The passes of
		// a write-only target are backfills, which cannot be aborted.
		r := cl.stores.Live(cl.name).InCharge(&record.Record{Live: gen})
		if p.NextRepeatsCurrent() && p.Current.ID > hurried && r != nil && r.Verifiable {
			p.AbortCurrent()
		}

		if id = p.LastPendingID(); id == 0 { // the pass has just ended
			return
		}
		p.SuspendBackgroundPassIfNeeded(time.Now(), id)

		// Mark the pass as urgent before the request is saved. Otherwise a store process could see
		// the request first, and start the pass throttled.
		cl.trackAwaitedPass(awaitedPass{generation: gen.Name, id: id})
	})
	if err != nil || id == 0 {
		return 0, err
	}

	cl.trackAwaitedPass(awaitedPass{generation: cl.live.Name, id: id, covers: covers})
	cl.stores.Wake(cl.name)
	return id, nil
}

func (cl *call) trackAwaitedPass(g awaitedPass) {
	cl.state.mu.Lock()
	defer cl.state.mu.Unlock()

	neededPasses := cl.state.awaitedPasses
	if last := len(neededPasses) - 1; last >= 0 && neededPasses[last].generation == g.generation && neededPasses[last].id == g.id {
		if g.covers.After(neededPasses[last].covers) {
			neededPasses[last] = g
		}
		return
	}

	cl.state.awaitedPasses = append(neededPasses[max(0, len(neededPasses)+1-maxAwaitedPasses):], g)
}

// awaitSpotCheck makes a strict wait notice damage that is older than the call, but that no
// periodic spot check has found yet. It must not hold the turn of the waits: a spot check that
// misses documents starts a wait of its own.
func (cl *call) awaitSpotCheck(ctx context.Context) error {
	if !cl.request.Strict || cl.request.SkipPass {
		return nil
	}

	request := cl.Ask(cl.name, record.ToSpotCheck)
	return cl.pollUntil(ctx, "a spot check of the target", func(known *record.Record) (bool, error) {
		r := cl.stores.Live(cl.name).InCharge(known)
		return r != nil && (r.SpotCheck == nil || cl.IsServed(cl.name, request, *r)), nil
	})
}
