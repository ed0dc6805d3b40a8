package pgtable

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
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
