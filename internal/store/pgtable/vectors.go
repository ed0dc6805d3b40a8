package pgtable

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store/target"
	"github.com/kafkasync/kafkasync/source"
)

// sourcesField and pendingField are extra JSON fields that pass embedding metadata to the SQL write
// function, which stores it in NAME_versions: the hashes of the embedded texts, and whether vectors
// are pending. The embed setting does not allow these names for a vector field.
//
// The vectors themselves are written like any other column, because pgvector's text format is a
// JSON array.
const (
	sourcesField = `"kafkasync sources"`
	pendingField = `"kafkasync pending"`
)

// bodyWithVectors returns a document's body with a field for each vector column.
func bodyWithVectors(d *target.Document) []byte {
	if len(d.Vectors) == 0 {
		return d.Body
	}

	body := slices.Clip(d.Body[:len(d.Body)-1])
	for _, v := range d.Vectors {
		if v.Chunks != nil {
			continue
		}
		if v.Values == nil {
			body = fmt.Appendf(body, `,"%s":null`, v.Field)
		} else {
			body = fmt.Appendf(body, `,"%s":"%s"`, v.Field, v.Values)
		}
	}
	return append(body, '}')
}

// appendDocument appends the JSON that is passed to the SQL function that writes a batch (see
// writeBody): the document's fields, its vectors and chunks, and the vectors' metadata.
func appendDocument(body []byte, d *target.Document) []byte {
	body = append(body, bodyWithVectors(d)...)
	if len(d.Vectors) == 0 {
		return body
	}

	body = body[:len(body)-1]
	for _, v := range d.Vectors {
		if v.Chunks != nil {
			body = v.AppendChunks(fmt.Appendf(body, `,"%s":`, v.Field), chunkColumnPrefix, v.Field)
		}
	}

	body = d.AppendEmbeddedTextHashes(append(body, ","+sourcesField+":"...))
	if d.VectorState == target.VectorsPending {
		body = append(body, ","+pendingField+":true"...)
	}
	return append(body, '}')
}

// vectorColumns returns the vector columns that the table and the chunk tables need. Their
// dimensions are known only if sample, which may be nil, has vectors.
func (t *tableTarget) vectorColumns(
	ctx context.Context, conn *session, sample []target.Vector,
) (own, chunked []source.ResultColumn, err error) {
	for _, name := range t.cfg.Vectors {
		c := source.ResultColumn{Name: name, SQLType: "vector"}
		if at := slices.IndexFunc(sample, func(v target.Vector) bool { return v.Field == name }); at >= 0 {
			if c.SQLType, err = indexableType(ctx, conn, sample[at].Dimensions()); err != nil {
				return nil, nil, err
			}
		}

		if slices.Contains(t.cfg.Chunks, name) {
			chunked = append(chunked, c)
		} else {
			own = append(own, c)
		}
	}
	return own, chunked, nil
}

// indexableType returns the column type for a vector. pgvector indexes up to 2,000 dimensions of a
// vector, and up to 4,000 of a halfvec, which it has had since version 0.7.
func indexableType(ctx context.Context, conn *session, dimensions int) (sqlType string, err error) {
	name := "vector"
	if dimensions > 2000 && dimensions <= 4000 {
		err = conn.QueryRow(ctx, `SELECT coalesce((SELECT 'vector' FROM pg_available_extensions
			WHERE name = 'vector' AND coalesce(installed_version, default_version) ~ '^0[.][0-6][.]'), 'halfvec')`).Scan(&name)
	}
	return fmt.Sprintf("%s(%d)", name, dimensions), err
}

// canStoreVector reports whether c is the column for one of the store's embeddings, and can store
// vectors of type sqlType.
func (t *tableTarget) canStoreVector(c column, sqlType string) bool {
	sqlType = strings.Replace(sqlType, "halfvec", "vector", 1)
	have := strings.Replace(schemaPrefix.ReplaceAllString(c.Type, ""), "halfvec", "vector", 1)
	return slices.Contains(t.cfg.Vectors, c.Name) &&
		(have == sqlType || have == "vector" || sqlType == "vector" && strings.HasPrefix(have, "vector("))
}

// suggestCreateExtension prepends CREATE EXTENSION to the suggested statements if any of them uses
// pgvector's type.
func (t *tableTarget) suggestCreateExtension(p *schemaProblems) {
	needsIt := func(sql string) bool { return strings.Contains(sql, " vector") || strings.Contains(sql, " halfvec") }
	if len(t.cfg.Vectors) > 0 && slices.ContainsFunc(p.sql, needsIt) {
		p.sql = slices.Insert(p.sql, 0, "CREATE EXTENSION IF NOT EXISTS vector;")
	}
}

// ListDocsAwaitingEmbedding implements target.VectorReader. It returns the IDs of up to limit rows
// whose embedding vectors still have to be computed, and the total number of such rows.
func (t *tableTarget) ListDocsAwaitingEmbedding(ctx context.Context, _ string, limit int) (ids []string, total int64, err error) {
	sql := fmt.Sprintf("SELECT ARRAY(SELECT coalesce(id, key) FROM %s WHERE pending LIMIT $1), count(*) FROM %[1]s WHERE pending",
		t.versionsTable())
	err = t.queryCount(ctx, sql, []any{limit}, &ids, &total)
	if sqlState(err) == undefinedTable {
		err = t.dataLostError()
	}
	return ids, total, t.wrapWithRemedy("listing the pending vectors of", err)
}
