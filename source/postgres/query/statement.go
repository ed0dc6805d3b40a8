package query

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/postgres/catalog"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
	"github.com/kafkasync/kafkasync/source/postgres/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// documentStatement implements documents.Statement.
type documentStatement struct {
	conn  *pgx.Conn
	row   *source.Batch // holds the values of one document; shared by the statements of conn
	spec  source.Query
	text  documents.QueryTemplate
	key   []string // the columns of the Kafka message key
	kinds []source.Kind
	scope documents.MainTableFilter

	pinSQL string // of conn

	// The next two fields are the text and the name of the prepared statement. The statement takes
	// the requested keys as one text[] parameter per key column. Each result row holds the 1-based
	// index of its key in those arrays, the document fields, and the key columns whose field is
	// converted.
	sql, name string
	decoders  []pgoutput.ValueDecoder // for the document fields
	keyParts  []keyPart
	fields    []source.Field
	columns   []source.ResultColumn

	// parseEachRun is set if the query may have a literal such as 'now'. In the prepared statement,
	// that literal would keep the time at which the statement was prepared.
	parseEachRun bool

	perKeySQL func(documents.QueryTemplate) string // builds sql
	lent      bool                                 // the server has not prepared it: see Lend

	indexPlan *indexPlan    // shared with the statement's copies
	indexed   bool          // this copy runs the index plan
	timeout   time.Duration // of this copy; 0 for that of the session

	// What the statement was built from: see Renew.
	tableVersion string
	shape        []pgconn.FieldDescription
}

// keyPart is a key column in a result row.
type keyPart struct {
	at     int
	decode pgoutput.ValueDecoder
}

// shapeSuffix ends the name of a second prepared statement, which detects changes to the query's
// columns. That statement selects all columns and no rows, and the server refuses to run it once
// the columns change. The main statement would not notice a new column, because it lists columns by
// name.
const shapeSuffix = "_shape"

const lockNotAvailable = "55P03"

// Prepare implements documents.Conn.
func (c *documentConn) Prepare(ctx context.Context, q source.Query) (documents.Statement, error) {
	return c.prepareStatement(ctx, q)
}

func (c *documentConn) prepareStatement(ctx context.Context, q source.Query) (*documentStatement, error) {
	// Read first, so that Renew notices DDL that runs meanwhile.
	version := readTableVersion(c.conn.PgConn().ExecParams(ctx, tableVersionSQL, tableVersionArgs(q.Table), nil, nil, nil))
	t, err := catalog.Find(ctx, c.conn, q.Table, "correct the store's table name, or create the table")
	if err != nil {
		return nil, err
	}

	// The statement of a tenant replaces that of the last tenant with the same shape.
	identity := fmt.Append(nil, cmp.Or(q.Shape, q.Table+"\x00"+q.SQL), q.Exact)
	s := &documentStatement{conn: c.conn, row: &c.row, spec: q, tableVersion: version, name: fmt.Sprintf("documents_%.12x", sha256.Sum256(identity))}
	s.indexPlan = &indexPlan{}
	s.pinSQL = c.pinSQL
	if s.key, err = c.selector.WantedColumns(q.Table, t.ColumnNames(), t.DefaultKey(c.selector)); err != nil {
		return nil, fmt.Errorf("choosing the key of %s: %w", q.Table, err)
	}

	from := quoteName(t.Schema, t.Rel)
	q.SQL = cmp.Or(q.SQL, "SELECT * FROM "+from)
	if s.text, err = documents.ParseQueryTemplate(q, sqltree.Syntax{}); err != nil {
		return nil, err
	}
	s.parseEachRun = sqltree.MayHaveRelativeTime(s.text.SQL)

	if err := s.prepare(ctx, from); err != nil {
		return nil, s.classifyError(err)
	}

	// Run the statement once with no keys, because the server checks privileges only at execution.
	if err := s.Run(ctx, nil, nil, nil); err != nil {
		if failed, ok := errors.AsType[*documents.RowError](err); ok && !failed.Slow { // no rows were read
			return nil, failed.OfAllRows(s.spec)
		}
		return nil, err
	}

	if err := s.excludeUnreadChildTables(ctx, t); err != nil {
		return nil, s.classifyError(err)
	}
	return s, nil
}

