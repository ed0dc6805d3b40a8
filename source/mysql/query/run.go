package query

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
	"github.com/kafkasync/kafkasync/source/mysql/server"
)

// prepareInSchema prepares a statement in the schema of the table.
func (s *documentStatement) prepareInSchema(ctx context.Context, sql string) (stmt *client.Stmt, err error) {
	conn := s.session.Conn
	err = s.session.RunOrCloseOnCancel(ctx, func() error {
		if err := conn.UseDB(s.schema); err != nil { // no round trip if the schema is unchanged
			return err
		}
		stmt, err = conn.Prepare(sql)
		return err
	})

	return stmt, err
}

// resultColumns returns the columns of a statement, without running it.
func (s *documentStatement) resultColumns(ctx context.Context, sql string) ([]mysql.Field, error) {
	stmt, err := s.prepareInSchema(ctx, sql)
	if err != nil {
		return nil, err
	}

	if stmt.ParamNum() > 0 {
		return nil, documents.InvalidQueryFault(s.spec, -1, errors.New("the query has a parameter (?), which is not allowed. Remove the id filter, "+
			"because kafkasync adds its own. To filter a subquery, write id IN (42 /*ids*/); kafkasync replaces 42 with the ids that it loads"))
	}

	columns, err := parseColumns(stmt)
	if err != nil {
		return nil, err
	}

	return columns, stmt.Close()
}

func parseColumns(stmt *client.Stmt) ([]mysql.Field, error) {
	columns := make([]mysql.Field, len(stmt.RawColumnFields))
	for i, raw := range stmt.RawColumnFields {
		if err := columns[i].Parse(raw); err != nil {
			return nil, err
		}
	}

	return columns, nil
}

func fieldNames(columns []mysql.Field) []string {
	return slicesx.Map(columns, func(f mysql.Field) string { return string(f.Name) })
}

// Run implements documents.Statement.
func (s *documentStatement) Run(ctx context.Context, keys []documents.Key, _ []source.Commit, found func(int, []source.Field)) error {
	sql, err := s.sqlForKeys(keys)
	if err != nil {
		return err
	}

	stmt, err := s.prepareInSchema(ctx, sql)
	if err != nil {
		return s.classifyRunError(err)
	}

	limit := source.RowLimitOf(ctx)
	s.c.packet.Limit = limit

	asked := newKeyIndex(keys)
	var unusable error
	err = s.session.RunOrCloseOnCancel(ctx, func() error {
		err := s.execute(stmt, func(row []source.Value) {
			if unusable == nil {
				unusable = s.emitRowIfKeyRequested(row, asked, found)
			}
		})

		_ = stmt.Close() // COM_STMT_CLOSE has no response; the next use detects a broken connection
		return err
	})

	switch {
	case errors.Is(err, limit.Exceeded):
		return limit.Exceeded
	case err != nil:
		return s.classifyRunError(err)
	}
	return unusable
}

// execute is like session.ExecutePrepared, but takes the column types from the result set. An
// expression's type at execution can differ from the type that was reported for the prepared
// statement.
func (s *documentStatement) execute(stmt *client.Stmt, each func([]source.Value)) error {
	conn := s.session.Conn
	packet := &s.c.packet

	if err := server.SendExecute(conn, stmt); err != nil {
		return err
	}

	result, err := s.readColumns()
	if err != nil {
		return err
	}

	return packet.ReadRows(conn, func(raw []byte) error {
		row, _, err := result.DecodeRow(&s.c.buffer, raw, len(s.columns))
		if err == nil {
			each(row)
		}
		if len(raw) > source.MaxBatchBytes {
			s.forgetRow()
		}
		return err
	})
}

// forgetRow drops all references to a large row, which an idle connection would otherwise keep.
func (s *documentStatement) forgetRow() {
	s.c.buffer = rows.Buffer{}
	for i := range s.fields {
		s.fields[i].Value = source.Value{}
	}
}

