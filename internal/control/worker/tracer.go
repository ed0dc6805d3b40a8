package worker

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// sessionIdleTimeout is how long the database connection for query analysis stays open while idle.
// Each `kafkasync store wait` analyzes the query, and an application's test suite runs that command
// repeatedly.
const sessionIdleTimeout = 5 * time.Second

// serialQueryAnalyzer analyzes one query at a time, so that the stores of a pipeline can share one
// database connection for that. The stores start together and repeat the analysis at the same
// interval, so they would otherwise all open a connection at once.
type serialQueryAnalyzer struct {
	source.Tracer

	turn    chan struct{} // guards the other fields
	session source.TraceSession
	idle    *time.Timer // closes the session
}

func newSerialQueryAnalyzer(t source.Tracer) *serialQueryAnalyzer {
	return &serialQueryAnalyzer{Tracer: t, turn: make(chan struct{}, 1)}
}

// AnalyzeDependencies implements source.Tracer.
func (s *serialQueryAnalyzer) AnalyzeDependencies(ctx context.Context, q source.Query) (*source.Trace, error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	if s.session == nil {
		s.session = s.NewTraceSession()
		s.idle = time.AfterFunc(sessionIdleTimeout, func() { s.closeDatabaseSession(ctx) })
	}
	defer s.idle.Reset(sessionIdleTimeout)
	return s.session.AnalyzeDependencies(ctx, q)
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
