package opensearch_test

import (
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
)

func openWithVectors(t *testing.T, settings string) indexFixture {
	e := open(t, "")
	e.Index = newIndex(t, opensearch.Config{URL: e.url, Index: e.alias, Vectors: []string{storetest.VectorField}}, settings)
	return e
}

// The OpenSearch of the tests has no k-NN plugin, so it keeps vectors as arrays.
func TestVectors_AreKeptInTheDocument(t *testing.T) {
	settings, version := "", os.Getenv("DEVTEST_ELASTICSEARCH")
	searchable := version != "" && version != "7.17"
	if searchable {
		settings = opensearch.InitialIndexSettingsJSON(nil, opensearch.VectorField{Name: storetest.VectorField, Dimensions: 3, Elasticsearch: true})
	}
	e := openWithVectors(t, settings)
	storetest.RunVectorTests(t, e.Target(), storetest.SampleDocument)
	must(t, e.MakeLive(t.Context(), "20261121-103000", false))
	found, err := e.CheckMapping(t.Context())
	if err != nil || (len(found) == 0) != searchable {
		t.Errorf("got %v and %v, want a warning unless the field is searchable", found, err)
	}
	if !searchable {
		return
	}
	const search = `{"knn": {"field": "embedding", "query_vector": [3, 2, 0], "k": 1, "num_candidates": 9}}`
	if got := e.rawRequest(t, "POST", "ALIAS/_search?filter_path=hits.hits._id", search); !strings.Contains(got, `[{"_id":"4"}]`) {
		t.Errorf("got %s, want the document 4", got)
	}
}

func TestTryWrite_FailsIfVectorsCannotBeReadBack(t *testing.T) {
	e := openWithVectors(t, `{"mappings": {"_source": {"excludes": ["embedding"]}}}`)
	doc := storetest.SampleDocument("1", 1)
	doc.Vectors = []store.Vector{{Field: storetest.VectorField, Values: []byte("[0.5]"), Source: "a"}}
	requireContains(t, e.TryWrite(t.Context(), doc), "does not return the stored vector")
}
