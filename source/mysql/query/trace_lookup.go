package query

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
	"github.com/kafkasync/kafkasync/source/trace"
)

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

// changedRowsSQL returns a SELECT of the changed rows.
func changedRowsSQL(l *source.Lookup, rows [][]source.Value) string {
	var columns, values []string
	for i, passed := range l.Types {
		name := "c" + strconv.Itoa(i+1)
		columnType, value := jsonTableColumnSQL(passed, name)
		columns = append(columns, fmt.Sprintf("%s %s PATH '$.%[1]s' NULL ON EMPTY ERROR ON ERROR", name, columnType))
		values = append(values, value+" AS "+name)
	}

	sql := fmt.Sprintf("SELECT %s FROM JSON_TABLE(_utf8mb4 X'%x', '$[*]' COLUMNS (%s)) j",
		strings.Join(values, ", "), changedRowsJSON(l, rows), strings.Join(columns, ", "))
	if strings.Contains(strings.ToLower(l.SQL), "json_table") {
		// MySQL rejects a JSON_TABLE that reads from another JSON_TABLE if the optimizer merges the
		// derived table into the outer query. LIMIT prevents the merge.
		sql += " LIMIT " + strconv.Itoa(max(len(rows), 1))
	}
	return sql
}

// affectedKeysSQL returns the SQL of a statement. The lookup is not in a derived table, because the
// server would compute all of a UNION there before it sent the first row.
func affectedKeysSQL(s *trace.Statement) (string, error) {
	branches, err := trace.SplitUnion(s.Lookup.FastestSQL(), sqltree.Syntax{MySQL: true})
	if err != nil {
		return "", &trace.LookupError{Err: err}
	}

	if len(branches) > 1 && s.Limit != trace.NoLimit { // MariaDB would finish each branch
		for i, sql := range branches {
			branches[i] = "(" + sql + s.LimitSQL() + ")"
		}
	}

	return trace.ChangedRowsCTE(s.Lookup, changedRowsSQL(s.Lookup, s.Rows)) + strings.Join(branches, " UNION ALL ") + s.LimitSQL(), nil
}

// ReadAffectedKeys implements trace.Conn.
func (c *documentConn) ReadAffectedKeys(ctx context.Context, s trace.Statement, each func([]source.Value)) error {
	if s.Timeout == 0 {
		return c.readAffectedKeys(ctx, &s, each)
	}

	if err := c.setTimeout(ctx, s.Timeout); err != nil {
		return err
	}
	err := c.readAffectedKeys(ctx, &s, each)
	if err != nil && !errors.Is(err, source.ErrLookupFailed) {
		return err // which closes the connection
	}
	return cmp.Or(c.setTimeout(ctx, documents.Timeout), err)
}

func (c *documentConn) setTimeout(ctx context.Context, timeout time.Duration) error {
	return c.session.Set(ctx, "setting the statement timeout", "SESSION "+c.session.Server.StatementTimeoutSetting(timeout))
}

func (c *documentConn) readAffectedKeys(ctx context.Context, s *trace.Statement, each func([]source.Value)) error {
	sql, err := affectedKeysSQL(s)
	if err != nil {
		return err
	}

	runner := &documentStatement{c: c, session: c.session}
	runner.schema, _ = source.SplitName(s.Table)

	stmt, err := runner.prepareInSchema(ctx, sql)
	if err == nil {
		err = c.session.RunOrCloseOnCancel(ctx, func() error {
			defer stmt.Close() //nolint:errcheck // it has no answer; the next use notices a broken connection

			if runner.columns, err = parseColumns(stmt); err != nil {
				return err
			}
			return runner.execute(stmt, each)
		})
	}

	if err = classifyLookupError(err); errors.Is(err, source.ErrLookupFailed) || errors.Is(err, source.ErrLocked) {
		return err
	}
	return server.Classify(err, "looking up documents of "+s.Table)
}

// WalkAffectedKeys implements trace.Conn.
func (c *documentConn) WalkAffectedKeys(ctx context.Context, w source.Walk, b *source.Batch) (source.Progress, error) {
	page, err := trace.WalkPage(sqltree.Syntax{MySQL: true}, w, changedRowsSQL(w.Lookup, w.Rows))
	if err != nil {
		return source.Progress{}, err
	}

	progress, err := c.Next(ctx, page, b)
	return progress, classifyLookupError(err)
}

// classifyLookupError returns a *trace.LookupError if the statement caused err, rather
// than the connection, a lock or the server's state.
func classifyLookupError(err error) error {
	switch serverErr, ok := errors.AsType[*mysql.MyError](err); {
	case !ok:
		return err
	case serverErr.Code == mysql.ER_LOCK_WAIT_TIMEOUT:
		return fmt.Errorf("%w: %w", source.ErrLocked, err)
	case server.IsStatementTimeout(err), isQueryError(serverErr):
		return &trace.LookupError{Slow: server.IsStatementTimeout(err), Err: serverMessage{serverErr}}
	}
	return err
}
