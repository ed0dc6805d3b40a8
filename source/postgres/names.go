package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

const namesInUseSQL = `SELECT wanted.name FROM unnest($1::text[], $2::text[], $3::text[]) AS wanted(name, nspname, relname)
	JOIN pg_namespace n ON n.nspname = wanted.nspname::name
	JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.relname::name`

// NamesInUse implements source.NameChecker.
func (s *Source) NamesInUse(ctx context.Context, names []string) ([]string, error) {
	return s.findNames(ctx, namesInUseSQL, names)
}

// ViewsAmong implements source.ViewFinder.
func (s *Source) ViewsAmong(ctx context.Context, names []string) ([]string, error) {
	return s.findNames(ctx, namesInUseSQL+` WHERE c.relkind = 'v'`, names)
}

func (s *Source) findNames(ctx context.Context, sql string, names []string) ([]string, error) {
	conn, err := s.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close(ctx, conn)

	ctx, cancel := context.WithTimeout(ctx, server.QueryTimeout)
	defer cancel()

	schemas := make([]string, len(names))
	tables := make([]string, len(names))
	for i, name := range names {
		schemas[i], tables[i] = source.SplitName(name)
	}

	rows, _ := conn.Query(ctx, sql, names, schemas, tables) // CollectRows returns the error
	used, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, server.Classify(err, "looking up the names of dropped or renamed tables")
	}
	return used, nil
}
