package query

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/trace"
)

const tracing = "analyzing the query's dependencies"

// NewTraceSession returns a session that analyzes queries on any primary.
func (db *Database) NewTraceSession() source.TraceSession {
	return trace.NewSession(db.NewLoader, analyzeDependencies)
}

func analyzeDependencies(ctx context.Context, c *documentConn, q source.Query) (*source.Trace, error) {
	schema, name := source.SplitName(q.Table)
	tables, err := newTraceCatalog(ctx, c, schema)
	if err != nil {
		return nil, err
	}

	statement, err := c.prepareStatement(ctx, q)
	if err != nil {
		root, unknown := tables.Relation(ctx, []string{schema, name})
		switch {
		case root != nil && root.View != "":
			return nil, trace.TableIsViewFault(root)
		case root == nil && unknown == nil, server.IsMissingPrivilege(err), server.HasErrorCode(err, mysql.ER_COLUMNACCESS_DENIED_ERROR):
			return nil, cmp.Or(tables.missingGrantsFault(ctx, q), err)
		}
		return nil, err
	}

	plan, err := tables.explainDocumentQuery(ctx, statement)
	if err != nil {
		return nil, err
	}

	t, err := trace.Analyze(ctx, tables, trace.Input{Dialect: tables.dialect, Table: q.Table, Key: statement.key, SQL: statement.text.SQL, Tenant: q.Tenant(), Plan: plan})
	if err != nil {
		return nil, err
	}

	t.Views = slicesx.SortedSet(tables.views)
	t.Functions = slicesx.SortedSet(tables.functions)
	return t, nil
}

// CatalogVersion implements trace.SessionConn. The server has no version of its catalog, so any
// logged statement counts as a change.
func (c *documentConn) CatalogVersion(ctx context.Context) (string, error) {
	end, err := c.session.EndOfBinlog(ctx)
	if err != nil {
		return "", err
	}

	settings, err := server.QueryRow[string](ctx, c.session, "checking for schema changes",
		"SELECT CONCAT(@@global.binlog_row_image, ' ', @@session.sql_mode)")
	return string(end.Encode()) + " " + settings, err
}

// explainDocumentQuery runs EXPLAIN for loading one document and for loading several, and returns
// the steps of both plans. MariaDB may choose a full table scan in only one of the two cases.
func (c *traceCatalog) explainDocumentQuery(ctx context.Context, s *documentStatement) (all []trace.Access, err error) {
	const several = 3
	keys, err := s.c.sampleKeys(ctx, s.spec.Table, several)
	if err != nil || len(keys) == 0 {
		return nil, err
	}

	for _, n := range []int{1, len(keys)} {
		sql, err := s.sqlForKeys(keys[:n])
		if err != nil {
			return nil, err
		}

		plan, err := c.explainTableAccesses(ctx, sql)
		if errors.Is(err, source.ErrLookupFailed) {
			// Return the plans so far. EXPLAIN fails if the user may not see a view, or if the
			// query fails for the sample keys.
			break
		} else if err != nil {
			return nil, err
		}
		all = append(all, plan...)
	}

	return all, nil
}

// Explain implements trace.Catalog.
func (c *traceCatalog) Explain(ctx context.Context, l *source.Lookup) ([]trace.Access, error) {
	return c.explainTableAccesses(ctx, trace.ChangedRowsCTE(l, changedRowsSQL(l, nil))+l.FastestSQL())
}

// isRefusal reports whether the server would reject a statement again. Only that may shape the
// result of an analysis, unlike a timeout or a lack of memory.
func isRefusal(err error) bool {
	refused, ok := errors.AsType[*mysql.MyError](err)
	return ok && isQueryError(refused)
}

// explainTableAccesses runs EXPLAIN and returns the steps of the plan. Each step identifies its
// table only by alias.
func (c *traceCatalog) explainTableAccesses(ctx context.Context, sql string) ([]trace.Access, error) {
	explain := "EXPLAIN FORMAT=TRADITIONAL "
	if c.session.MariaDB {
		explain = "EXPLAIN "
	}

	result, err := c.session.QueryResult(ctx, tracing, explain+sql)
	if isRefusal(err) {
		return nil, classifyLookupError(err)
	} else if err != nil {
		return nil, err
	}

	plan := make([]trace.Access, result.RowNumber())
	for i := range plan {
		alias, aliasErr := result.GetStringByName(i, "table")
		access, accessErr := result.GetStringByName(i, "type")
		rows, rowsErr := result.GetStringByName(i, "rows")
		ref, refErr := result.GetStringByName(i, "ref")
		if err := errors.Join(aliasErr, accessErr, rowsErr, refErr); err != nil {
			return nil, fmt.Errorf("%s: reading a plan: %w", tracing, err)
		}

		n, _ := strconv.ParseInt(rows, 10, 64) // NULL where no table is read
		plan[i].Alias = strings.Clone(alias)
		switch {
		case access == "ALL" || access == "index" || access == "range":
			plan[i].Scanned = n
		case strings.ReplaceAll(ref, "const,", "") == "const":
			plan[i].Matched = n
		}
	}

	return plan, nil
}
