package query

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
)

// tableVersionSQL returns a text that changes with a table's identity, columns and primary key. It
// has no row for a table with inheritance children, whose scope depends on the query's plan.
const tableVersionSQL = `SELECT (c.oid,
		ARRAY(SELECT (attnum, attname, atttypid) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 ORDER BY attnum),
		ARRAY(SELECT (indkey, indisprimary, indisreplident) FROM pg_index WHERE indrelid = c.oid AND indisunique ORDER BY indexrelid))::text
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname = $1 AND c.relname = $2 AND (c.relkind = 'p' OR NOT c.relhassubclass)`

func tableVersionArgs(table string) [][]byte {
	schema, name := source.SplitName(table)
	return [][]byte{[]byte(schema), []byte(name)}
}

// readTableVersion returns the result of tableVersionSQL, or "" if it has none or has failed.
func readTableVersion(rows *pgconn.ResultReader) string {
	if result := rows.Read(); result.Err == nil && len(result.Rows) == 1 {
		return string(result.Rows[0][0])
	}
	return ""
}

// Renew implements documents.Statement, in one round trip.
func (s *documentStatement) Renew(ctx context.Context) error {
	*s.indexPlan = indexPlan{}

	p := s.conn.PgConn().StartPipeline(ctx)
	p.SendQueryParams(tableVersionSQL, tableVersionArgs(s.spec.Table), nil, nil, nil)
	p.SendPrepare("", s.shapeSQL(), nil)
	p.SendDeallocate(s.name)
	p.SendPrepare(s.name, s.sql, nil)

	same := s.tableVersion != ""
	err := p.Sync()
	for i := 0; i < 2 && err == nil; i++ {
		var result any
		switch result, err = p.GetResults(); r := result.(type) {
		case *pgconn.ResultReader:
			same = readTableVersion(r) == s.tableVersion && same
		case *pgconn.StatementDescription:
			same = same && r != nil && slices.Equal(r.Fields, s.shape)
		}
	}

	if err = errors.Join(err, p.Close()); err != nil {
		return s.classifyError(err)
	}
	if !same {
		return documents.ErrOutdated
	}
	return nil
}

// shapeSQL returns a statement with the query's columns and no rows. The server does not plan a
// subquery that it can neither flatten nor need, which counts for a statement that is not prepared.
func (s *documentStatement) shapeSQL() string {
	return "SELECT * FROM (SELECT * FROM (" + s.text.SQL + ") q OFFSET 0) q WHERE false"
}
