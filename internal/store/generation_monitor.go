package store

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/redial"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

const (
	// checkInterval is how often the target is checked for data loss, and its documents are
	// counted.
	checkInterval = 5 * time.Second
	// In a process with more than manyStores, an idle store checks its target only every
	// idleCheckInterval, because each check sends four requests. That leaves a spot check time to
	// confirm damage within 30 s.
	manyStores        = 25
	idleCheckInterval = 25 * time.Second
)

// monitor is the task that notices what others do to the target.
type monitor struct {
	gen           *generation
	monitored     bool // the first check is done
	ownerRecorded bool
	activity      activity
	marking       marking
}

// delayChecksWhileIdle sleeps before an idle store checks its target for data loss, so that
// a process with many stores sends fewer requests. The sleep ends early once the store has work or
// an error.
func (m *monitor) delayChecksWhileIdle(ctx context.Context, _ *record.Answer, _ *record.Generation) error {
	s := m.gen.store
	if !m.monitored || len(s.loaded.Load().siblings) <= manyStores {
		m.monitored = true
		return nil
	}

	resting, cancel := context.WithTimeout(ctx, wait.ClockAlignedPause(idleCheckInterval-checkInterval))
	defer cancel()

	written := s.written.Load()
	// An error only means that the rest is over.
	_ = s.leader.Await(resting, func(a *record.Answer) bool { return s.written.Load() != written || !s.isIdle(a) })
	return context.Cause(ctx)
}

// countDocuments updates and returns the number of documents in the target, if this process is in
// charge of the store. See countLoadedDocuments for an index that is loading.
func (gen *generation) countDocuments(ctx context.Context, answer *record.Answer, known *record.Generation) (int64, error) {
	if known.Stage == record.Planned || gen.target.Reader == nil || !answer.InCharge {
		return gen.documentCount.Load(), nil
	}

	if counter, ok := gen.target.Reader.(target.WriteCounter); ok && known == answer.Record.Next && !gen.isLoaded.Load() {
		return gen.countLoadedDocuments(ctx, counter, answer.Processes)
	}

	// Count less often if the target is a SQL table (only those have a Watcher). Counting its rows
	// takes a full scan, which must not keep the target's database busy.
	if gen.target.Watcher != nil && gen.counts.Pause(0) > 0 {
		return gen.documentCount.Load(), nil
	}

	began := time.Now()
	n, err := gen.target.Reader.Count(ctx, gen.name)
	if err == nil && known == answer.Record.Live { // the guard of a reindex needs an exact number
		n, err = gen.subtractLost(ctx, n)
	}

	if err == nil || errors.Is(err, target.ErrDataLost) {
		gen.documentCount.Store(n)
		gen.counts.ChargeSince(began, time.Since(began))
	}
	return n, err
}

// recount keeps the report that ends a repair from having the count of the damaged target.
func (gen *generation) recount(ctx context.Context) {
	answer := gen.leader.CachedState()
	if known := answer.Record.Generation(gen.name); known != nil {
		_, _ = gen.countDocuments(ctx, answer, known) // the monitor tries again, and reports an error
	}
}

// subtractLost corrects a count that includes the documents that another program has deleted.
func (gen *generation) subtractLost(ctx context.Context, count int64) (int64, error) {
	counter, ok := gen.target.Reader.(target.LossCounter)
	if !ok {
		return count, nil
	}

	lost, err := counter.CountLost(ctx, gen.name)
	return max(0, count-lost), err
}

// checkCurrentServer reconnects to the target, and checks it for data loss. The writes so far may
// have gone to a server that applications no longer reach.
func (gen *generation) checkCurrentServer(ctx context.Context, known *record.Generation) error {
	if gen.target.Marker == nil || known.Outdated != "" {
		return nil
	}
	gen.target.Marker.Reconnect()
	return gen.target.Marker.CheckAndRaiseDataLossCounter(ctx, gen.name, known.Mark, known.Mark)
}

// reconcileAfterExternalChange requests a full comparison of the target with the query after a bulk
// change that checkMark cannot detect, such as a TRUNCATE of the target table.
func (m *monitor) reconcileAfterExternalChange(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if m.gen.target.Watcher == nil || !answer.InCharge || known.Stage == record.Planned || known.Outdated != "" {
		return nil
	}
	return m.gen.target.Watcher.Watch(ctx, m.gen.name, func(why string) error {
		if err := m.gen.vectors.announceCost(ctx, &answer.Record); err != nil {
			return err
		}
		return m.gen.leader.Send(ctx, record.Event{Generation: m.gen.name, RequestPass: why})
	})
}

