package opensearch

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/engine"
	"github.com/kafkasync/kafkasync/internal/lib/finding"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// metadataMapping returns the mapping of each document's "kafkasync" object. "v" repeats _version,
// which cannot be searched, and "h" is the content hash. "e" holds the hash of each vector's model
// and text, and "p" is true while vectors are pending.
func (ix *Index) metadataMapping() json.RawMessage {
	fields := `"v": {"type": "long"}, "h": {"type": "keyword", "index": false}`
	if len(ix.client.cfg.Vectors) > 0 {
		fields += `, "e": {"type": "object", "enabled": false}, "p": {"type": "boolean"}`
	}
	return json.RawMessage(`{"properties": {` + fields + `}}`)
}

// appendEmbeddingMetadata appends two keys to a document's "kafkasync" metadata object. "e" holds
// the hashes of the texts that the vectors were computed from. "p" is true if some vectors still
// have to be computed.
func appendEmbeddingMetadata(body []byte, doc *target.Document) []byte {
	if len(doc.Vectors) > 0 {
		body = doc.AppendEmbeddedTextHashes(append(body, `,"e":`...))
	}
	if doc.VectorState == target.VectorsPending {
		body = append(body, `,"p":true`...)
	}
	return body
}

// Vectors implements target.VectorReader. It requests the vector fields by name, because
// Elasticsearch 9.2 otherwise omits them from _source.
func (ix *Index) Vectors(ctx context.Context, generation string, ids, fields []string, hasChunks bool) (map[string][]target.Vector, error) {
	included := []string{"kafkasync"}
	for _, field := range fields {
		// A path with a dot makes OpenSearch about five times slower for small documents.
		included = append(included, field)
		if hasChunks {
			included = append(included, field+".vector")
		}
	}
	query := "?_source_includes=" + url.QueryEscape(strings.Join(included, ","))

	vectors := make(map[string][]target.Vector, len(ids))
	return vectors, ix.multiGet(ctx, generation, ids, query, func(id string, _ int64, source json.RawMessage) {
		var values map[string]json.RawMessage
		var own struct{ E target.VectorHashes }
		if json.Unmarshal(source, &values) != nil || json.Unmarshal(values["kafkasync"], &own) != nil {
			return
		}

		for _, field := range fields {
			if v, ok := own.E.Vector(field, values[field]); ok {
				vectors[id] = append(vectors[id], v)
			} else {
				vectors[id] = append(vectors[id], chunkVectors(field, values[field])...)
			}
		}
	})
}

// chunkVectors returns the reusable vectors of a nested field.
func chunkVectors(field string, value []byte) (vectors []target.Vector) {
	if len(value) > 0 && value[0] == '{' { // a synthetic _source unwraps a single object
		value = slices.Concat([]byte("["), value, []byte("]"))
	}

	var chunks []struct {
		Hash   string
		Vector json.RawMessage
	}
	_ = json.Unmarshal(value, &chunks) // any other value has nothing to reuse
	for _, c := range chunks {
		if v, ok := target.ChunkVector(field, c.Vector, c.Hash); ok {
			vectors = append(vectors, v)
		}
	}
	return vectors
}

// CountChunks implements target.ChunkCounter.
func (ix *Index) CountChunks(ctx context.Context, generation string, ids []string) (map[string]int, error) {
	counts := make(map[string]int, len(ids))
	return counts, ix.multiGet(ctx, generation, ids, "?_source_includes=kafkasync", func(id string, _ int64, source json.RawMessage) {
		var doc struct {
			Kafkasync struct{ E target.VectorHashes }
		}
		if json.Unmarshal(source, &doc) == nil {
			counts[id] = doc.Kafkasync.E.CountChunks()
		}
	})
}

// ListDocsAwaitingEmbedding implements target.VectorReader. It searches for the documents whose
// vectors still have to be computed.
func (ix *Index) ListDocsAwaitingEmbedding(ctx context.Context, generation string, limit int) (ids []string, total int64, err error) {
	const query = `{"size":%d,"_source":false,"sort":["_doc"],"track_total_hits":true,"query":{"term":{"kafkasync.p":true}}}`
	body := func(size int) any { return fmt.Appendf(nil, query, size) }

	var result engine.SearchResult
	_, err = ix.client.SearchPage(ctx, ix.indexName(generation), "/_search?allow_partial_search_results=false", limit, body, &result)
	if err != nil {
		return nil, 0, err
	}

	for i := range result.Hits.Hits {
		ids = append(ids, result.Hits.Hits[i].ID)
	}
	return ids, result.Hits.Total.Value, nil
}

// checkVectorsCanBeReadBack checks that the vectors of a written document can be read back.
func (ix *Index) checkVectorsCanBeReadBack(ctx context.Context, generation string, doc *target.Document) error {
	for _, v := range doc.Vectors {
		// Before a refresh, the engine answers from its translog. Afterwards OpenSearch may return
		// a placeholder instead of the vector (opensearch-project/k-NN issue 3333).
		if err := ix.Refresh(ctx, generation); err != nil {
			return err
		}
		stored, err := ix.Vectors(ctx, generation, []string{doc.ID}, []string{v.Field}, v.Chunks != nil)
		if err != nil {
			return err
		}

		if len(stored[doc.ID]) == 0 {
			return &kafkasync.Fault{
				Class: kafkasync.Wait,
				What:  "the search engine does not return the stored vector in the field " + v.Field,
				Risk:  "every write would embed its text again",
				Fix:   "keep the fields " + v.Field + " and kafkasync in _source",
			}
		}
	}
	return nil
}

const fixVectorMapping = "map the field as knn_vector (OpenSearch) or dense_vector (Elasticsearch) in the settings file"

// unmappedVectorWarnings returns a warning for each vector that the settings file does not map.
func (ix *Index) unmappedVectorWarnings() (found []kafkasync.Finding) {
	for _, field := range ix.client.cfg.Vectors {
		if ensureChildObject(ensureChildObject(ix.buildCreateIndexBody(), "mappings"), "properties")[field] == nil {
			found = append(found, finding.Warning(finding.IndexMappings,
				fmt.Sprintf("the settings file does not map the vector %q", field),
				"vector searches may fail on this field, unless an index template maps it",
				fixVectorMapping))
		}
	}
	return found
}

// unsearchableVectorWarnings returns a warning for each vector that an index maps as plain numbers.
func (ix *Index) unsearchableVectorWarnings(index *indexInfo) (found []kafkasync.Finding) {
	for _, field := range ix.client.cfg.Vectors {
		info := index.Mappings.Properties[field]
		if vector, hasChunks := info.Properties["vector"]; hasChunks {
			field = field + ".vector"
			info = vector
		}

		if mapped := info.Type; index.isCreatedByKafkasync() && slices.Contains([]string{"float", "double"}, mapped) {
			found = append(found, finding.Warning(finding.IndexMappings,
				fmt.Sprintf("the index %s maps the vector %q as %s", index.name, field, mapped),
				"vector searches fail on this field",
				fixVectorMapping+", and run 'kafkasync reload'"))
		}
	}
	return found
}