// prepare prepares two statements: the one that loads documents by key, and one that detects a
// change of the query's columns (see shapeSuffix).
func (s *documentStatement) prepare(ctx context.Context, table string) error {
	conn := s.conn.PgConn()

	// Prepare the bare query first, so that the message and position of an error refer to the
	// user's text.
	var refused *pgconn.PgError
	if _, err := conn.Prepare(ctx, "", s.text.SQL, nil); errors.As(err, &refused) && refused.Position > 0 && refused.Code != lockNotAvailable {
		characters := []rune(s.text.SQL)
		return documents.InvalidQueryFault(s.spec, len(string(characters[:min(int(refused.Position)-1, len(characters))])), serverMessage{refused})
	} else if err != nil {
		return err
	}

	for _, name := range []string{s.name, s.name + shapeSuffix} {
		if err := conn.Deallocate(ctx, name); err != nil {
			return err
		}
	}

	shape, err := conn.Prepare(ctx, s.name+shapeSuffix, s.shapeSQL(), nil)
	if err != nil {
		return err
	}
	s.shape = shape.Fields
	if len(shape.ParamOIDs) > 0 {
		return documents.InvalidQueryFault(s.spec, -1, errors.New("the query has a parameter such as $1, which is not allowed. Remove the id filter, "+
			"because kafkasync adds its own. To filter a subquery, write id IN (42 /*ids*/); kafkasync replaces 42 with the ids that it loads"))
	}

	keyIndexes, err := s.bindKeyColumns(ctx, table, shape.Fields)
	if err != nil {
		return err
	}
	types, err := describeTypes(ctx, s.conn, shape.Fields)
	if err != nil {
		return err
	}

	s.buildPerKeySQL(shape.Fields, types, keyIndexes)
	_, err = conn.Prepare(ctx, s.name, s.sql, nil)
	return err
}

// bindKeyColumns sets the kinds of the key columns and the query that lists all keys. It returns
// the indexes of the key columns in the query's result.
func (s *documentStatement) bindKeyColumns(ctx context.Context, table string, columns []pgconn.FieldDescription) ([]int, error) {
	names := slicesx.Map(columns, func(f pgconn.FieldDescription) string { return f.Name })
	keyIndexes, err := documents.KeyColumnIndexes(s.spec, names, s.key)
	if err != nil {
		return nil, err
	}

	s.scope.KeyListSQL = strings.Join(slicesx.Map(s.key, func(name string) string { return quoteName(name) }), ", ")
	s.scope.KeysSQL = "SELECT " + s.scope.KeyListSQL + " FROM " + table
	own, err := s.conn.PgConn().Prepare(ctx, "", s.scope.KeysSQL, nil)
	if err != nil {
		return nil, err
	}

	for i, f := range own.Fields {
		if canonicalType(f.DataTypeOID) != canonicalType(columns[keyIndexes[i]].DataTypeOID) {
			return nil, documents.KeyTypeChangedFault(s.spec, f.Name)
		}
		if c := columns[keyIndexes[i]]; c.TableOID != f.TableOID || c.TableAttributeNumber != f.TableAttributeNumber {
			s.scope.Needed = true
		}
		s.kinds = append(s.kinds, pgoutput.KindOf(f.DataTypeOID))
	}
	return keyIndexes, nil
}

// canonicalType maps types with the same text output to one type, such as int2 and int4 to int8. A
// join or a UNION may convert between such types.
func canonicalType(oid uint32) uint32 {
	switch oid {
	case pgtype.Int2OID, pgtype.Int4OID:
		return pgtype.Int8OID
	case pgtype.VarcharOID:
		return pgtype.TextOID
	}
	return oid
}

// columnType is the type of a result column. A domain is represented by its base type.
type columnType struct {
	Name    string // without a length limit, so that casts do not truncate
	Nested  bool   // an array or a row, which the server turns into JSON
	Element uint32 // the type of an array's elements; 0 for any other type
	SQLType string // see source.ResultColumn
}

const describeTypesSQL = `SELECT format_type(t.oid, -1), t.typcategory IN ('A', 'C') OR t.oid IN ('record'::regtype, 'record[]'::regtype),
		coalesce((SELECT coalesce(nullif(e.typbasetype, 0), e.oid) FROM pg_type e
			WHERE e.oid = t.typelem AND t.typcategory = 'A' AND e.typcategory NOT IN ('A', 'C', 'P')), 0),
		CASE WHEN t.typtype = 'p' THEN 'text'
			WHEN t.typnamespace <> 'pg_catalog'::regnamespace AND pg_type_is_visible(t.oid)
			THEN t.typnamespace::regnamespace || '.' || format_type(t.oid, c.typmod) ELSE format_type(t.oid, c.typmod) END
	FROM unnest($1::oid[], $2::int[]) WITH ORDINALITY c (oid, typmod, n) JOIN pg_type t ON t.oid = c.oid ORDER BY c.n`

