package query

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
)

// Run implements documents.Statement. It executes two statements: the first fails if the query's
// columns have changed, and the second loads the documents. They share one round trip and one
// transaction, so no ALTER TABLE can come between them.
func (s *documentStatement) Run(ctx context.Context, keys []documents.Key, commits []source.Commit, found func(int, []source.Field)) error {
	arrays := make([][]byte, len(s.key))
	for i := range arrays {
		arrays[i] = encodeTextArray(keys, i)
	}

	// The client closes the connection at a larger row.
	limit := source.RowLimitOf(ctx)
	frontend := s.conn.PgConn().Frontend()
	frontend.SetMaxBodyLen(limit.Bytes)
	defer frontend.SetMaxBodyLen(source.MaxRowBytes)

	results, err := execGuarded(ctx, s.conn, commits, func(batch *pgconn.Batch) {
		if s.timeout > 0 {
			batch.ExecParams(fmt.Sprintf(localTimeoutSQL, s.timeout.Milliseconds()), nil, nil, nil, nil)
		}

		if s.lent {
			batch.ExecParams(s.shapeSQL(), nil, nil, nil, nil)
		} else {
			batch.ExecPrepared(s.name+shapeSuffix, nil, nil, nil)
		}

		switch {
		case s.indexed:
			batch.ExecPrepared(s.name+indexPlanSuffix, arrays, nil, nil)
		case s.parseEachRun, s.lent:
			batch.ExecParams(s.sql, arrays, nil, nil, nil)
		default:
			batch.ExecPrepared(s.name, arrays, nil, nil)
		}
	})
	if err != nil {
		return s.classifyError(err)
	}

	if s.timeout > 0 && results.NextResult() {
		_, _ = results.ResultReader().Close() // results.Close returns the same error
	}

	var readErr error
	for first := true; results.NextResult(); first = false {
		rows := results.ResultReader()
		if first && s.lent {
			readErr = s.requireColumns(rows.FieldDescriptions())
		}
		for readErr == nil && rows.NextRow() {
			readErr = s.emitRowIfKeyMatches(rows.Values(), keys, found)
			s.forgetRow(rows.Values())
		}
		_, _ = rows.Close() // results.Close returns the same error
	}

	switch err := results.Close(); {
	case errors.As(err, new(*pgproto3.ExceededMaxBodyLenErr)):
		return limit.Exceeded
	case err != nil:
		return s.classifyRunError(err)
	}
	return readErr
}

// forgetRow drops all references to a row, or an idle connection would keep a large one.
func (s *documentStatement) forgetRow(row [][]byte) {
	clear(row)
	s.row.Reset()
	for i := range s.fields {
		s.fields[i].Value = source.Value{}
	}
}

// emitRowIfKeyMatches decodes a row and passes it to found, unless its key differs from the
// requested key.
func (s *documentStatement) emitRowIfKeyMatches(row [][]byte, keys []documents.Key, found func(int, []source.Field)) error {
	n, err := strconv.Atoi(string(row[0]))
	if err != nil || n < 1 || n > len(keys) {
		return fmt.Errorf("reading documents: the server returned a row for key number %q, which is not one of the %d requested keys", row[0], len(keys))
	}

	for i, part := range s.keyParts {
		if value, err := s.decodeValue(part.decode, row[part.at]); err != nil || !documents.ValuesHaveSameText(value, keys[n-1][i]) {
			return err
		}
	}

	for i, decode := range s.decoders {
		if s.fields[i].Value, err = s.decodeValue(decode, row[1+i]); err != nil {
			return err
		}
	}

	found(n-1, s.fields)
	return nil
}

func (s *documentStatement) decodeValue(decode pgoutput.ValueDecoder, text []byte) (source.Value, error) {
	if text == nil {
		return source.Value{Kind: source.Null}, nil
	}

	value, err := decode(s.row, text)
	if err != nil {
		return value, &documents.RowError{Err: err}
	}
	return value, nil
}

// encodeTextArray returns one column of the keys as a value of type text[].
func encodeTextArray(keys []documents.Key, column int) []byte {
	array := append(make([]byte, 0, 2+16*len(keys)), '{')
	for n, key := range keys {
		if n > 0 {
			array = append(array, ',')
		}
		if key[column].Kind == source.Null {
			array = append(array, "NULL"...)
			continue
		}

		array = append(array, '"')
		if v := key[column]; v.Kind == source.Binary {
			array = hex.AppendEncode(append(array, `\\x`...), v.Bytes)
		} else {
			for _, c := range v.Bytes {
				if c == '"' || c == '\\' {
					array = append(array, '\\')
				}
				array = append(array, c)
			}
		}
		array = append(array, '"')
	}
	return append(array, '}')
}

// classifyRunError is like classifyError, but returns a RowError if a row may be the cause.
func (s *documentStatement) classifyRunError(err error) error {
	if isOtherServer(err) {
		return documents.OtherServerFault()
	}

	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refused.SeverityUnlocalized != "ERROR" || concernsSession(refused) {
		return s.classifyError(err)
	}

	const canceled = "57014"
	return &documents.RowError{Slow: refused.Code == canceled, Err: serverMessage{refused}, ForAll: s.classifyError(err)}
}

// concernsSession reports whether an error is one of the connection, a lock or a privilege.
func concernsSession(refused *pgconn.PgError) bool {
	// In order: the connection, a read-only transaction, a pooler that has lost the prepared
	// statement, a deadlock or a conflict with recovery, a lock timeout, and a privilege.
	prefixes := []string{"08", "25", "26", "40", lockNotAvailable, "42501"}
	return server.IsLockTableFull(refused) ||
		slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(refused.Code, prefix) })
}

// classifyError reports err as a fault in the user's query, unless the server or the connection
// caused it.
func (s *documentStatement) classifyError(err error) error {
	if errors.As(err, new(*source.QueryError)) {
		return err
	}

	if refused, ok := errors.AsType[*pgconn.PgError](err); ok {
		const unsupported, writes, noSchema = "0A000", "25006", "3F000"
		switch code := refused.Code; {
		case code == lockNotAvailable:
			return documents.TableLockedFault(s.spec)
		case strings.HasPrefix(code, server.SyntaxOrAccessErrorClass), code == unsupported, code == writes, code == noSchema:
			return documents.InvalidQueryFault(s.spec, -1, serverMessage{refused})
		}
	}
	return server.Classify(err, "loading documents of "+s.spec.Table)
}

// serverMessage formats a server error with its hint and without its SQLSTATE.
type serverMessage struct{ err *pgconn.PgError } //nolint:errname // a wrapper, named after its effect

func (m serverMessage) Error() string {
	if m.err.Hint == "" {
		return server.JoinLines(m.err.Message)
	}
	return server.JoinLines(m.err.Message + " (" + m.err.Hint + ")")
}

func (m serverMessage) Unwrap() error { return m.err }
