package opensearch

import (
	"context"
	"net/http"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/engine"
)

// field is the mapping of a field, or of the whole document.
type field struct {
	Type       string           `json:"type"`
	Properties map[string]field `json:"properties"`
}

// isVector reports whether the engine may keep the field out of _source, and rebuild it from the
// rounded numbers of its index.
func (f field) isVector() bool {
	return slices.Contains([]string{"dense_vector", "sparse_vector", "rank_vectors", "knn_vector"}, f.Type)
}

func (f field) hasVectors() bool {
	for _, inner := range f.Properties {
		if inner.hasVectors() {
			return true
		}
	}
	return f.isVector()
}

// readMapping returns the index's mapping, and keeps it for Equal.
func (ix *Index[K, Row]) readMapping(ctx context.Context) (field, error) {
	var all map[string]struct{ Mappings field }
	if err := ix.client.Send(ctx, http.MethodGet, engine.Path(ix.cfg.Index, "/_mapping"), nil, &all); err != nil {
		return field{}, err
	}

	for _, index := range all {
		ix.mapping.Store(&index.Mappings)
		return index.Mappings, nil
	}
	return field{}, nil
}

// withVectors calls read with the query parameter that puts the vectors into _source, which
// Elasticsearch 9.2 needs. Other engines refuse that parameter, and get "" instead.
func withVectors(mapping field, read func(parameter string) error) error {
	if mapping.hasVectors() {
		if err := read("_source_exclude_vectors=false"); engine.StatusOf(err) != http.StatusBadRequest {
			return err
		}
	}
	return read("")
}
