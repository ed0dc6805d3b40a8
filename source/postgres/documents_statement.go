package postgres

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// documentStatement implements documents.Statement.
type documentStatement struct {
	c     *documentConn
	of    source.Query
	text  documents.Text
	query string   // as its author wrote it
	key   []string // the columns of the key of a message
	kinds []source.Kind
	scope documents.Scope

	// sql returns the number of a key from 1 on, the columns of the key, and the fields. It has a parameter of type text[] for each column
	// of the key, and is prepared under name.
	sql, name string
	decoders  []pgoutput.ValueDecoder // of the columns that follow the number
	fields    []source.Field
	columns   []source.ResultColumn
}

// shapeSuffix ends the name of a second prepared statement, which returns the columns of the query and no row. The server refuses to run it
// once these columns change. sql alone would not notice a new one, because it names each column.
const shapeSuffix = "_shape"

const lockNotAvailable = "55P03"

// Prepare implements documents.Conn.
func (c *documentConn) Prepare(ctx context.Context, q source.Query) (documents.Statement, error) {
	return c.statement(ctx, q)
}

func (c *documentConn) statement(ctx context.Context, q source.Query) (*documentStatement, error) {
	t, _, err := findTable(ctx, c.conn, q.Table)
	var missing *kafkasync.Fault
	if errors.As(err, &missing) && missing.What == "there is no table "+q.Table { // its fix is about a backfill
		missing.Fix = "correct the store's table name, or create the table"
	}
	if err != nil {
		return nil, err
	}
	s := &documentStatement{c: c, of: q, name: fmt.Sprintf("documents_%.12x", sha256.Sum256([]byte(q.Table+"\x00"+q.SQL)))}
	if s.key, err = c.source.selector.Columns(q.Table, attributeNames(t.Columns), t.primaryKey()); err != nil {
		return nil, fmt.Errorf("choosing the key of %s: %w", q.Table, err)
	}
	from := t.quoted()
	if q.SQL == "" {
		q.SQL = "SELECT * FROM " + from
	}
	if s.text, err = documents.Parse(q, documents.Postgres); err != nil {
		return nil, err
	}
	s.query = s.text.SQL
	if err := s.prepare(ctx, from); err != nil {
		return nil, s.fault(err)
	}
	if err := s.Run(ctx, nil, nil); err != nil { // privileges are checked only when a statement runs
		var failed *documents.RowError
		if errors.As(err, &failed) && !failed.Slow { // without any row
			return nil, documents.Mistake(s.of, -1, failed.Err)
		}
		return nil, err
	}
	if err := s.scopeChildren(ctx, t); err != nil {
		return nil, s.fault(err)
	}
	return s, nil
}

// prepare makes the two statements.
func (s *documentStatement) prepare(ctx context.Context, table string) error {
	conn := s.c.conn.PgConn()
	// The query comes alone first, so that the words and the place of a mistake are about it.
	var refused *pgconn.PgError
	if _, err := conn.Prepare(ctx, "", s.query, nil); errors.As(err, &refused) && refused.Position > 0 && refused.Code != lockNotAvailable {
		characters := []rune(s.query)
		return documents.Mistake(s.of, len(string(characters[:min(int(refused.Position)-1, len(characters))])), serverWords{refused})
	} else if err != nil {
		return err
	}
	for _, name := range []string{s.name, s.name + shapeSuffix} {
		if err := conn.Deallocate(ctx, name); err != nil {
			return err
		}
	}
	shape, err := conn.Prepare(ctx, s.name+shapeSuffix, "SELECT * FROM ("+s.query+") q LIMIT 0", nil)
	if err != nil {
		return err
	}
	if len(shape.ParamOIDs) > 0 {
		return documents.Mistake(s.of, -1, errors.New("the query has a parameter such as $1, which is not allowed. Remove the id filter, "+
			"because kafkasync adds its own. To filter a subquery, write id IN (42 /*ids*/); kafkasync replaces 42 with the ids that it loads"))
	}
	places, err := s.findKey(ctx, table, shape.Fields)
	if err != nil {
		return err
	}
	types, err := describeTypes(ctx, s.c.conn, shape.Fields)
	if err != nil {
		return err
	}
	s.wrap(shape.Fields, types, places)
	_, err = conn.Prepare(ctx, s.name, s.sql, nil)
	return err
}

