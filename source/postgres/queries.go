package postgres

import (
	"context"
	"slices"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/backfill"
	"github.com/kafkasync/kafkasync/source/postgres/capture"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Describe returns the current columns, column types and primary key of each named table that
// exists. It implements source.Describer.
func (s *Source) Describe(ctx context.Context, names []string) (map[string]source.Description, error) {
	conn, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	_, found, err := catalog.List(ctx, conn, func(name string) bool { return slices.Contains(names, name) })
	if err != nil {
		return nil, err
	}

	var publication *capture.Publication
	if source.TracksAny(s.selector, names) {
		if publication, err = s.publisher.Find(ctx, conn); err != nil {
			return nil, err
		}
	}

	described := map[string]source.Description{}
	for _, t := range found {
		d, err := t.Describe(ctx, conn, s.selector)
		if err != nil {
			return nil, err
		}

		d.TrackingFault = s.publisher.TrackingFault(publication, &t)
		described[t.Name] = d
	}
	return described, nil
}

// Read implements source.Readable.
func (s *Source) Read(ctx context.Context) (source.Reader, error) {
	reader, err := backfill.Open(ctx, s.dialer.PinnedToStream(), s.selector)
	if err != nil {
		return nil, err
	}
	return reader, nil
}

// NewLoader returns a loader that runs the queries of stores (search indexes or caches). It
// connects on first use, to the primary that the pipeline reads. The position that checkpoint
// returns identifies that server; "" accepts any primary.
func (s *Source) NewLoader(checkpoint func() source.Position) source.Loader {
	return s.queries.NewLoader(checkpoint)
}

// AnalyzeDependencies implements source.Tracer. It analyzes which tables a SQL query depends on.
func (s *Source) AnalyzeDependencies(ctx context.Context, q source.Query) (*source.Trace, error) {
	session := s.NewTraceSession()
	defer session.Close(ctx)
	return session.AnalyzeDependencies(ctx, q)
}

// NewTraceSession implements source.Tracer.
func (s *Source) NewTraceSession() source.TraceSession { return s.queries.NewTraceSession() }

// NewAffectedDocumentFinder implements source.Tracer.
func (s *Source) NewAffectedDocumentFinder(checkpoint func() source.Position) source.Finder {
	return s.queries.NewFinder(checkpoint)
}