// checkAlias detects that applications no longer see the live generation, such as after
// its alias was deleted or moved. It takes an alias from another index once an operator consents.
func (m *monitor) checkAlias(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if m.gen.target.Switch == nil || !answer.InCharge || known != answer.Record.Live {
		m.gen.aliasConflict.Store(nil)
		return nil
	}

	next := ""
	if answer.Record.Next != nil {
		next = answer.Record.Next.Name
	}
	err := m.gen.target.Switch.Watch(ctx, m.gen.name, next)
	conflict, found := errors.AsType[target.AliasConflictError](err)

	// During a reindex, Resolve could take the alias from the next generation, which may go live
	// between the two calls.
	if found && next == "" && known.AdoptAlias == conflict.Effect {
		found = false
		err = conflict.Resolve(ctx)
	}

	switch {
	case found:
		m.gen.aliasConflict.Store(&record.AliasConflict{Fault: *conflict.Fault, Effect: conflict.Effect, Displaced: conflict.Displaced})
	case err != nil:
		return err
	default:
		m.gen.aliasConflict.Store(nil)
	}

	if known.AdoptAlias != "" { // used or obsolete; a later rollback must not be undone
		if err := m.gen.leader.Send(ctx, record.Event{Generation: m.gen.name, AliasAdopted: known.AdoptAlias}); err != nil {
			return err
		}
	}

	if found && conflict.Displaced {
		return condition.Mark(condition.AliasTaken, condition.NeedsApproval, conflict)
	}
	return nil
}

// trimConsumedQueueEntries deletes the consumed entries of a Queue, and logs new warnings.
func (gen *generation) trimConsumedQueueEntries(ctx context.Context, _ *record.Answer, known *record.Generation) error {
	if gen.target.Queue == nil || known.Stage == record.Planned {
		return nil
	}

	warnings, err := gen.target.Queue.Trim(ctx, gen.name)
	if err != nil {
		return err
	}

	gen.store.mu.Lock()
	defer gen.store.mu.Unlock()
	for _, w := range warnings {
		if !slices.Contains(gen.store.queueWarnings, w) {
			gen.log.WarnContext(ctx, "the store's consumers may have stale data", "err", &w)
		}
	}
	gen.store.queueWarnings = warnings
	return nil
}

// reindexOnDataLoss requests a reindex if err says that the target has lost data (ErrDataLost). Any
// other error is returned unchanged.
func (gen *generation) reindexOnDataLoss(ctx context.Context, err error) error {
	if !errors.Is(err, target.ErrDataLost) {
		return err
	}
	if damage, ok := errors.AsType[target.DamageError](err); ok {
		return gen.requestReindex(ctx, "", damage.Why)
	}
	return gen.requestReindex(ctx, record.ReindexAfterWipe, target.ErrDataLost.Error())
}

// requestReindex asks the leader to replace this generation with a new one.
func (gen *generation) requestReindex(ctx context.Context, kind record.ReindexKind, why string) error {
	gen.requesting.Lock() // all writers notice a loss together, and one survey is enough
	defer gen.requesting.Unlock()

	known := gen.cachedRaftState()
	if known.Name == "" || known.Outdated != "" {
		return nil
	}

	event := record.Event{Generation: gen.name, Outdated: why, OutdatedKind: kind}
	if kind == record.ReindexAfterWipe {
		event.Presence, _ = gen.survey(ctx, known) // the loss must be recorded anyway
	}

	if event.Presence == record.OnSome {
		gen.log.WarnContext(ctx, "the target's address alternates between servers", "fill", gen.name)
	} else {
		gen.log.WarnContext(ctx, "reindexing the store", "fill", gen.name, "why", why)
	}
	return gen.leader.Send(ctx, event)
}

// survey checks for data loss over several new connections, which may reach different servers.
func (gen *generation) survey(ctx context.Context, known *record.Generation) (seen record.Presence, err error) {
	for n := 0; n < redial.Attempts && gen.target.Marker != nil; n++ {
		found := record.OnAll
		gen.target.Marker.Reconnect()
		err := gen.target.Marker.CheckAndRaiseDataLossCounter(ctx, gen.name, known.Mark, known.Mark)
		if errors.Is(err, target.ErrDataLost) {
			found = record.OnNone
		} else if err != nil {
			return seen, err
		}

		if seen != "" && seen != found {
			return record.OnSome, nil
		}
		seen = found
	}
	return seen, nil
}

// surveyWhileLost tells the leader if a lost generation comes and goes while its reindex is
// delayed: see record.Generation.EarliestReindexTime. Only one process reports: each remembers its
// own writes, so two may disagree about one server, which would look like two servers.
func (gen *generation) surveyWhileLost(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	if !answer.InCharge || known != answer.Record.NewestGeneration() || known.OutdatedKind != record.ReindexAfterWipe {
		return nil
	}
	seen, err := gen.survey(ctx, known)
	if err != nil || seen == known.Presence && seen != record.OnSome {
		return err
	}
	return gen.leader.Send(ctx, record.Event{Generation: gen.name, Presence: seen})
}

// requireOnAllServers returns ErrDataLost if a reindex has reached only some of the servers behind
// the target's address. The store would otherwise look healthy until its next reconnect.
func (gen *generation) requireOnAllServers(ctx context.Context, known *record.Generation) error {
	seen, err := gen.survey(ctx, known)
	if seen == record.OnSome || seen == record.OnNone {
		return target.ErrDataLost
	}
	return err
}
