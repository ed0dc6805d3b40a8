package pgtable

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"
	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/pgoutput"
)

// column is a column of the target table. A domain is represented by its base type.
type column struct {
	Name string
	OID  uint32 // of the type
	Type string // with its length or precision
	// Unlimited is Type without the length, such as varchar for varchar(10). Values are cast to
	// Unlimited, so that Postgres rejects a value that is too long for the column. A cast to Type
	// would silently truncate the value.
	Unlimited string

	Category string // pg_type.typcategory
	Required bool   // NOT NULL, without a default
	// Generated is "a" for GENERATED ALWAYS AS IDENTITY, "s" for a stored and "v" for a virtual
	// generated column, and otherwise "".
	Generated string

	KeyOrder int    // the 1-based position in the primary key; 0 for other columns
	Equals   string // the equality operator of the primary key's index
	// Folds is set if the column's collation takes some different texts for equal.
	Folds bool
}

// columnsSQL avoids to_regclass, which needs a privilege on the table's schema.
const columnsSQL = `WITH RECURSIVE target AS (
		SELECT c.oid FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = $1 AND relname = $2),
	typed AS (
		SELECT attnum, atttypid AS type, atttypmod AS typmod FROM pg_attribute WHERE attrelid = (TABLE target) AND attnum > 0 AND NOT attisdropped
		UNION ALL
		SELECT attnum, typbasetype, typtypmod FROM typed JOIN pg_type t ON t.oid = type AND typtype = 'd')
	SELECT attname, t.oid, format_type(t.oid, typmod), format_type(t.oid, -1), typcategory::text,
		attnotnull AND NOT atthasdef AND attidentity = '', CASE attidentity WHEN 'a' THEN 'a' ELSE attgenerated::text END,
		coalesce(k.n, 0), coalesce('OPERATOR(' || o.opcnamespace::regnamespace || '.=)', ''),
		EXISTS (SELECT FROM pg_collation WHERE oid = attcollation AND NOT collisdeterministic)
	FROM typed JOIN pg_type t ON t.oid = type AND typtype <> 'd'
	JOIN pg_attribute a ON attrelid = (TABLE target) AND a.attnum = typed.attnum
	LEFT JOIN (pg_index i CROSS JOIN unnest(i.indkey::int2[], i.indclass::oid[]) WITH ORDINALITY k (attnum, class, n)
		JOIN pg_opclass o ON o.oid = k.class) ON indrelid = attrelid AND indisprimary AND k.attnum = a.attnum
	ORDER BY a.attnum`

// readColumns returns the table's columns; none if the table does not exist.
func (t *tableTarget) readColumns(ctx context.Context, conn *session) ([]column, error) {
	rows := conn.Query(ctx, columnsSQL, t.schema, t.name)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[column])
}

func findColumn(columns []column, name string) *column {
	return slicesx.Find(columns, func(c column) bool { return c.Name == name })
}

// primaryKey returns the key columns in key order.
func primaryKey(columns []column) []column {
	key := slicesx.Filter(columns, func(c column) bool { return c.KeyOrder != 0 })
	slices.SortFunc(key, func(a, b column) int { return a.KeyOrder - b.KeyOrder })
	return key
}

// columnLayout holds the columns that the store writes, and the SQL statements for them. Other
// columns of the table are left alone.
type columnLayout struct {
	generation generationRow
	key        []column
	values     []column // the written columns outside the key
	kinds      []source.Kind
	columns    []column // key and values
	table      []column // also those that are not written

	function, functionSQL string
}

func (t *tableTarget) newColumnLayout(generation generationRow, table []column) *columnLayout {
	l := &columnLayout{generation: generation, key: primaryKey(table), table: table}
	for _, c := range l.key {
		l.kinds = append(l.kinds, pgoutput.KindOf(c.OID))
	}

	for _, name := range generation.Columns {
		if c := findColumn(table, name); c != nil && c.KeyOrder == 0 {
			l.values = append(l.values, *c)
		}
	}

	l.columns = slices.Concat(l.key, l.values)
	l.function, l.functionSQL = t.buildWriteFunction(l)
	return l
}

// reloadLayout reads the target table's columns from the catalog, and the list of columns that the
// store writes from kafkasync's own metadata table. It caches and returns the resulting layout.
func (t *tableTarget) reloadLayout(ctx context.Context) (*columnLayout, error) {
	return t.reloadLayoutAfter(ctx, func(context.Context, *session) error { return nil })
}

