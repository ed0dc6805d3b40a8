package opensearch

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// Engine is the product and version of a search server.
type Engine struct {
	Elasticsearch bool
	Major, Minor  int // 0 if unknown, which counts as the newest
}

func (e Engine) isBefore(major, minor int) bool {
	return e.Major > 0 && (e.Major < major || e.Major == major && e.Minor < minor)
}

// DetectEngine asks the server for its version. It returns assumed if the server is down, or the
// role may not ask.
func (ix *Index) DetectEngine(ctx context.Context, assumed Engine) Engine {
	var root struct {
		Tagline string
		Version struct {
			Number string
			Lucene string `json:"lucene_version"`
		}
	}
	if ix.client.Send(ctx, http.MethodGet, "/", nil, &root) != nil {
		return assumed
	}

	e := Engine{Elasticsearch: !strings.Contains(root.Tagline, "OpenSearch")}
	if _, err := fmt.Sscanf(root.Version.Number, "%d.%d", &e.Major, &e.Minor); err != nil {
		return assumed
	}
	if !e.Elasticsearch && root.Version.Number == "7.10.2" { // compatibility mode hides the version
		return openSearchWithLucene(root.Version.Lucene)
	}
	return e
}

// openSearchWithLucene infers a version of OpenSearch, only as precisely as mappings need it.
func openSearchWithLucene(version string) Engine {
	var lucene Engine
	_, _ = fmt.Sscanf(version, "%d.%d", &lucene.Major, &lucene.Minor) // unknown counts as the newest
	switch {
	case lucene.isBefore(9, 3):
		return Engine{Major: 1}
	case lucene.isBefore(9, 9):
		return Engine{Major: 2, Minor: 2}
	}
	return Engine{Major: 2, Minor: 12}
}

// VectorField is a field for vector search.
type VectorField struct {
	Engine

	Name       string
	Dimensions int
	Chunks     bool
}

// CheckIndexable returns an error if the engine has no mapping that indexes the field.
func (v VectorField) CheckIndexable() error {
	fault := &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  fmt.Sprintf("this version of Elasticsearch cannot index vectors with %d dimensions", v.Dimensions),
		Fix:   "upgrade to Elasticsearch 8.11 or later",
	}

	switch {
	case !v.Elasticsearch:
		return nil
	case v.Dimensions > 4096:
		fault.Fix = "choose a model with at most 4,096 dimensions"
	case v.Chunks && v.isBefore(8, 11):
		fault.What = "this version of Elasticsearch cannot index the vectors of chunks"
	case v.isBefore(8, 0), v.Dimensions > 1024 && v.isBefore(8, 8), v.Dimensions > 2048 && v.isBefore(8, 11):
	default:
		return nil
	}
	return fault
}

func (v VectorField) mapping() string {
	vector := fmt.Sprintf(`{"type": "dense_vector", "dims": %d, "index": true, "similarity": "cosine"}`, v.Dimensions)
	if !v.Elasticsearch {
		library := "lucene"
		if v.isBefore(2, 2) || v.Dimensions > 1024 && v.isBefore(2, 12) { // opensearch-project/k-NN pull request 1346
			library = "nmslib"
		}
		vector = fmt.Sprintf(`{"type": "knn_vector", "dimension": %d, "method": {"name": "hnsw", "engine": %q, "space_type": "cosinesimil"}}`,
			v.Dimensions, library)
	}

	if !v.Chunks {
		return vector
	}
	return `{"type": "nested", "properties": {
        "index": {"type": "integer"},
        "start": {"type": "integer"},
        "text": {"type": "text", "index": false},
        "hash": {"type": "keyword", "index": false, "doc_values": false},
        "vector": ` + vector + `
      }}`
}
