package pgtable

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/store"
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

// bodyWithVectors returns a document's body with a field for each vector.
func bodyWithVectors(d *store.Document) []byte {
	if len(d.Vectors) == 0 {
		return d.Body
	}
	body := slices.Clip(d.Body[:len(d.Body)-1])
	for _, v := range d.Vectors {
		if v.Values == nil {
			body = fmt.Appendf(body, `,"%s":null`, v.Field)
		} else {
			body = fmt.Appendf(body, `,"%s":"%s"`, v.Field, v.Values)
		}
	}
	return append(body, '}')
}

// bodyWithVectorsAndMetadata returns the JSON that is passed to the SQL function that writes a
// batch (see writeBody): the document's fields, its vectors, and the vectors' metadata.
func bodyWithVectorsAndMetadata(d *store.Document) []byte {
	body := bodyWithVectors(d)
	if len(d.Vectors) == 0 {
		return body
	}
	body = d.AppendEmbeddedTextHashes(append(body[:len(body)-1], ","+sourcesField+":"...))
	if d.VectorState == store.VectorsPending {
		body = append(body, ","+pendingField+":true"...)
	}
	return append(body, '}')
}

// vectorColumns returns the columns that the table needs for the store's embeddings. Their
// dimensions are known only if sample, which may be nil, has vectors.
func (t *target) vectorColumns(sample []store.Vector) (columns []source.ResultColumn) {
	for _, name := range t.cfg.Vectors {
		c := source.ResultColumn{Name: name, SQLType: "vector"}
		if at := slices.IndexFunc(sample, func(v store.Vector) bool { return v.Field == name }); at >= 0 {
			c.SQLType = fmt.Sprintf("vector(%d)", sample[at].Dimensions())
		}
		columns = append(columns, c)
	}
	return columns
}

// canStoreVector reports whether c is the column for one of the store's embeddings, and can store
// vectors of type sqlType.
func (t *target) canStoreVector(c column, sqlType string) bool {
	have := strings.Replace(schemaPrefix.ReplaceAllString(c.Type, ""), "halfvec", "vector", 1)
	return slices.Contains(t.cfg.Vectors, c.Name) && (have == sqlType || have == "vector" || sqlType == "vector" && strings.HasPrefix(have, "vector("))
}

// suggestCreateExtension prepends CREATE EXTENSION to the suggested statements if any of them uses
// pgvector's type.
func (t *target) suggestCreateExtension(p *schemaProblems) {
	if len(t.cfg.Vectors) > 0 && slices.ContainsFunc(p.sql, func(sql string) bool { return strings.Contains(sql, " vector") }) {
		p.sql = slices.Insert(p.sql, 0, "CREATE EXTENSION IF NOT EXISTS vector;")
	}
}

// Vectors implements store.VectorReader. It skips rows that another program has changed.
func (t *target) Vectors(ctx context.Context, _ string, ids, fields []string) (map[string][]store.Vector, error) {
	vectors := make(map[string][]store.Vector, len(ids))
	return vectors, t.readRows(ctx, ids, true, func(id string, l *columnLayout, row storedRow) {
		var sources map[string]string
		if vectors[id] = nil; row.Hash == 0 || json.Unmarshal(row.sources, &sources) != nil {
			return
		}
		for i, c := range l.values {
			if slices.Contains(fields, c.Name) && sources[c.Name] != "" && row.values[i] != nil {
				vectors[id] = append(vectors[id], store.Vector{Field: c.Name, Values: []byte(*row.values[i]), Source: sources[c.Name]})
			}
		}
	})
}

// ListDocsAwaitingEmbedding implements store.VectorReader. It returns the IDs of up to limit rows
// whose embedding vectors still have to be computed, and the total number of such rows.
func (t *target) ListDocsAwaitingEmbedding(ctx context.Context, _ string, limit int) (ids []string, total int64, err error) {
	sql := fmt.Sprintf("SELECT ARRAY(SELECT coalesce(id, key) FROM %s WHERE pending LIMIT $1), count(*) FROM %[1]s WHERE pending", t.versionsTable())
	err = t.withConn(ctx, func(ctx context.Context, conn *session) error {
		return conn.QueryRow(ctx, sql, limit).Scan(&ids, &total)
	})
	if sqlState(err) == undefinedTable {
		err = t.dataLostError()
	}
	return ids, total, t.wrapWithRemedy("listing the pending vectors of", err)
}
