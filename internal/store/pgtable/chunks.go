package pgtable

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/kafkasync/kafkasync/source"
)

// The chunks of a field are the rows of the user's table TABLE_FIELD. The write function replaces
// them together with their document, and a foreign key deletes them with it.
const (
	// chunksMarker precedes such a field in generationRow.Columns.
	chunksMarker = "kafkasync chunks "
	// chunkColumnPrefix keeps the columns of a chunk apart from those of the document's key.
	chunkColumnPrefix = "chunk_"
	maxNameBytes      = 63
)

func (t *tableTarget) chunkTable(field string) string {
	return pgx.Identifier{t.schema, t.name + "_" + field}.Sanitize()
}

// chunkFields returns the fields whose chunks the generation writes.
func (g *generationRow) chunkFields() (fields []string) {
	for _, name := range g.Columns {
		if field, ok := strings.CutPrefix(name, chunksMarker); ok {
			fields = append(fields, field)
		}
	}
	return fields
}

const replaceChunksTemplate = `WITH d AS MATERIALIZED (SELECT d.*, json_array_length(d.chunks) AS total
		FROM ROWS FROM ({arguments}) d (id, version, hash, chunks, {aliases}) WHERE d.chunks IS NOT NULL AND {filter}),
	surplus AS (DELETE FROM {table} t USING d WHERE {same} AND t.chunk_index >= d.total)
	INSERT INTO {table} AS t ({key}, chunk_index, chunk_start, chunk_text, chunk_hash, {vector})
	SELECT {values}, c.chunk_index, c.chunk_start, c.chunk_text, c.chunk_hash, c.{vector} FROM d, json_populate_recordset(NULL::{table}, d.chunks) c
	ON CONFLICT ({key}, chunk_index) DO UPDATE
	SET chunk_start = excluded.chunk_start, chunk_text = excluded.chunk_text, chunk_hash = excluded.chunk_hash, {vector} = excluded.{vector}
	WHERE (t.chunk_start, t.chunk_text, t.chunk_hash, t.{vector}::text)
		IS DISTINCT FROM (excluded.chunk_start, excluded.chunk_text, excluded.chunk_hash, excluded.{vector}::text);
	`

// replaceChunksSQL returns a statement for each chunk table, which replaces the chunks of the
// documents that match filter. The parameters are those of batchAsRowsSQL.
func (t *tableTarget) replaceChunksSQL(l *columnLayout, firstParam int, filter string) (statements []string) {
	for _, field := range l.generation.chunkFields() {
		arguments := fmt.Sprintf(
			"unnest($%d::text[]), unnest($%d::bigint[]), unnest($%d::bigint[]), json_to_recordset($%d::json) AS (%s json), %s",
			firstParam, firstParam+1, firstParam+2, firstParam+3, quoteName(field), l.unnestKeysSQL(firstParam+4))

		statements = append(statements, strings.NewReplacer(
			"{arguments}", arguments,
			"{aliases}", columnAliases(l.key),
			"{filter}", filter,
			"{table}", t.chunkTable(field),
			"{same}", l.joinOnKeySQL(),
			"{key}", joinFormatted(l.key, columnNameSQL),
			"{values}", joinFormatted(l.key, documentColumnSQL),
			"{vector}", quoteName(field),
		).Replace(replaceChunksTemplate))
	}
	return statements
}

// writeChunksSQL returns the last statements of writeBody. The call has locked the documents'
// versions by then, so a document was written if the stored version is its own.
func (t *tableTarget) writeChunksSQL(l *columnLayout) string {
	won := fmt.Sprintf("d.version >= f.floor AND d.version = (SELECT s.version FROM %s s WHERE s.key = %s)",
		t.versionsTable(), l.keyAsTextSQL(documentColumnSQL))
	return strings.Join(t.replaceChunksSQL(l, 2, won), "")
}

// chunksIntactSQL returns the conditions for readSQL that a document's chunks have the digest in
// its target.VectorHashes.
func (t *tableTarget) chunksIntactSQL(l *columnLayout) string {
	var all strings.Builder
	for _, field := range l.generation.chunkFields() {
		fmt.Fprintf(&all, ` AND s.sources::json ->> %s IS NOT DISTINCT FROM (SELECT left(encode(sha256(convert_to(
			string_agg(concat_ws(' ', t.chunk_index, t.chunk_start, (t.%s IS NOT NULL)::text, t.chunk_text), '' ORDER BY t.chunk_index),
			'UTF8')), 'hex'), 16) FROM %s t WHERE %s)`, quoteText(field+" digest"), quoteName(field), t.chunkTable(field), l.joinOnKeySQL())
	}
	return all.String()
}