func describeTypes(ctx context.Context, conn *pgx.Conn, columns []pgconn.FieldDescription) ([]columnType, error) {
	oids := make([]uint32, len(columns))
	modifiers := make([]int32, len(columns))
	for i, f := range columns {
		oids[i] = f.DataTypeOID
		modifiers[i] = f.TypeModifier
	}
	return server.Collect(ctx, conn, pgx.RowToStructByPos[columnType], describeTypesSQL, oids, modifiers)
}

// buildPerKeySQL builds s.sql, which runs the query once per key, and the decoders for its result.
func (s *documentStatement) buildPerKeySQL(columns []pgconn.FieldDescription, types []columnType, keyIndexes []int) {
	var list, extra, arrays, parts, asked, same []string

	for i, at := range keyIndexes {
		part := "k" + strconv.Itoa(i)
		column := quoteName(s.key[i])
		arrays = append(arrays, fmt.Sprintf("$%d::text[]", i+1))
		parts = append(parts, part)
		asked = append(asked, "kafkasync_keys."+part+"::"+types[at].Name)

		// Cast both sides, because a domain over an enum has no = operator of its own.
		same = append(same, fmt.Sprintf("q.%s::%s = %s", column, types[at].Name, asked[i]))

		s.keyParts = append(s.keyParts, keyPart{at: 1 + at, decode: pgoutput.TextDecoder(columns[at].DataTypeOID)})
		if types[at].Nested {
			extra = append(extra, "d."+column)
			s.keyParts[i].at = len(columns) + len(extra)
		}
	}

	for i, f := range columns {
		column := "d." + quoteName(f.Name)
		decoder := pgoutput.TextDecoder(f.DataTypeOID)
		result := source.ResultColumn{Name: f.Name, Type: dataTypeOfResultColumn(f, types[i]), Key: slices.Contains(keyIndexes, i)}
		field := source.Field{Name: f.Name, Type: result.Type, Key: result.Key}

		switch {
		case s.spec.Exact:
			decoder = pgoutput.TextDecoder(pgtype.TextOID)
			result.SQLType = types[i].SQLType
			result.KeyOrder = slices.Index(keyIndexes, i) + 1
		case types[i].Nested:
			column = "to_json(" + column + ")"
			field.As = source.JSON
		case f.DataTypeOID == pgtype.JSONOID, f.DataTypeOID == pgtype.JSONBOID:
			field.As = source.JSON
		case f.DataTypeOID == pgtype.NumericOID:
			field.As = source.Decimal
		case result.Type.HasDate():
			field.As = source.Date
		case slices.Contains([]string{"geometry", "geography"}, types[i].Name[strings.LastIndexByte(types[i].Name, '.')+1:]):
			result.Spatial = true
		}

		list = append(list, column)
		s.fields = append(s.fields, field)
		s.decoders = append(s.decoders, decoder)
		s.columns = append(s.columns, result)
	}

	list = append(list, extra...)

	// In a LATERAL subquery the planner treats each key as a constant, and uses indexes even inside
	// subqueries and aggregates. OFFSET 0 stops it from flattening the subquery into a join, which
	// would scan those tables.
	s.perKeySQL = func(text documents.QueryTemplate) string {
		return fmt.Sprintf("SELECT kafkasync_keys.n, %s FROM unnest(%s) WITH ORDINALITY kafkasync_keys (%s, n) CROSS JOIN LATERAL (SELECT * FROM (%s) q WHERE %s OFFSET 0) d",
			strings.Join(list, ", "), strings.Join(arrays, ", "), strings.Join(parts, ", "), text.SubstituteIDs("("+strings.Join(asked, ", ")+")"), strings.Join(same, " AND ")) + s.pinSQL
	}
	s.sql = s.perKeySQL(s.text)
}

// KeyKinds implements documents.Statement.
func (s *documentStatement) KeyKinds() []source.Kind { return s.kinds }

// quoteName quotes an identifier in a query. Unlike server.QuoteName, it writes no Unicode escapes,
// which the tracer cannot parse.
func quoteName(parts ...string) string { return pgx.Identifier(parts).Sanitize() }