// reloadLayoutAfter first calls write on the same connection. The next connection may lead to
// another server, which would seem to have lost the write.
func (t *tableTarget) reloadLayoutAfter(ctx context.Context, write func(context.Context, *session) error) (*columnLayout, error) {
	var table []column
	var generation generationRow

	err := t.withConn(ctx, func(ctx context.Context, conn *session) (err error) {
		if err := write(ctx, conn); err != nil {
			return err
		}

		if table, err = t.readColumns(ctx, conn); err == nil {
			generation, err = t.readGenerationRow(ctx, conn)
		}
		return err
	})

	switch {
	case err != nil:
		return nil, err
	case len(primaryKey(table)) == 0:
		return nil, t.schemaMismatchError(ctx, "the table does not exist, or has no primary key")
	case generation.Name == "":
		return nil, t.dataLostError()
	}

	l := t.newColumnLayout(generation, table)
	t.layout.Store(l)
	return l, nil
}

// cachedLayout returns the cached columns and SQL statements for the target table. It loads them on
// first use, and for another generation, which has other columns; "" accepts any generation. The
// periodic check for data loss (CheckAndRaiseDataLossCounter) reloads them every few seconds.
func (t *tableTarget) cachedLayout(ctx context.Context, generation string) (*columnLayout, error) {
	if l := t.layout.Load(); l != nil && (generation == "" || l.generation.Name == generation) {
		return l, nil
	}
	return t.reloadLayout(ctx)
}

// In the SQL below, t is the target table and d holds the documents, whose columns c0, c1, ...
// correspond to columnLayout.columns.

func tableColumnSQL(_ int, c column) string { return "t." + quoteName(c.Name) }

func documentColumnSQL(i int, c column) string { return fmt.Sprintf("d.c%d::%s", i, c.Unlimited) }

// keyAsTextSQL returns the SQL expression that turns a primary key into one text value. That text
// is the key of NAME_versions, the side table with each row's version. Postgres does the
// formatting, so a table row and a document ID give the same text.
func (l *columnLayout) keyAsTextSQL(ref func(int, column) string) string {
	text := joinFormatted(l.key, func(i int, c column) string {
		if l.kinds[i] == source.Float { // adding 0 turns -0 into 0, as in a document ID
			return "(" + ref(i, c) + " + 0)::text"
		}
		return ref(i, c) + `::text COLLATE "C"`
	})
	if len(l.key) > 1 {
		text = "ARRAY[" + text + "]::text"
	}
	return "(" + text + ` COLLATE "C")`
}

// joinOnKeySQL returns the condition that joins the target table (alias t) with the documents
// (alias d) by primary key. It also compares the keys as text, because the index may treat the keys
// of two documents as equal, such as A and a in a citext column.
func (l *columnLayout) joinOnKeySQL() string {
	var all strings.Builder
	for i, c := range l.key {
		fmt.Fprintf(&all, "%s::%s %s %s AND ", tableColumnSQL(i, c), c.Unlimited, c.Equals, documentColumnSQL(i, c))
	}
	return all.String() + l.keyAsTextSQL(tableColumnSQL) + " = " + l.keyAsTextSQL(documentColumnSQL)
}

// rowAsTextSQL returns an expression that casts the written columns to one text value.
// Comparing rows as text works for types without an = operator, and distinguishes 1.0 from 1.00.
func (l *columnLayout) rowAsTextSQL(columnRef func(int, column) string) string {
	return "(ROW(" + joinFormatted(l.columns, columnRef) + `)::text COLLATE "C")`
}

func (l *columnLayout) rowDigestSQL(ref func(int, column) string) string {
	return "hashtextextended(" + l.rowAsTextSQL(ref) + ", 0)"
}

// unnestKeysSQL returns one unnest call per key column, for the SQL parameters from firstParam on.
func (l *columnLayout) unnestKeysSQL(firstParam int) string {
	return joinFormatted(l.key, func(i int, _ column) string { return fmt.Sprintf("unnest($%d::text[])", firstParam+i) })
}

func columnAliases(columns []column) string {
	return joinFormatted(columns, func(i int, _ column) string { return fmt.Sprint("c", i) })
}

func shortHash(text string) string { return fmt.Sprintf("%08x", uint32(xxhash.Sum64String(text))) }