// findKey returns the places of the key's columns among those of the query, and sets their kinds.
func (s *documentStatement) findKey(ctx context.Context, table string, columns []pgconn.FieldDescription) ([]int, error) {
	names, list := make([]string, len(columns)), make([]string, len(s.key))
	for i, f := range columns {
		names[i] = f.Name
	}
	places, err := documents.KeyPlaces(s.of, names, s.key)
	if err != nil {
		return nil, err
	}
	for i, name := range s.key {
		list[i] = quoteName(name)
	}
	keysSQL := "SELECT " + strings.Join(list, ", ") + " FROM " + table
	own, err := s.c.conn.PgConn().Prepare(ctx, "", keysSQL, nil)
	if err != nil {
		return nil, err
	}
	for i, f := range own.Fields {
		if printedLike(f.DataTypeOID) != printedLike(columns[places[i]].DataTypeOID) {
			return nil, documents.Converted(s.of, f.Name)
		}
		if c := columns[places[i]]; c.TableOID != f.TableOID || c.TableAttributeNumber != f.TableAttributeNumber {
			s.scope.KeysSQL = keysSQL
		}
		s.kinds = append(s.kinds, pgoutput.KindOf(f.DataTypeOID))
	}
	return places, nil
}

// printedLike returns the same type for all whose equal values are printed alike. A join or a UNION may turn one into another.
func printedLike(oid uint32) uint32 {
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID:
		return pgtype.Int8OID
	case pgtype.VarcharOID:
		return pgtype.TextOID
	}
	return oid
}

// columnType is the type of a column of a result. For a domain, that is its base type.
type columnType struct {
	Name    string // without a length, to which a cast would cut a value
	Nested  bool   // an array or a row, which the server turns into JSON
	Element uint32 // the type of an array's elements; 0 for any other type
}

const describeTypesSQL = `SELECT format_type(t.oid, -1), t.typcategory IN ('A', 'C') OR t.oid IN ('record'::regtype, 'record[]'::regtype),
		coalesce((SELECT coalesce(nullif(e.typbasetype, 0), e.oid) FROM pg_type e
			WHERE e.oid = t.typelem AND t.typcategory = 'A' AND e.typcategory NOT IN ('A', 'C', 'P')), 0)
	FROM unnest($1::oid[]) WITH ORDINALITY c (oid, n) JOIN pg_type t ON t.oid = c.oid ORDER BY c.n`

func describeTypes(ctx context.Context, conn *pgx.Conn, columns []pgconn.FieldDescription) ([]columnType, error) {
	oids := make([]uint32, len(columns))
	for i, f := range columns {
		oids[i] = f.DataTypeOID
	}
	rows, err := conn.Query(ctx, describeTypesSQL, oids)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[columnType])
}

// wrap puts the statement around the query.
func (s *documentStatement) wrap(columns []pgconn.FieldDescription, types []columnType, places []int) {
	var list, arrays, parts, asked, same []string
	for i, at := range places {
		part, column := "k"+strconv.Itoa(i), quoteName(s.key[i])
		arrays, parts = append(arrays, fmt.Sprintf("$%d::text[]", i+1)), append(parts, part)
		asked = append(asked, "kafkasync_keys."+part+"::"+types[at].Name)
		same = append(same, fmt.Sprintf("q.%s::%s = %s", column, types[at].Name, asked[i])) // a domain over an enum has no = of its own
		list, s.decoders = append(list, "d."+column), append(s.decoders, pgoutput.TextDecoder(columns[at].DataTypeOID))
	}
	for i, f := range columns {
		column, field := "d."+quoteName(f.Name), source.Field{Name: f.Name}
		switch {
		case types[i].Nested:
			column, field.As = "to_json("+column+")", source.JSON
		case f.DataTypeOID == pgtype.JSONOID, f.DataTypeOID == pgtype.JSONBOID:
			field.As = source.JSON
		case f.DataTypeOID == pgtype.NumericOID:
			field.As = source.Decimal
		}
		list, s.fields, s.decoders = append(list, column), append(s.fields, field), append(s.decoders, pgoutput.TextDecoder(f.DataTypeOID))
		s.columns = append(s.columns, source.ResultColumn{Name: f.Name, Type: resultType(f, types[i]), Key: slices.Contains(places, i)})
	}
	// One key at a time is a constant to the planner, which then uses indexes also within subqueries and aggregates. OFFSET 0 keeps it from
	// turning the whole into a join, which would read their tables.
	s.sql = fmt.Sprintf("SELECT kafkasync_keys.n, %s FROM unnest(%s) WITH ORDINALITY kafkasync_keys (%s, n) CROSS JOIN LATERAL (SELECT * FROM (%s) q WHERE %s OFFSET 0) d",
		strings.Join(list, ", "), strings.Join(arrays, ", "), strings.Join(parts, ", "), s.text.With("("+strings.Join(asked, ", ")+")"), strings.Join(same, " AND "))
}

