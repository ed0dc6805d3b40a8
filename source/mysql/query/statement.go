package query

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/documents"
	"github.com/kafkasync/kafkasync/source/mysql/catalog"
	"github.com/kafkasync/kafkasync/source/mysql/server"
	"github.com/kafkasync/kafkasync/source/sqltree"
)

// documentStatement implements documents.Statement. It prepares a new statement for each run, with
// the keys as literals, because the optimizer chooses indexes by value, and a cached statement
// would not notice a new column.
type documentStatement struct {
	c       *documentConn
	session *server.Session // of c
	spec    source.Query
	schema  string // default schema of the query's tables
	text    documents.QueryTemplate
	key     []string   // columns of the message key
	types   []wireType // types of the key columns in the table

	columns    []mysql.Field // of the query
	keyIndexes []int         // indexes of the key columns in columns
	fields     []source.Field
	scope      documents.MainTableFilter

	// What the statement was built from: see Renew.
	tableVersion string
	bare         []mysql.Field // unlike columns, these name their tables
}

// Prepare implements documents.Conn.
func (c *documentConn) Prepare(ctx context.Context, q source.Query) (documents.Statement, error) {
	return c.prepareStatement(ctx, q)
}

func (c *documentConn) prepareStatement(ctx context.Context, q source.Query) (*documentStatement, error) {
	version, err := c.tableVersion(ctx, q.Table) // first, so that Renew notices DDL that runs meanwhile
	if err != nil {
		return nil, err
	}

	t, err := catalog.Load(ctx, c.session, q.Table)
	if err != nil {
		return nil, err
	}

	s := &documentStatement{c: c, session: c.session, spec: q, schema: t.Schema, tableVersion: version}
	if s.key, err = c.keys.WantedColumns(q.Table, t.ColumnNames(), t.Key()); err != nil {
		return nil, catalog.InvalidRuleFault(q.Table, err)
	}

	if err := s.resolveResultColumns(ctx, t.QuotedName); err != nil {
		return nil, s.classifyError(err)
	}
	if err := s.requireKnownZones(ctx); err != nil {
		return nil, s.classifyError(err)
	}

	return s, nil
}

// resolveResultColumns determines the query's result columns.
func (s *documentStatement) resolveResultColumns(ctx context.Context, table string) error {
	s.scope.KeyListSQL = strings.Join(server.QuoteNames(s.key), ", ")
	s.scope.KeysSQL = "SELECT " + s.scope.KeyListSQL + " FROM " + table
	own, err := s.resultColumns(ctx, s.scope.KeysSQL)
	if err != nil {
		return err
	}

	q := s.spec
	if q.SQL == "" {
		if q.SQL, err = s.wholeRowQuerySQL(ctx, table); err != nil {
			return err
		}
	}
	if s.text, err = documents.ParseQueryTemplate(q, sqltree.Syntax{MySQL: true}); err != nil {
		return err
	}

	// Prepare the bare query first, so that an error's text and offset refer to the user's SQL.
	alone, err := s.resultColumns(ctx, s.text.SQL)
	if serverErr, ok := errors.AsType[*mysql.MyError](err); ok && isQueryError(serverErr) {
		return documents.InvalidQueryFault(s.spec, errorOffset(serverErr, s.text.SQL), serverMessage{serverErr})
	} else if err != nil {
		return err
	}
	s.bare = alone

	if s.keyIndexes, err = documents.KeyColumnIndexes(s.spec, fieldNames(alone), s.key); err != nil {
		return err
	}
	if s.columns, err = s.resultColumns(ctx, "SELECT * FROM ("+s.text.SQL+") q"); err != nil {
		return err
	}

	for i := range own {
		s.types = append(s.types, wireTypeOf(&own[i]))
		if s.types[i] != wireTypeOf(&s.columns[s.keyIndexes[i]]) {
			return documents.KeyTypeChangedFault(s.spec, s.key[i])
		}
		if !isSameTableColumn(&own[i], &alone[s.keyIndexes[i]]) {
			s.scope.Needed = true
		}
	}

	return s.detectFormats(ctx)
}

// isSameTableColumn reports whether two result columns are the same column of the same table.
func isSameTableColumn(a, b *mysql.Field) bool {
	return bytes.Equal(a.Schema, b.Schema) && bytes.Equal(a.OrgTable, b.OrgTable) && bytes.Equal(a.OrgName, b.OrgName)
}

// MainTableFilter implements documents.Statement. The filter restricts the query's result to the
// keys that exist in its main table.
func (s *documentStatement) MainTableFilter() documents.MainTableFilter { return s.scope }

// wholeRowQuerySQL returns the default query, which selects the whole row. SELECT * omits
// invisible columns, such as MySQL's generated primary key, so invisible key columns are listed
// explicitly.
func (s *documentStatement) wholeRowQuerySQL(ctx context.Context, table string) (string, error) {
	visible, err := s.resultColumns(ctx, "SELECT * FROM "+table)
	hidden := slicesx.Without(s.key, fieldNames(visible)...)

	return "SELECT " + strings.Join(append([]string{"*"}, server.QuoteNames(hidden)...), ", ") + " FROM " + table, err
}

// detectFormats fills s.fields, and marks the columns that hold JSON, decimals or dates.
//
// MariaDB reports JSON columns as text, so a query tests each text column with this expression:
//
//	JSON_ARRAY(COALESCE(column, JSON_COMPACT('1')))
//
// The column is NULL in that query, so COALESCE returns the 1, converted to the column's type. The
// result is therefore [1] for a JSON column, and ["1"] for a text column.
func (s *documentStatement) detectFormats(ctx context.Context) error {
	var texts []int
	var questions []string

	for i := range s.columns {
		f := &s.columns[i]
		field := source.Field{Name: string(f.Name), Type: resultType(f), Key: slices.Contains(s.keyIndexes, i)}
		switch {
		case f.Type == mysql.MYSQL_TYPE_JSON:
			field.As = source.JSON
			field.Type = source.TypeUnknown
		case f.Type == mysql.MYSQL_TYPE_NEWDECIMAL:
			field.As = source.Decimal
		case resultType(f).HasDate():
			field.As = source.Date
		case s.session.MariaDB && wireTypeOf(f) == sentText && f.Type != mysql.MYSQL_TYPE_STRING:
			texts = append(texts, i)
			questions = append(questions, "CHAR_LENGTH(JSON_ARRAY(COALESCE(q."+server.QuoteName(field.Name)+", JSON_COMPACT('1')))) = 3")
		}
		s.fields = append(s.fields, field)
	}

	if len(texts) == 0 {
		return nil
	}

	// Use a NULL key: with a real key, the server would read the row while planning the query.
	none := "(NULL" + strings.Repeat(", NULL", len(s.key)-1) + ")"
	rows, err := s.session.QueryStrings(ctx, "checking which columns contain JSON",
		"SELECT "+strings.Join(questions, ", ")+" FROM (SELECT 1) one LEFT JOIN (SELECT * FROM ("+s.text.SubstituteIDs(none)+") q LIMIT 0) q ON FALSE")
	if err != nil {
		return err
	}

	for n, i := range texts {
		if rows[0][n] == "1" {
			s.fields[i].As = source.JSON
		}
	}

	return nil
}

// KeyKinds implements documents.Statement.
func (s *documentStatement) KeyKinds() []source.Kind {
	return slicesx.Map(s.types, wireType.kind)
}
