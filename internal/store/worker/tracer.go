package worker

import (
	"context"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// sessionIdle is how long the database connection for query analysis stays open while idle. Each
// `kafkasync store wait` analyzes the query, and an application's test suite runs that command
// repeatedly.
const sessionIdle = 5 * time.Second

// serialTracer analyzes one query at a time, because all stores of a process request analyses at
// the same moments.
type serialTracer struct {
	source.Tracer

	turn    chan struct{} // guards the other fields
	session source.TraceSession
	idle    *time.Timer // closes the session
}

func newSerialTracer(t source.Tracer) *serialTracer {
	return &serialTracer{Tracer: t, turn: make(chan struct{}, 1)}
}

// Trace implements source.Tracer.
func (s *serialTracer) Trace(ctx context.Context, q source.Query) (*source.Trace, error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	opener, ok := s.Tracer.(source.SessionTracer)
	if !ok {
		return s.Tracer.Trace(ctx, q)
	}
	if s.session == nil {
		s.session, s.idle = opener.NewTraceSession(), time.AfterFunc(sessionIdle, func() { s.closeSession(ctx) })
	}
	defer s.idle.Reset(sessionIdle)
	return s.session.Trace(ctx, q)
}

func (s *serialTracer) closeSession(ctx context.Context) {
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.session != nil {
		s.idle.Stop()
		s.session.Close(ctx)
		s.session = nil
	}
}
