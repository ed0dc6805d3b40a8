package query

import (
	"context"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/trace"
)

// MainTableFilter implements documents.Statement.
func (s *documentStatement) MainTableFilter() documents.MainTableFilter { return s.scope }

const childrenSQL = `WITH RECURSIVE tree (oid) AS (SELECT inhrelid FROM pg_inherits WHERE inhparent = $1
		UNION SELECT i.inhrelid FROM tree t JOIN pg_inherits i ON i.inhparent = t.oid)
	SELECT n.nspname, c.relname FROM tree JOIN pg_class c USING (oid) JOIN pg_namespace n ON n.oid = c.relnamespace`

// excludeUnreadChildTables decides whether the query that lists all document keys also reads t's
// inheritance children. It excludes the children if the user's query reads none of them, as with
// FROM ONLY, because listing their keys could scan a large table without an index. If t has no
// children yet, future children are included.
func (s *documentStatement) excludeUnreadChildTables(ctx context.Context, t *catalog.Table) error {
	s.scope.Children = true
	if t.Kind == 'p' {
		return nil
	}

	rows, _ := s.conn.Query(ctx, childrenSQL, t.OID) // CollectRows returns the error
	children, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (string, error) {
		var schema, name string
		err := row.Scan(&schema, &name)
		return source.FullName(schema, name), err
	})
	if err != nil || len(children) == 0 {
		return err
	}

	plan, err := (&traceCatalog{conn: s.conn}).explainTableAccesses(ctx, s.sqlToExecuteWithNoKeys())
	s.scope.Children = slices.ContainsFunc(plan, func(a trace.Access) bool { return slices.Contains(children, a.Table) })
	if list, ok := strings.CutSuffix(s.scope.KeysSQL, quoteName(t.Schema, t.Rel)); ok && !s.scope.Children {
		s.scope.KeysSQL = list + "ONLY " + quoteName(t.Schema, t.Rel)
	}
	return err
}

// sqlToExecuteWithNoKeys returns an EXECUTE of the prepared statement with empty key arrays, for
// EXPLAIN.
func (s *documentStatement) sqlToExecuteWithNoKeys() string {
	return "EXECUTE " + s.name + s.noKeysSQL()
}

func (s *documentStatement) noKeysSQL() string {
	return "('{}'" + strings.Repeat(", '{}'", len(s.key)-1) + ")"
}