// readColumns reads the column definitions at the start of a result set. It fails if they no longer
// match the query's columns.
func (s *documentStatement) readColumns() (*rows.SelectRowDecoder, error) {
	conn := s.session.Conn
	packet := &s.c.packet

	if err := packet.ReadPacket(conn); err != nil {
		return nil, err
	}
	if n, _, _ := mysql.LengthEncodedInt(packet.Bytes); n != uint64(len(s.columns)) {
		return nil, rows.ErrAltered
	}

	result := rows.NewSelectRowDecoder(fieldNames(s.columns), nil)
	for i := range s.columns {
		var f mysql.Field
		if err := packet.ReadPacket(conn); err != nil {
			return nil, err
		}
		if err := f.Parse(packet.Bytes); err != nil {
			return nil, err
		}

		was := &s.columns[i]
		dataType := "text"
		switch {
		case string(f.Name) != string(was.Name), wireTypeOf(&f) != wireTypeOf(was), (f.Type == mysql.MYSQL_TYPE_JSON) != (was.Type == mysql.MYSQL_TYPE_JSON):
			return nil, rows.ErrAltered
		case f.Type == mysql.MYSQL_TYPE_JSON:
			dataType = "json"
		case wireTypeOf(&f) == sentBinary:
			dataType = "blob"
		case f.Flag&(mysql.ENUM_FLAG|mysql.SET_FLAG) != 0:
			dataType = "enum"
		}

		const maxDigits = 6 // fractional seconds; an expression may report more
		f.Decimal = min(f.Decimal, maxDigits)
		if err := result.AddColumn(&f, dataType); err != nil {
			return nil, fmt.Errorf("column %s: %w", f.Name, err)
		}
	}

	return result, nil
}

// emitRowIfKeyRequested passes a row to found if its key matches a requested key byte for byte.
// With a case-insensitive collation, a query for the key "Bob" also returns the row "bob".
func (s *documentStatement) emitRowIfKeyRequested(row []source.Value, asked *keyIndex, found func(int, []source.Field)) error {
	asked.buffer = asked.buffer[:0]
	for _, at := range s.keyIndexes {
		if row[at].Kind == source.Null {
			return nil
		}
		asked.appendKeyColumn(row[at])
	}

	n := asked.find(asked.buffer)
	if n < 0 {
		return nil
	}

	for i := range s.fields {
		f := &s.fields[i]
		f.Value = row[i]
		if f.As == source.JSON && f.Value.Kind != source.Null && s.session.MariaDB && !json.Valid(f.Value.Bytes) {
			// MariaDB accepts text as JSON that other parsers reject.
			return &documents.RowError{Err: fmt.Errorf("column %s does not contain valid JSON", f.Name)}
		}
	}

	fields := s.fields
	if s.spec.Exact {
		fields = s.fieldsInPostgresFormat()
	}

	for ; n >= 0; n = asked.prevDuplicate[n] {
		found(n, fields)
	}

	return nil
}

// classifyRunError is like classifyError, but returns a RowError if a key or a row may be the cause.
func (s *documentStatement) classifyRunError(err error) error {
	if isOtherServer(err) {
		return documents.OtherServerFault()
	}

	serverErr, ok := errors.AsType[*mysql.MyError](err)
	slow := server.IsStatementTimeout(err)
	if !ok || !slow && concernsSession(serverErr) {
		return s.classifyError(err)
	}
	return &documents.RowError{Slow: slow, Err: serverMessage{serverErr}, ForAll: s.classifyError(err)}
}

