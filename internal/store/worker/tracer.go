package worker

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
)

// serialTracer analyzes one query at a time. Each analysis opens a connection, and all stores of a process ask at the same moments.
type serialTracer struct {
	source.Tracer

	turn chan struct{}
}

func newSerialTracer(t source.Tracer) *serialTracer {
	return &serialTracer{Tracer: t, turn: make(chan struct{}, 1)}
}

// Trace implements source.Tracer.
func (s *serialTracer) Trace(ctx context.Context, q source.Query) (*source.Trace, error) {
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
		return s.Tracer.Trace(ctx, q)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