// Kinds implements documents.Statement.
func (s *documentStatement) Kinds() []source.Kind { return s.kinds }

// Run implements documents.Statement. Both statements take one round trip, and no ALTER TABLE comes between them: they share a transaction.
func (s *documentStatement) Run(ctx context.Context, keys []documents.Key, found func(int, []source.Field)) error {
	arrays := make([][]byte, len(s.key))
	for i := range arrays {
		arrays[i] = textArray(keys, i)
	}
	var batch pgconn.Batch
	batch.ExecPrepared(s.name+shapeSuffix, nil, nil, nil)
	batch.ExecPrepared(s.name, arrays, nil, nil)
	results := s.c.conn.PgConn().ExecBatch(ctx, &batch)
	var unread error
	for results.NextResult() {
		rows := results.ResultReader()
		for unread == nil && rows.NextRow() {
			unread = s.read(rows.Values(), keys, found)
		}
		_, _ = rows.Close() // results has the error, too
	}
	if err := results.Close(); err != nil {
		return s.runFault(err)
	}
	return unread
}

// read passes a row on to found, if it is that of its key.
func (s *documentStatement) read(row [][]byte, keys []documents.Key, found func(int, []source.Field)) error {
	n, err := strconv.Atoi(string(row[0]))
	if err != nil || n < 1 || n > len(keys) {
		return fmt.Errorf("reading documents: the server returned a row for key number %q, which is not one of the %d requested keys", row[0], len(keys))
	}
	if s.c.row.Size() > source.MaxBatchBytes {
		s.c.row = source.Batch{} // one large document does not keep its memory
	}
	s.c.row.Reset()
	for i, text := range row[1:] {
		value := source.Value{Kind: source.Null}
		if text != nil {
			if value, err = s.decoders[i](&s.c.row, text); err != nil {
				return &documents.RowError{Err: err}
			}
		}
		if i >= len(s.key) {
			s.fields[i-len(s.key)].Value = value
		} else if !documents.Same(value, keys[n-1][i]) {
			return nil
		}
	}
	found(n-1, s.fields)
	return nil
}

// textArray returns one column of the keys as a value of type text[].
func textArray(keys []documents.Key, column int) []byte {
	array := append(make([]byte, 0, 2+16*len(keys)), '{')
	for n, key := range keys {
		if n > 0 {
			array = append(array, ',')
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

// runFault is fault for a statement that has run, and may have met a row that it fails on.
func (s *documentStatement) runFault(err error) error {
	var refused *pgconn.PgError
	if !errors.As(err, &refused) || refused.SeverityUnlocalized != "ERROR" {
		return s.fault(err)
	}
	// Several rows for a subquery, a bad value, the check of a domain, four classes of errors in functions, a value that is too large, and
	// the code with which extensions such as PostGIS refuse a value.
	ofValues := []string{"21", "22", "23", "2F", "38", "39", "P0", "54000", "XX000"}
	const canceled = "57014"
	if refused.Code == canceled || slices.ContainsFunc(ofValues, func(class string) bool { return strings.HasPrefix(refused.Code, class) }) {
		return &documents.RowError{Slow: refused.Code == canceled, Err: serverWords{refused}}
	}
	return s.fault(err)
}

// fault blames the query for an error, unless the server or the connection has caused it.
func (s *documentStatement) fault(err error) error {
	var refused *pgconn.PgError
	if errors.As(err, new(*source.QueryError)) {
		return err
	}
	if errors.As(err, &refused) {
		const unsupported, writes, noSchema = "0A000", "25006", "3F000"
		switch code := refused.Code; {
		case code == lockNotAvailable:
			return documents.Locked(s.of)
		case strings.HasPrefix(code, syntaxOrAccess), code == unsupported, code == writes, code == noSchema:
			return documents.Mistake(s.of, -1, serverWords{refused})
		}
	}
	return classify(err, "loading documents of "+s.of.Table)
}

// serverWords prints an error of the server with its hint, and without its code.
type serverWords struct{ err *pgconn.PgError } //nolint:errname // a wrapper, named after its effect

func (e serverWords) Error() string {
	if e.err.Hint == "" {
		return joinLines(e.err.Message)
	}
	return joinLines(e.err.Message + " (" + e.err.Hint + ")")
}

func (e serverWords) Unwrap() error { return e.err }
