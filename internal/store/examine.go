package store

import (
	"context"
	"errors"
	"slices"

	"github.com/kafkasync/kafkasync"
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
