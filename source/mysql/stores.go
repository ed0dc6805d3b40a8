package mysql

import (
	"context"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/binlog"
)

// NewCaughtUpCheck implements source.Server. It returns a function that reports whether a
// position has reached the current end of the binlog.
func (s *Source) NewCaughtUpCheck(ctx context.Context, checkpoint source.Position) (func(source.Position) bool, error) {
	end, err := s.queries.LatestCommit(ctx, checkpoint, s.streamServer.Load)
	if err != nil {
		return nil, s.dialer.WithPipelineName(err)
	}

	return func(p source.Position) bool {
		at, err := binlog.ParsePosition(p)
		return err == nil && at.HasReached(end)
	}, nil
}

// MayLoadBeforeVisible implements source.EarlyLoader. It reports whether a query may read a row
// before the row's change is visible. That can happen on MySQL without GTIDs, where the server does
// not show whether a given transaction is visible.
func (*Source) MayLoadBeforeVisible(checkpoint source.Position) bool {
	at, err := binlog.ParsePosition(checkpoint)
	return err != nil || at.Kind == binlog.KindFile
}

// NewLoader returns a document loader without connecting. checkpoint returns the pipeline's
// committed position, or "" to accept any primary.
func (s *Source) NewLoader(checkpoint func() source.Position) source.Loader {
	return s.queries.NewLoader(checkpoint)
}

// StreamServerID implements source.Server.
func (s *Source) StreamServerID() string {
	if from := s.streamServer.Load(); from != nil {
		return from.Server.Identity
	}
	return ""
}

// AnalyzeDependencies implements source.Tracer. It analyzes a query to find which documents a
// changed row affects.
func (s *Source) AnalyzeDependencies(ctx context.Context, q source.Query) (*source.Trace, error) {
	session := s.NewTraceSession()
	defer session.Close(ctx)
	return session.AnalyzeDependencies(ctx, q)
}

// NewTraceSession implements source.Tracer.
func (s *Source) NewTraceSession() source.TraceSession { return s.queries.NewTraceSession() }

// NewAffectedDocumentFinder implements source.Tracer.
func (s *Source) NewAffectedDocumentFinder(checkpoint func() source.Position) source.Finder {
	return s.queries.NewFinder(checkpoint, s.StreamServerID)
}
