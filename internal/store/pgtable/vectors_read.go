package pgtable

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Vectors implements target.VectorReader. It ignores the digest of the row, which also changes with
// the other columns.
func (t *tableTarget) Vectors(ctx context.Context, generation string, ids, fields []string) (map[string][]target.Vector, error) {
	vectors := make(map[string][]target.Vector, len(ids))
	for _, field := range fields {
		var chunked bool
		err := t.lookUp(ctx, generation, ids, func(l *columnLayout) string {
			if chunked = slices.Contains(l.generation.chunkFields(), field); chunked {
				return fmt.Sprintf("SELECT t.chunk_hash, t.%s::text FROM %s t WHERE %s ORDER BY t.chunk_index", quoteName(field), t.chunkTable(field), l.joinOnKeySQL())
			}
			if findColumn(l.table, field) == nil {
				return ""
			}
			return fmt.Sprintf("SELECT (%s), t.%s::text FROM %s t WHERE %s", t.sourcesSQL(l), quoteName(field), t.table, l.joinOnKeySQL())
		}, func(id string, hashes, values []byte) {
			var v target.Vector
			var ok bool
			if chunked {
				v, ok = target.ChunkVector(field, values, string(hashes))
			} else {
				v, ok = decodeHashes(hashes).Vector(field, values)
			}
			if ok {
				vectors[id] = append(vectors[id], v)
			}
		})
		if err != nil {
			return nil, t.wrapWithRemedy("reading", err)
		}
	}
	return vectors, nil
}

// CountChunks implements target.ChunkCounter.
func (t *tableTarget) CountChunks(ctx context.Context, generation string, ids []string) (map[string]int, error) {
	counts := make(map[string]int, len(ids))
	err := t.lookUp(ctx, generation, ids, func(l *columnLayout) string { return "SELECT (" + t.sourcesSQL(l) + "), NULL::text" },
		func(id string, hashes, _ []byte) { counts[id] = decodeHashes(hashes).CountChunks() })
	return counts, t.wrapWithRemedy("reading", err)
}

func (t *tableTarget) sourcesSQL(l *columnLayout) string {
	return "SELECT s.sources FROM " + t.versionsTable() + " s WHERE s.key = " + l.keyAsTextSQL(documentColumnSQL)
}

func decodeHashes(text []byte) (hashes target.VectorHashes) {
	_ = json.Unmarshal(text, &hashes) // NULL has none
	return hashes
}

// lookUp runs a subquery with two text columns for the key d of each ID, unless the subquery is "".
// After a retry, visit may be called twice for a row.
func (t *tableTarget) lookUp(ctx context.Context, generation string, ids []string, subquery func(*columnLayout) string, visit func(id string, hashes, values []byte)) error {
	l, err := t.cachedLayout(ctx)
	if err == nil && l.generation.Name != generation {
		l, err = t.reloadLayout(ctx)
	}
	if err != nil {
		return err
	}
	return t.runIsolatingBadRows(ctx, l, target.NewDocuments(ids, 0), func(l *columnLayout, docs []target.Document) error {
		keys, err := t.keyArgs(l, docs)
		sql := subquery(l)
		if err != nil || sql == "" {
			return err
		}
		sql = fmt.Sprintf("SELECT d.n, r.* FROM ROWS FROM (%s) WITH ORDINALITY d (%s, n), LATERAL (%s OFFSET 0) r", l.unnestKeysSQL(1), columnAliases(l.key), sql)
		return t.withConn(ctx, func(ctx context.Context, conn *session) error {
			var n int64
			var hashes, values []byte
			_, err := pgx.ForEachRow(conn.Query(ctx, sql, keys...), []any{&n, &hashes, &values}, func() error {
				visit(docs[n-1].ID, hashes, values) // each scan allocates new slices
				return nil
			})
			return err
		})
	}, func(target.Document, error) {}) // ignore an invalid key: no row can have it
}
