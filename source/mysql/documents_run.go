package mysql

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/client"
	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/rows"
)

// open prepares a statement in the schema of the table.
func (s *documentStatement) open(ctx context.Context, sql string) (stmt *client.Stmt, err error) {
	conn := s.c.session.conn
	err = s.c.session.withContext(ctx, func() error {
		if err := conn.UseDB(s.schema); err != nil { // it asks the server only for another one than before
			return err
		}
		stmt, err = conn.Prepare(sql)
		return err
	})
	return stmt, err
}

// describe returns the columns of a statement, without running it.
func (s *documentStatement) describe(ctx context.Context, sql string) ([]mysql.Field, error) {
	stmt, err := s.open(ctx, sql)
	if err != nil {
		return nil, err
	}
	if stmt.ParamNum() > 0 {
		return nil, documents.Mistake(s.of, -1, errors.New("the query has a parameter (?), which is not allowed. Remove the id filter, "+
			"because kafkasync adds its own. To filter a subquery, write id IN (42 /*ids*/); kafkasync replaces 42 with the ids that it loads"))
	}
	columns := make([]mysql.Field, len(stmt.RawColumnFields))
	for i, raw := range stmt.RawColumnFields {
		if err := columns[i].Parse(raw); err != nil {
			return nil, err
		}
	}
	return columns, stmt.Close()
}

func namesOf(columns []mysql.Field) []string {
	names := make([]string, len(columns))
	for i := range columns {
		names[i] = string(columns[i].Name)
	}
	return names
}

// Run implements documents.Statement.
func (s *documentStatement) Run(ctx context.Context, keys []documents.Key, found func(int, []source.Field)) error {
	sql, err := s.sql(keys)
	if err != nil {
		return err
	}
	stmt, err := s.open(ctx, sql)
	if err != nil {
		return s.runFault(err)
	}
	asked := indexKeys(keys)
	var unusable error
	err = s.c.session.withContext(ctx, func() error {
		err := s.execute(stmt, func(row []source.Value) {
			if unusable == nil {
				unusable = s.read(row, asked, found)
			}
		})
		_ = stmt.Close() // it has no answer; the next use notices a broken connection
		return err
	})
	if err != nil {
		return s.runFault(err)
	}
	return unusable
}

// execute is session.run for a result whose types are taken from the answer itself: those of an expression can differ from what the server
// has said when it prepared the statement.
func (s *documentStatement) execute(stmt *client.Stmt, each func([]source.Value)) error {
	conn, packet := s.c.session.conn, &s.c.packet
	const header = 4
	command := binary.LittleEndian.AppendUint32(append(make([]byte, header, 16), mysql.COM_STMT_EXECUTE), stmt.ID)
	conn.ResetSequence()
	if err := conn.WritePacket(append(command, 0, 1, 0, 0, 0)); err != nil { // no cursor, once
		return err
	}
	result, err := s.readColumns()
	if err != nil {
		return err
	}
	const oldEnd = 5 // the size of the packet with which older servers end the descriptions
	for first := true; ; first = false {
		if err := packet.next(conn); err != nil {
			return err
		}
		if (*packet)[0] == mysql.EOF_HEADER {
			if first && len(*packet) == oldEnd {
				continue
			}
			return nil
		}
		row, _, err := result.Row(&s.c.buffer, (*packet)[1:], len(s.columns))
		if err != nil {
			return err
		}
		each(row)
	}
}

// readColumns reads the descriptions with which a result begins. It fails if they are not those of the query any more.
func (s *documentStatement) readColumns() (*rows.Result, error) {
	conn, packet := s.c.session.conn, &s.c.packet
	if err := packet.next(conn); err != nil {
		return nil, err
	}
	if n, _, _ := mysql.LengthEncodedInt(*packet); n != uint64(len(s.columns)) {
		return nil, rows.ErrAltered
	}
	result := rows.NewResult(namesOf(s.columns), nil)
	for i := range s.columns {
		var f mysql.Field
		if err := packet.next(conn); err != nil {
			return nil, err
		}
		if err := f.Parse([]byte(*packet)); err != nil {
			return nil, err
		}
		was, dataType := &s.columns[i], "text"
		switch {
		case string(f.Name) != string(was.Name), typeOf(&f) != typeOf(was), (f.Type == mysql.MYSQL_TYPE_JSON) != (was.Type == mysql.MYSQL_TYPE_JSON):
			return nil, rows.ErrAltered
		case f.Type == mysql.MYSQL_TYPE_JSON:
			dataType = "json"
		case typeOf(&f) == sentBinary:
			dataType = "blob"
		case f.Flag&(mysql.ENUM_FLAG|mysql.SET_FLAG) != 0:
			dataType = "enum"
		}
		const maxDigits = 6 // of a second; an expression may claim more
		f.Decimal = min(f.Decimal, maxDigits)
		if err := result.Add(&f, dataType); err != nil {
			return nil, fmt.Errorf("column %s: %w", f.Name, err)
		}
	}
	return result, nil
}

