package worker

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/source"
)

// sessionIdleTimeout is how long the database connection for query analysis stays open while idle.
// Each `kafkasync store wait` analyzes the query, and an application's test suite runs that command
// repeatedly.
const sessionIdleTimeout = 5 * time.Second

// versionLifetime is how long the stores of a pipeline share one reading of the catalog's version.
const versionLifetime = 15 * time.Second

// serialQueryAnalyzer analyzes one query at a time, so that the stores of a pipeline can share one
// database connection for that. The stores start together and repeat the analysis at the same
// interval, so they would otherwise all open a connection at once.
type serialQueryAnalyzer struct {
	source.Tracer

	turn    chan struct{} // guards the other fields
	session source.TraceSession
	idle    *time.Timer // closes the session
	version store.CatalogVersion
}

func newSerialQueryAnalyzer(t source.Tracer) *serialQueryAnalyzer {
	return &serialQueryAnalyzer{Tracer: t, turn: make(chan struct{}, 1)}
}

// AnalyzeDependencies implements source.Tracer.
func (s *serialQueryAnalyzer) AnalyzeDependencies(ctx context.Context, q source.Query) (*source.Trace, error) {
	release, err := wait.Acquire(ctx, s.turn, nil)
	if err != nil {
		return nil, err
	}
	defer release()

	s.openSession(ctx)
	defer s.idle.Reset(sessionIdleTimeout)
	return s.session.AnalyzeDependencies(ctx, q)
}

// catalogVersion implements store.Config.CatalogVersion.
func (s *serialQueryAnalyzer) catalogVersion(ctx context.Context) store.CatalogVersion {
	release, err := wait.Acquire(ctx, s.turn, nil)
	if err != nil {
		return store.CatalogVersion{}
	}
	defer release()

	if time.Since(s.version.ReadAt) < versionLifetime {
		return s.version
	}

	s.openSession(ctx)
	defer s.idle.Reset(sessionIdleTimeout)

	s.version = store.CatalogVersion{ReadAt: time.Now()}
	if text, err := s.session.CatalogVersion(ctx); err == nil { // otherwise the stores analyze, and report what fails
		s.version.Text = text
	}
	return s.version
}

// openSession opens a session unless there is one. The caller has the turn.
func (s *serialQueryAnalyzer) openSession(ctx context.Context) {
	if s.session == nil {
		s.session = s.NewTraceSession()
		s.idle = time.AfterFunc(sessionIdleTimeout, func() { s.closeDatabaseSession(ctx) })
	}
}

func (s *serialQueryAnalyzer) closeDatabaseSession(ctx context.Context) {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.session != nil {
		s.idle.Stop()
		s.session.Close(ctx)
		s.session = nil
	}
}
