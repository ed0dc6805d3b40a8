package query

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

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
	return trace.Analyze(ctx, tables, trace.Input{Dialect: tables.dialect, Table: q.Table, Key: statement.key, SQL: statement.query, Tenant: q.Tenant(), Plan: plan})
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
	return c.explainTableAccesses(ctx, affectedDocumentKeysSQL(trace.Page{Lookup: l}))
}

// explainTableAccesses runs EXPLAIN and returns the steps of the plan. Each step identifies its
// table only by alias.
func (c *traceCatalog) explainTableAccesses(ctx context.Context, sql string) ([]trace.Access, error) {
	explain := "EXPLAIN FORMAT=TRADITIONAL "
	if c.session.MariaDB {
		explain = "EXPLAIN "
	}

	result, err := c.session.QueryResult(ctx, tracing, explain+sql)
	if err != nil {
		return nil, classifyLookupError(err)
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

// NewFinder returns a Finder, which runs the queries (lookups) that find the documents affected by
// changed rows.
func (db *Database) NewFinder(checkpoint func() source.Position, streamServerID func() string) source.Finder {
	loader := db.NewLoader(checkpoint)
	loader.FollowStream(streamServerID)
	return trace.Finder[*documentConn]{Loader: loader}
}

// The query that finds the affected documents receives the changed rows through JSON_TABLE, and
// source.Lookup.Types holds the SQL type of each value. These prefixes mark the types whose values
// must be converted after JSON_TABLE has read them.
//
// The values cannot be passed as SQL literals instead, because a literal compares by different
// rules than the column that its value came from.
const (
	passedHex       = "hex "      // followed by the type of the hex digits
	passedTimestamp = "timestamp" // followed by its precision
	passedCast      = "cast "     // followed by the type to which the text is cast
)

// jsonTableColumnSQL returns the SQL that reads one column of the changed rows from JSON: the
// column's type in JSON_TABLE, and an expression that converts it back to the original value.
func jsonTableColumnSQL(sqlType, name string) (columnType, value string) {
	if digits, ok := strings.CutPrefix(sqlType, passedHex); ok {
		return digits + " CHARACTER SET ascii", "UNHEX(" + name + ")"
	}

	if precision, ok := strings.CutPrefix(sqlType, passedTimestamp); ok {
		// COALESCE keeps a zero date, for which CONVERT_TZ returns NULL.
		return "datetime" + precision, "COALESCE(CONVERT_TZ(" + name + ", '+00:00', @@session.time_zone), " + name + ")"
	}

	if to, ok := strings.CutPrefix(sqlType, passedCast); ok {
		return "longtext CHARACTER SET utf8mb4", "CAST(" + name + " AS " + to + ")"
	}

	return sqlType, name
}

// changedRowsJSON returns rows as a JSON array of objects. It omits NULL values, because MariaDB
// would convert a JSON null to the column's type.
func changedRowsJSON(l *source.Lookup, rows [][]source.Value) []byte {
	objects := make([]map[string]string, len(rows))
	for n, row := range rows {
		objects[n] = map[string]string{}
		for i, v := range row {
			text := string(v.Bytes)
			switch passed := l.Types[i]; {
			case v.Kind == source.Null:
				continue
			case strings.HasPrefix(passed, passedHex):
				text = hex.EncodeToString(v.Bytes)
			case strings.HasPrefix(passed, "year") && text == "0":
				text = "0000" // the server reads the string "0" as 2000
			case strings.HasPrefix(passed, passedTimestamp), strings.HasPrefix(passed, "datetime"):
				text = strings.Replace(strings.TrimSuffix(text, "Z"), "T", " ", 1)
			}

			objects[n]["c"+strconv.Itoa(i+1)] = text
		}
	}

	text, _ := json.Marshal(objects) // maps of strings cannot fail
	return text
}

// affectedDocumentKeysSQL returns the query for the keys of the documents that the changed rows
// affect. The query returns one page. Each result row has a hash of the key, followed by the key's
// columns.
//
// The rows are ordered by that hash, and each page starts after the previous page's last hash.
// Ordering by the key itself would be unreliable, because the server sorts long values only by a
// prefix.
func affectedDocumentKeysSQL(page trace.Page) string {
	var columns, values, parts []string
	for i, passed := range page.Lookup.Types {
		name := "c" + strconv.Itoa(i+1)
		columnType, value := jsonTableColumnSQL(passed, name)
		columns = append(columns, fmt.Sprintf("%s %s PATH '$.%[1]s' NULL ON EMPTY ERROR ON ERROR", name, columnType))
		values = append(values, value+" AS "+name)
	}

	for i := range page.Lookup.KeyColumns {
		parts = append(parts, fmt.Sprintf("HEX(CAST(k.k%d AS BINARY))", i+1))
	}
	cursor := "SHA2(CONCAT_WS(',', " + strings.Join(parts, ", ") + "), 256)"

	rows := fmt.Sprintf("SELECT %s FROM JSON_TABLE(_utf8mb4 X'%x', '$[*]' COLUMNS (%s)) j",
		strings.Join(values, ", "), changedRowsJSON(page.Lookup, page.Rows), strings.Join(columns, ", "))
	if strings.Contains(strings.ToLower(page.Lookup.SQL), "json_table") {
		// MySQL rejects a JSON_TABLE that reads from another JSON_TABLE if the optimizer merges the
		// derived table into the outer query. LIMIT prevents the merge.
		rows += " LIMIT " + strconv.Itoa(max(len(page.Rows), 1))
	}

	return trace.ChangedRowsCTE(page.Lookup, rows) + fmt.Sprintf("SELECT DISTINCT %s AS page, k.* FROM (%s) k WHERE %[1]s > _utf8mb4 X'%[3]x' ORDER BY 1 LIMIT %d",
		cursor, page.Lookup.SQL, page.After, trace.PageKeys)
}

// FindAffectedDocumentKeys implements trace.Conn. It finds the documents that are affected by the
// changed rows in page, and returns one page of their keys.
func (c *documentConn) FindAffectedDocumentKeys(ctx context.Context, page trace.Page) (keys [][]source.Value, last string, err error) {
	s := &documentStatement{c: c, session: c.session}
	s.schema, _ = source.SplitName(page.Table)

	stmt, err := s.prepareInSchema(ctx, affectedDocumentKeysSQL(page))
	if err == nil {
		err = c.session.RunOrCloseOnCancel(ctx, func() error {
			defer stmt.Close() //nolint:errcheck // it has no answer; the next use notices a broken connection

			if s.columns, err = parseColumns(stmt); err != nil {
				return err
			}

			var values source.Batch
			return s.execute(stmt, func(row []source.Value) {
				key := slices.Clone(row[1:])
				for i := range key {
					key[i].Bytes = values.CopyToArena(key[i].Bytes)
				}
				keys = append(keys, key)
				last = string(row[0].Bytes)
			})
		})
	}

	if err = classifyLookupError(err); err != nil && !errors.Is(err, source.ErrLookupFailed) {
		err = server.Classify(err, "looking up documents of "+page.Table)
	}
	return keys, last, err
}

// classifyLookupError returns a *trace.LookupError if the statement caused err, rather
// than the connection, a lock or the server's state.
func classifyLookupError(err error) error {
	var serverErr *mysql.MyError
	if slow := server.IsStatementTimeout(err); errors.As(err, &serverErr) && (slow || isQueryError(serverErr)) {
		return &trace.LookupError{Slow: slow, Err: serverMessage{serverErr}}
	}
	return err
}