// read passes a row on to found, if its key was asked for as it is printed. The server also finds bob when it is asked for Bob.
func (s *documentStatement) read(row []source.Value, asked *keyIndex, found func(int, []source.Field)) error {
	asked.buffer = asked.buffer[:0]
	for _, at := range s.places {
		if row[at].Kind == source.Null {
			return nil
		}
		asked.add(row[at])
	}
	n := asked.find(asked.buffer)
	if n < 0 {
		return nil
	}
	for i := range s.fields {
		f := &s.fields[i]
		if f.Value = row[i]; f.As == source.JSON && f.Value.Kind != source.Null && s.c.source.mariaDB() && !json.Valid(f.Value.Bytes) {
			return &documents.RowError{Err: fmt.Errorf("column %s does not contain valid JSON", f.Name)} // MariaDB takes more for it than others do
		}
	}
	for ; n >= 0; n = asked.before[n] {
		found(n, s.fields)
	}
	return nil
}

// Errors that the library does not name.
const (
	erInvalidValue      = 1525
	erMariaDBTimeout    = 1969
	erMySQLTimeout      = 3024
	erFirstOfRegexp     = 3685
	erLastOfRegexp      = 3700
	erCannotConvert     = 3854
	erImpossibleCharset = 3988
)

// runFault is fault for a statement with keys, which may have met a key or a row that it fails on.
func (s *documentStatement) runFault(err error) error {
	var answer *mysql.MyError
	switch {
	case !errors.As(err, &answer):
	case hasCode(err, erMySQLTimeout, erMariaDBTimeout):
		return &documents.RowError{Slow: true, Err: serverWords{answer}}
	case slices.Contains([]string{"21", "22", "45"}, class(answer)), // several rows for a subquery, a bad value, SIGNAL in a function
		answer.Code >= erFirstOfRegexp && answer.Code <= erLastOfRegexp,
		hasCode(err, mysql.ER_CANT_AGGREGATE_2COLLATIONS, mysql.ER_CANT_AGGREGATE_3COLLATIONS, mysql.ER_CANT_AGGREGATE_NCOLLATIONS, mysql.ER_INVALID_CHARACTER_STRING,
			mysql.ER_OUT_OF_SORTMEMORY, mysql.ER_REGEXP_ERROR, erInvalidValue, erCannotConvert, erImpossibleCharset):
		return &documents.RowError{Err: serverWords{answer}}
	}
	return s.fault(err)
}

// class returns the first two characters of an SQLSTATE.
func class(answer *mysql.MyError) string { return answer.State[:min(2, len(answer.State))] }

// fault blames the query for an error, unless the server or the connection has caused it.
func (s *documentStatement) fault(err error) error {
	var answer *mysql.MyError
	switch {
	case errors.As(err, new(*source.QueryError)):
		return err
	case hasCode(err, mysql.ER_LOCK_WAIT_TIMEOUT):
		return documents.Locked(s.of)
	case errors.As(err, &answer) && isMistake(answer):
		return documents.Mistake(s.of, -1, serverWords{answer})
	}
	return classify(err, "loading documents of "+s.of.Table)
}

// isMistake reports whether an error is about a statement. Most errors have the general class HY, so it names those that are not.
func isMistake(answer *mysql.MyError) bool {
	return !slices.Contains([]string{"08", "40", "70"}, class(answer)) && // the connection, a deadlock, KILL
		!hasCode(answer, mysql.ER_LOCK_WAIT_TIMEOUT, mysql.ER_TABLE_DEF_CHANGED, mysql.ER_NEED_REPREPARE, mysql.ER_MAX_PREPARED_STMT_COUNT_REACHED, mysql.ER_OUTOFMEMORY,
			mysql.ER_OUT_OF_RESOURCES, mysql.ER_DISK_FULL, mysql.ER_RECORD_FILE_FULL, mysql.ER_ERROR_ON_WRITE, mysql.ER_GET_ERRNO, erMySQLTimeout)
}

var (
	nearText      = regexp.MustCompile(`(?s)near '(.*?)(?:\.\.\.)?' at line (\d+)$`)
	unknownColumn = regexp.MustCompile(`^Unknown column '([^']+)'`)
)

// placeOf returns the offset of a mistake in a query, or -1. The servers show the text that follows a syntax error, and name an unknown column.
func placeOf(answer *mysql.MyError, query string) int {
	if near := nearText.FindStringSubmatch(answer.Message); near != nil {
		if strings.HasSuffix(query, near[1]) {
			return len(query) - len(near[1])
		}
		return strings.Index(query, near[1])
	}
	if column := unknownColumn.FindStringSubmatch(answer.Message); column != nil {
		if found := regexp.MustCompile(`\b`+regexp.QuoteMeta(strings.ToValidUTF8(column[1], ""))+`\b`).FindAllStringIndex(query, 2); len(found) == 1 {
			return found[0][0]
		}
	}
	return -1
}

// serverWords prints an error of the server on one line, and without its code.
type serverWords struct{ err *mysql.MyError } //nolint:errname // a wrapper, named after its effect

func (e serverWords) Error() string { return strings.Join(strings.Fields(e.err.Message), " ") }

func (e serverWords) Unwrap() error { return e.err }
