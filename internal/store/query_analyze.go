package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/condition"
	"github.com/kafkasync/kafkasync/internal/store/query"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/internal/store/write"
	"github.com/kafkasync/kafkasync/source"
)

// ErrUnknownTables means that a store's SQL query is valid, but its analysis has failed.
// Config.CheckQuery may return an error that wraps it.
var ErrUnknownTables = errors.New("kafkasync cannot determine which tables the query reads")

var errNotAnalyzed = errors.New("the query has not been analyzed yet")

// analysisFailure tells a passing failure of the query's analysis from a lasting one. Only after a
// lasting one may the query run although nothing is known about its cost.
type analysisFailure struct {
	since     time.Time // zero unless the last checkQuery has met ErrUnknownTables
	isLasting bool
}

// record takes the error of Config.CheckQuery, which may be nil. An outage of the database fails
// the query itself, so its time does not count.
func (f *analysisFailure) record(err error) {
	if !errors.Is(err, ErrUnknownTables) {
		*f = analysisFailure{}
		return
	}

	f.since = cmp.Or(f.since, time.Now())
	f.isLasting = write.IsRefusal(err) || time.Since(f.since) >= checkQueryInterval
}

func (s *Store) isAnalysisImpossible() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.analysisFailure.isLasting
}

// queryChecker is the task that runs checkQuery. It keeps only the result of a complete analysis
// for checkQueryInterval.
type queryChecker struct {
	store *Store
	due   time.Time
}

func (c *queryChecker) checkIfDue(ctx context.Context) error {
	began := time.Now()
	if c.store.checkIsOutdated.Swap(false) {
		c.due = began
	}
	if began.Before(c.due) {
		return nil
	}

	err := c.store.checkQuery(ctx)
	if err == nil && !c.store.isAnalysisImpossible() {
		c.due = began.Add(checkQueryInterval - analysisInterval/2) // the task runs each analysisInterval
	}
	return err
}

// checkQuery analyzes the store's SQL query, and updates the warnings about it. If the analysis
// finds an error, such as a full scan of a large table for each document, the store stops running
// the query.
func (s *Store) checkQuery(ctx context.Context) error {
	found, err := s.cfg.CheckQuery(ctx)
	defer s.leader.wakeTasks.Broadcast() // the tasks that load documents wait for the result

	s.mu.Lock()
	defer s.mu.Unlock()

	s.analysisFailure.record(err)

	switch {
	case err == nil:
	case !errors.Is(err, ErrUnknownTables), ctx.Err() != nil:
		if write.IsRefusal(err) && errors.Is(s.queryErr, errNotAnalyzed) { // see consume
			s.queryErr = fmt.Errorf("%w: %w", errNotAnalyzed, err)
		}
		return err
	case s.queryErr != nil && !errors.Is(s.queryErr, errNotAnalyzed):
		// This analysis has failed, and an earlier analysis blocked the query as harmful. Keep the
		// query blocked: the query's load on the database may be the cause of this failure.
		return s.queryErr
	case !s.analysisFailure.isLasting:
		return err
	default:
		found = append(found, finding.WarningOf(finding.Dependencies, err))
	}

	before := s.queryWarnings
	s.queryWarnings, s.queryErr = nil, nil

	for _, f := range found {
		if query.BlocksNewQuery(f) && s.isQueryNew() {
			f.Severity = kafkasync.SeverityError
		}

		fault := kafkasync.Fault{Class: kafkasync.Wait, What: f.What, Risk: f.Why, Fix: f.Fix, Steps: f.Steps}
		switch f.Severity {
		case kafkasync.SeverityError:
			s.queryErr = condition.Mark(condition.QueryFails, condition.Blocks, &fault)
		case kafkasync.SeverityWarning:
			s.queryWarnings = s.queryWarnings.With(condition.Warnings(condition.QueryWarning, "", fault)...)
			if before.First(func(c *condition.Condition) bool { return c.What == fault.What }) == nil {
				s.cfg.Logger.WarnContext(ctx, "the store's query has a problem that can make updates slow or documents stale", "err", &fault)
			}
		case kafkasync.SeverityOK:
		}
	}
	return s.queryErr
}

// isQueryNew reports whether no generation has the query of the config file.
func (s *Store) isQueryNew() bool {
	own := &s.cfg.Definition
	return !slices.ContainsFunc(s.leader.CachedState().Record.ActiveGenerations(), func(gen *record.Generation) bool {
		return gen.Definition.Table == own.Table && gen.Definition.Query == own.Query
	})
}

// whyQueryMustNotRun returns why a query must not run, such as a full table scan for each document,
// or nil if it may run. Only the query in this process's config file can be forbidden. Any other
// query belongs to an older generation, and was checked when that generation was created.
func (s *Store) whyQueryMustNotRun(sql string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if sql != s.cfg.Definition.Query {
		return nil
	}

	// Skip the wait for checkQuery if the broker is embedded and the live generation was built from
	// the same definition. The stores are checked one at a time, so after a restart that wait can
	// take seconds. With the embedded broker, no other process can apply changes meanwhile.
	known := &s.leader.CachedState().Record
	if errors.Is(s.queryErr, errNotAnalyzed) && known.Broker != "" && known.Live != nil && known.Live.Definition.Hash == s.cfg.Definition.Hash {
		return nil
	}
	return s.queryErr
}

