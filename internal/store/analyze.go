package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

// ErrUnexamined is in the error of Config.Examine if the database takes the query, but does not tell what it reads.
var ErrUnexamined = errors.New("kafkasync cannot determine which tables the query reads")

var errNotYet = errors.New("the query has not been analyzed yet")

// examine finds out whether the query may run, and what to warn of.
func (s *Store) examine(ctx context.Context) error {
	found, err := s.cfg.Examine(ctx)
	defer s.step.Broadcast() // the fills wait for the result
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err == nil:
	case !errors.Is(err, ErrUnexamined):
		return err
	case s.barred != nil && !errors.Is(s.barred, errNotYet): // the query may be the very reason why the database does not answer
		return s.barred
	default:
		found = []kafkasync.Finding{kafkasync.FindingOf("S05", err)}
		found[0].Severity = kafkasync.SeverityWarning
	}
	before := s.warnings
	s.warnings, s.barred = nil, nil
	for _, f := range found {
		fault := kafkasync.Fault{Class: kafkasync.Wait, What: f.What, Risk: f.Why, Fix: f.Fix}
		switch f.Severity {
		case kafkasync.SeverityError:
			s.barred = &fault
		case kafkasync.SeverityWarning:
			if s.warnings = append(s.warnings, fault); !slices.Contains(before, fault) {
				s.cfg.Logger.WarnContext(ctx, "the store's query has a problem that can make updates slow or documents stale", "err", &fault)
			}
		case kafkasync.SeverityOK:
		}
	}
	return s.barred
}

// mayRun returns nil if documents may be loaded with a query. That of a former fill was examined by the processes of its time.
func (s *Store) mayRun(query string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if query != s.cfg.Definition.Query {
		return nil
	}
	return s.barred
}

const (
	// deriveEvery is the pause between two analyses of a fill's query, and so how late a replaced view is noticed.
	deriveEvery = 30 * time.Second
	// offerEvery is that pause while the leader does not store dependencies, as during a rolling upgrade.
	offerEvery = 5 * time.Second
)

// derive keeps the dependencies of the fill's query in its record, periodically and for each
// 'store wait'. The leader does the rest: see leader/dependencies.go.
func (f *fill) derive(ctx context.Context, answer *record.Answer, known *record.Fill) error {
	s, age := f.store, time.Since(f.derived)
	awaited := known == answer.Record.Served && answer.Analyze != 0 && answer.Analyze != s.analyzed.Load()
	if s.cfg.Trace == nil || !awaited && (age < offerEvery || age < deriveEvery && known.Trace != nil) {
		return nil
	}
	f.derived = time.Now()
	trace, err := &source.Trace{}, error(nil)
	if !f.def.Queue { // its consumers load the rows
		trace, err = s.cfg.Trace(ctx, source.Query{Table: f.def.Table, SQL: f.def.Query})
	}
	switch {
	case err == nil:
	case ctx.Err() == nil && (known.Trace == nil || len(known.Trace.Tables) == 0):
		trace = cmp.Or(known.Trace, &source.Trace{Volatile: []string{shortened(fmt.Sprintf("%v: %v", ErrUnexamined, err), maxReason)}})
	case awaited:
		return fmt.Errorf("analyzing the store's query: %w", err)
	default:
		s.cfg.Logger.DebugContext(ctx, "the store's query could not be analyzed", "fill", f.name, "err", err)
		return nil // the stored dependencies stay, and the task that examines warns of the error
	}
	if !record.SameTrace(known.Trace, trace) {
		if err := s.tell(ctx, record.Event{Fill: f.name, Trace: trace}); err != nil {
			f.derived = time.Time{}
			return err
		}
	}
	if awaited {
		s.analyzed.Store(answer.Analyze)
		_, _ = s.report(ctx, record.Report{}) // after an error, the next regular report tells the leader
	}
	return nil
}
