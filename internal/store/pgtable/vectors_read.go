package pgtable

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// Vectors implements target.VectorReader. It ignores the digest of the row, which also changes with
// the other columns.
func (t *tableTarget) Vectors(ctx context.Context, generation string, ids, fields []string, _ bool) (map[string][]target.Vector, error) {
	vectors := make(map[string][]target.Vector, len(ids))
	for _, field := range fields {
		var chunked bool
		var hashes, values []byte // each scan allocates new slices
		err := t.queryByKey(ctx, generation, ids, func(l *columnLayout) string {
			chunked = slices.Contains(l.generation.chunkFields(), field)
			if chunked {
				return l.forEachKeySQL("SELECT t.chunk_hash, t.%s::text FROM %s t WHERE %s ORDER BY t.chunk_index",
					quoteName(field), t.chunkTable(field), l.joinOnKeySQL())
			}
			if findColumn(l.table, field) == nil {
				return ""
			}
			return l.forEachKeySQL("SELECT (%s), t.%s::text FROM %s t WHERE %s", t.sourcesSQL(l), quoteName(field), t.table, l.joinOnKeySQL())
		}, []any{&hashes, &values}, func(id string, _ *columnLayout) {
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
			return nil, err
		}
	}
	return vectors, nil
}

// CountChunks implements target.ChunkCounter.
func (t *tableTarget) CountChunks(ctx context.Context, generation string, ids []string) (map[string]int, error) {
	counts := make(map[string]int, len(ids))
	var hashes []byte
	return counts, t.queryByKey(ctx, generation, ids, func(l *columnLayout) string { return l.forEachKeySQL("SELECT (%s)", t.sourcesSQL(l)) },
		[]any{&hashes}, func(id string, _ *columnLayout) { counts[id] = decodeHashes(hashes).CountChunks() })
}

func (t *tableTarget) sourcesSQL(l *columnLayout) string {
	return "SELECT s.sources FROM " + t.versionsTable() + " s WHERE s.key = " + l.keyAsTextSQL(documentColumnSQL)
}

func decodeHashes(text []byte) (hashes target.VectorHashes) {
	_ = json.Unmarshal(text, &hashes) // NULL has none
	return hashes
}

// forEachKeySQL returns the query for queryByKey that runs a subquery for each key d.
func (l *columnLayout) forEachKeySQL(subquery string, args ...any) string {
	return fmt.Sprintf("SELECT d.n, r.* FROM ROWS FROM (%s) WITH ORDINALITY d (%s, n), LATERAL (%s OFFSET 0) r",
		l.unnestKeysSQL(1), columnAliases(l.key), fmt.Sprintf(subquery, args...))
}