const (
	// analysisInterval is how often the store asks the database whether its query may read other
	// tables now. It bounds how late a replaced view is noticed.
	analysisInterval = 30 * time.Second
	// analysisRetryInterval replaces analysisInterval while the Raft state does not list the
	// query's tables, and while the target does not fit the query.
	analysisRetryInterval = 5 * time.Second
)

// analyzer is the task that follows migrations of the query's tables.
type analyzer struct {
	gen        *generation
	analyzedAt time.Time // or when the last analysis was found to be current
	last       lastAnalysis
}

// refreshDependencies determines which tables the query reads, and reports them to the leader. It
// does so periodically, and for each 'store wait' command. The leader makes the pipeline track
// those tables: see control/leader/dependencies.go.
func (a *analyzer) refreshDependencies(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	s := a.gen.store
	age := time.Since(a.analyzedAt)
	request, isOpen := s.leader.Open(answer, record.ToAnalyze)
	awaited := known == answer.Record.Live && isOpen
	settled := known.Trace != nil && s.currentFit().Mismatch == nil && !known.Tenants.AwaitsCensus()
	if s.cfg.Trace == nil || !awaited && (age < analysisRetryInterval || age < analysisInterval && settled) {
		return nil
	}

	// The next look counts from when the version was read, so a shared one delays nothing, and the
	// stores of a pipeline fall into step.
	version := CatalogVersion{ReadAt: time.Now()}
	if settled && !awaited {
		version = a.readCatalogVersion(ctx)
	}
	a.analyzedAt = version.ReadAt
	s.analysisDue.Store(a.analyzedAt.Add(analysisInterval).UnixNano())

	trace, err := a.last.renew(version.Text, func() (*source.Trace, error) { return a.analyze(ctx, known) })
	lacksTables := a.gen.def.Tenants == nil && (known.Trace == nil || len(known.Trace.Tables) == 0)

	switch {
	case err == nil:
	case lacksTables && ctx.Err() == nil && (write.IsRefusal(err) || s.isAnalysisImpossible()):
		why := record.Truncate(fmt.Sprintf("%v: %v", ErrUnknownTables, err), record.MaxReasonBytes)
		trace = cmp.Or(known.Trace, &source.Trace{Volatile: []string{why}})
	case awaited, lacksTables:
		a.analyzedAt = time.Time{}
		return fmt.Errorf("analyzing the store's query: %w", err)
	default:
		s.cfg.Logger.DebugContext(ctx, "the store's query could not be analyzed", "fill", a.gen.name, "err", err)
		return nil // the stored dependencies stay; checkQuery warns about the error
	}

	if err := a.sendTrace(ctx, known, trace); err != nil {
		a.analyzedAt = time.Time{}
		return err
	}

	var moved error
	if awaited {
		moved = a.gen.checkCurrentServer(ctx, known)
	}
	// Other tasks report an outage of the target, so only 'store wait' needs the error.
	if err := a.recheckTarget(ctx, answer, known); err != nil && awaited {
		return err
	}
	if moved != nil && s.currentFit().Mismatch == nil { // a mismatch explains the error
		return moved
	}

	if awaited {
		s.leader.Confirm(ctx, request)
	}
	return nil
}

// sendTrace reports a trace that is news to the leader.
func (a *analyzer) sendTrace(ctx context.Context, known *record.Generation, trace *source.Trace) error {
	if record.SameQueryDependencies(known.Trace, trace) {
		return nil
	}
	return a.gen.store.leader.Send(ctx, record.Event{Generation: a.gen.name, Trace: trace})
}

// analyze returns the dependencies of the generation's query. With tenants it also takes their
// census, even if the query works for none, because the last one may have been dropped.
func (a *analyzer) analyze(ctx context.Context, known *record.Generation) (*source.Trace, error) {
	if a.gen.def.Queue { // a queue target runs no query
		return &source.Trace{}, nil
	}

	reader := a.gen.loader.Tenants()
	if reader == nil {
		return a.gen.store.cfg.Trace(ctx, a.gen.def.SourceQuery())
	}

	trace, err := reader.AnalyzeBriefly(ctx)
	return trace, cmp.Or(a.takeCensus(ctx, reader, &known.Tenants), err)
}

// recheckTarget notices the migrations of either side that affect a FitChecker. It requests a pass
// if the target has changed, and keeps the Fit for the status report.
func (a *analyzer) recheckTarget(ctx context.Context, answer *record.Answer, known *record.Generation) error {
	s := a.gen.store
	checker, ok := a.gen.target.Writer.(target.FitChecker)
	if !ok || a.gen.def.Hash != s.cfg.Definition.Hash { // probeTarget checks a changed query
		return nil
	}

	// Watch comes first, because it makes grants that CheckFit would report as missing.
	watchErr := (&monitor{gen: a.gen}).reconcileAfterExternalChange(ctx, answer, known)
	fit, err := checker.CheckFit(ctx)
	if err != nil {
		return err
	}
	s.fit.Store(&fit)

	if fit.Mismatch != nil && !errors.Is(watchErr, target.ErrDataLost) { // it explains the other errors
		return nil
	}
	return watchErr
}

// currentFit returns the latest result of recheckTarget, which only the process in charge renews.
func (s *Store) currentFit() target.Fit {
	if !s.leader.CachedState().InCharge {
		return target.Fit{}
	}
	return *cmp.Or(s.fit.Load(), &target.Fit{})
}