// concernsSession reports whether an error is one of the connection, a lock or a privilege.
func concernsSession(serverErr *mysql.MyError) bool {
	// A proxy reports the loss of its server with the codes of a client, or with its own.
	const firstOfClient, lastOfClient, firstOfProxySQL, lastOfProxySQL = 2000, 2999, 9000, 9999
	code := serverErr.Code
	isOfProxy := code >= firstOfClient && code <= lastOfClient || code >= firstOfProxySQL && code <= lastOfProxySQL

	// The SQLSTATE classes are 08 (connection), 25 (read-only), 28 (login), 40 (deadlock), 70 (KILL).
	return isOfProxy || slices.Contains([]string{"08", "25", "28", "40", "70"}, sqlStateClass(serverErr)) ||
		server.HasErrorCode(serverErr, mysql.ER_LOCK_WAIT_TIMEOUT, mysql.ER_TABLE_DEF_CHANGED, mysql.ER_NEED_REPREPARE,
			mysql.ER_DBACCESS_DENIED_ERROR, mysql.ER_TABLEACCESS_DENIED_ERROR, mysql.ER_COLUMNACCESS_DENIED_ERROR,
			mysql.ER_PROCACCESS_DENIED_ERROR, mysql.ER_SPECIFIC_ACCESS_DENIED_ERROR)
}

// sqlStateClass returns the first two characters of an SQLSTATE.
func sqlStateClass(serverErr *mysql.MyError) string {
	return serverErr.State[:min(2, len(serverErr.State))]
}

// Classify reports err as a fault in the user's query, unless the server or the connection
// caused it.
func (s *documentStatement) classifyError(err error) error {
	var serverErr *mysql.MyError
	switch {
	case errors.As(err, new(*source.QueryError)):
		return err
	case server.HasErrorCode(err, mysql.ER_LOCK_WAIT_TIMEOUT):
		return documents.TableLockedFault(s.spec)
	case errors.As(err, &serverErr) && isQueryError(serverErr):
		return documents.InvalidQueryFault(s.spec, -1, serverMessage{serverErr})
	}

	return server.Classify(err, "loading documents of "+s.spec.Table)
}

// isQueryError reports whether the statement itself caused an error. Most errors share the generic
// SQLSTATE class HY, so any error counts unless it is known to have another cause.
func isQueryError(serverErr *mysql.MyError) bool {
	// The SQLSTATE classes are 08 (connection error), 40 (deadlock) and 70 (interrupted by KILL).
	return !slices.Contains([]string{"08", "40", "70"}, sqlStateClass(serverErr)) && !server.IsStatementTimeout(serverErr) &&
		!server.HasErrorCode(serverErr, mysql.ER_LOCK_WAIT_TIMEOUT, mysql.ER_TABLE_DEF_CHANGED, mysql.ER_NEED_REPREPARE, mysql.ER_MAX_PREPARED_STMT_COUNT_REACHED, mysql.ER_OUTOFMEMORY,
			mysql.ER_OUT_OF_RESOURCES, mysql.ER_DISK_FULL, mysql.ER_RECORD_FILE_FULL, mysql.ER_ERROR_ON_WRITE, mysql.ER_GET_ERRNO)
}

var (
	nearText      = regexp.MustCompile(`(?s)near '(.*?)(?:\.\.\.)?' at line (\d+)$`)
	unknownColumn = regexp.MustCompile(`^Unknown column '([^']+)'`)
)

// errorOffset returns the offset of an error in a query, or -1. It searches the query for what the
// error message quotes: the text after a syntax error, or the name of an unknown column.
func errorOffset(serverErr *mysql.MyError, query string) int {
	if near := nearText.FindStringSubmatch(serverErr.Message); near != nil {
		if strings.HasSuffix(query, near[1]) {
			return len(query) - len(near[1])
		}
		return strings.Index(query, near[1])
	}

	if column := unknownColumn.FindStringSubmatch(serverErr.Message); column != nil {
		if found := regexp.MustCompile(`\b`+regexp.QuoteMeta(strings.ToValidUTF8(column[1], ""))+`\b`).FindAllStringIndex(query, 2); len(found) == 1 {
			return found[0][0]
		}
	}

	return -1
}

// serverMessage formats a server error on one line, without its code.
type serverMessage struct{ err *mysql.MyError } //nolint:errname // a wrapper, named after its effect

func (m serverMessage) Error() string { return strings.Join(strings.Fields(m.err.Message), " ") }

func (m serverMessage) Unwrap() error { return m.err }