// checkChunkTable checks the table for the chunks of one vector column like the documents' table,
// whose layout l is nil if it does not exist.
func (t *tableTarget) checkChunkTable(
	ctx context.Context, conn *session, all, hazards *schemaProblems,
	l *columnLayout, query []source.ResultColumn, vector source.ResultColumn,
) error {
	child := &tableTarget{
		cfg:    Config{Vectors: []string{vector.Name}},
		schema: t.schema,
		name:   t.name + "_" + vector.Name,
		table:  t.chunkTable(vector.Name),
		prefix: t.prefix,
	}
	a, err := child.readPrivileges(ctx, conn)
	if err != nil {
		return err
	}
	a.HasSchema, a.Usage, a.CreatesState = true, true, true // reported for the documents' table

	var p schemaProblems
	columns := chunkColumns(l, query, vector)
	key := keyColumnList(query)
	link := fmt.Sprintf("ALTER TABLE %s ADD FOREIGN KEY (%s) REFERENCES %s ON UPDATE CASCADE ON DELETE CASCADE", child.table, key, t.table)
	if a.Kind == "" {
		child.suggestCreateTable(&p, a, columns)
		p.sql = append(p.sql, link+";")
	} else {
		var linked bool
		if _, err = child.checkTableFitsQuery(ctx, conn, &p, hazards, a, columns); err == nil {
			err = conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_constraint JOIN pg_class c ON c.oid = confrelid AND relnamespace = connamespace
				WHERE conrelid = $1 AND relname = $2 AND confupdtype = 'c' AND confdeltype = 'c')`, a.Table, t.name).Scan(&linked)
		}
		if err != nil {
			return err
		}

		if !linked {
			p.needsReview = true
			p.add("no foreign key deletes the chunks with their document",
				"DELETE FROM %s WHERE (%s) IN (SELECT %[2]s FROM %[1]s EXCEPT SELECT %[2]s FROM %[3]s);\n%s", child.table, key, t.table, link)
		}
	}

	err = child.checkPrivileges(ctx, conn, &p, a, columns)
	if len(p.what) > 0 {
		all.what = append(all.what, "for the chunks in "+source.FullName(child.schema, child.name)+", "+strings.Join(p.what, "; "))
		all.sql = append(all.sql, slices.DeleteFunc(p.sql, func(sql string) bool { return slices.Contains(all.sql, sql) })...)
		all.needsReview = all.needsReview || p.needsReview
	}
	return err
}

func chunkColumns(l *columnLayout, query []source.ResultColumn, vector source.ResultColumn) []source.ResultColumn {
	key := slices.DeleteFunc(slices.Clone(query), func(c source.ResultColumn) bool { return c.KeyOrder == 0 })
	for i := 0; l != nil && i < len(key); i++ {
		if c := findColumn(l.key, key[i].Name); c != nil && canStoreType(*c, key[i].SQLType) {
			key[i].SQLType = c.Type // the user may have chosen a wider type
		}
	}

	return append(key, []source.ResultColumn{
		{Name: "chunk_index", SQLType: "integer", KeyOrder: len(key) + 1},
		{Name: "chunk_start", SQLType: "integer"},
		{Name: "chunk_text", SQLType: "text"},
		{Name: "chunk_hash", SQLType: "text"},
		vector,
	}...)
}

// ParseArray implements target.ArrayParser. The column's type decides, because a text may look like
// an array.
func (t *tableTarget) ParseArray(ctx context.Context, name, value string) (json.RawMessage, error) {
	if start := strings.TrimSpace(value); !strings.HasPrefix(start, "{") && !strings.HasPrefix(start, "[") {
		return nil, nil
	}

	query := t.query.Load()
	if query == nil {
		columns, err := t.cfg.Columns(ctx)
		if err != nil {
			return nil, fmt.Errorf("reading the type of the column %s: %w", name, err)
		}
		query = &columns
		t.query.Store(query)
	}

	for _, c := range *query {
		switch {
		case c.Name != name:
		case c.SQLType == "json", c.SQLType == "jsonb":
			return json.RawMessage(value), nil
		case strings.HasSuffix(c.SQLType, "[]"):
			var texts pgtype.FlatArray[*string]
			if pgtype.NewMap().Scan(pgtype.TextArrayOID, pgtype.TextFormatCode, []byte(value), &texts) == nil {
				return json.Marshal(texts)
			}
		}
	}
	return nil, nil
}
