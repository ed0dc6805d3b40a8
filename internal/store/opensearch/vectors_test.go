package opensearch_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/opensearch"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

func openWithVectors(t *testing.T, settings string) indexFixture {
	e := open(t, "")
	cfg := opensearch.Config{URL: e.url, Index: e.alias, Vectors: []string{storetest.VectorField}}
	e.Index = newIndex(t, cfg, settings)
	return e
}

// The OpenSearch of the tests has no k-NN plugin, so it keeps vectors as arrays.
func TestVectors_AreKeptInTheDocument(t *testing.T) {
	tier.Set(t, tier.Integration)
	settings := ""
	version := os.Getenv("DEVTEST_ELASTICSEARCH")
	searchable := version != "" && version != "7.17"
	if searchable {
		settings = opensearch.InitialIndexSettingsJSON(nil, opensearch.VectorField{
			Name:       storetest.VectorField,
			Dimensions: 3,
			Engine:     opensearch.Engine{Elasticsearch: true},
		})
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
	got := e.rawRequest(t, "POST", "ALIAS/_search?filter_path=hits.hits._id", search)
	if !strings.Contains(got, `[{"_id":"4"}]`) {
		t.Errorf("got %s, want the document 4", got)
	}
}

func TestTryWrite_FailsIfVectorsCannotBeReadBack(t *testing.T) {
	tier.Set(t, tier.Integration)
	e := openWithVectors(t, `{"mappings": {"_source": {"excludes": ["embedding"]}}}`)
	doc := storetest.SampleDocument("1", 1)
	doc.Vectors = []target.Vector{{Field: storetest.VectorField, Values: []byte("[0.5]"), Source: "a"}}
	requireContains(t, e.TryWrite(t.Context(), doc), "does not return the stored vector")
}

func TestChunks_AreKeptInANestedField(t *testing.T) {
	tier.Set(t, tier.Integration)
	field := opensearch.VectorField{
		Engine:     opensearch.Engine{Elasticsearch: true},
		Name:       storetest.VectorField,
		Dimensions: 3,
		Chunks:     true,
	}
	version := os.Getenv("DEVTEST_ELASTICSEARCH")
	settings := `{"mappings": {"properties": {"embedding": {"type": "nested"}}}}`
	searchable := version != "" && version != "7.17"
	if searchable {
		settings = opensearch.InitialIndexSettingsJSON(nil, field)
	}

	e := openWithVectors(t, settings)
	storetest.RunChunkTests(t, e.Target())

	must(t, e.MakeLive(t.Context(), "20261121-103000", false))
	if found, err := e.CheckMapping(t.Context()); err != nil || (len(found) == 0) != searchable {
		t.Errorf("got %v and %v, want a warning unless the field is searchable", found, err)
	}

	if !searchable {
		return
	}

	manual, err := os.ReadFile("../../../docs/guides/embeddings.md")
	must(t, err)
	_, search, _ := strings.Cut(string(manual), "```json\n")
	search, _, _ = strings.Cut(strings.Replace(search, "[0.1, 0.2]", "[1, 2, 4]", 1), "```")
	got := e.rawRequest(t, "POST",
		"ALIAS/_search?filter_path=hits.hits._id,hits.hits.inner_hits.*.hits.hits.fields", search)
	first, second, _ := strings.Cut(got, `"_id":"4"`)
	if strings.Count(got, `"text"`) != 2 || !strings.Contains(first, "[1.0,2.0,3.0]") ||
		!strings.Contains(second, "[2.0,2.0,-2.0]") {
		t.Errorf("got %s, want the documents 1 and 4, each with its best passage", got)
	}
}

func TestVectors_AreReusedAfterAnEditOfAnotherField(t *testing.T) {
	tier.Set(t, tier.Integration)
	const generation = "20261121-103000"
	e := openWithVectors(t, "")
	storetest.RunVectorTests(t, e.Target(), storetest.SampleDocument)
	must(t, e.MakeLive(t.Context(), generation, false))

	e.rawRequest(t, "POST", "ALIAS/_update/2", `{"doc": {"name": "edited"}}`)
	e.rawRequest(t, "POST", "ALIAS/_update/4", `{"doc": {"embedding": [1.0, -1.0, 1.0]}}`)

	got, err := e.Vectors(t.Context(), generation, []string{"2", "4"}, []string{storetest.VectorField}, false)
	if err != nil || len(got["2"]) != 1 || len(got["4"]) != 0 {
		t.Errorf("got %v and %v, want only the vector of document 2", got, err)
	}
}

func TestVectorField_SuitsTheEngineVersion(t *testing.T) {
	for _, c := range []struct {
		elastic                  bool
		major, minor, dimensions int
		chunks                   bool
		want                     string
	}{
		{true, 7, 17, 384, false, "upgrade"},
		{true, 8, 7, 1536, false, "upgrade"},
		{true, 8, 10, 1536, false, "dense_vector"},
		{true, 8, 10, 384, true, "vectors of chunks"},
		{true, 8, 11, 3072, true, "nested"},
		{true, 0, 0, 5000, false, "at most 4,096"},
		{false, 2, 11, 1536, false, "nmslib"},
		{false, 2, 12, 1536, false, "lucene"},
		{false, 0, 0, 1536, false, "lucene"},
	} {
		field := opensearch.VectorField{
			Engine:     opensearch.Engine{Elasticsearch: c.elastic, Major: c.major, Minor: c.minor},
			Dimensions: c.dimensions,
			Chunks:     c.chunks,
		}

		got := opensearch.InitialIndexSettingsJSON(nil, field)
		if err := field.CheckIndexable(); err != nil {
			got = fmt.Sprint(err)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s, want %s", field, got, c.want)
		}
	}
}

// The Elasticsearch of the tests lacks the module that answers GET /, so the answers are scripted.
func TestDetectEngine_ReadsProductAndVersion(t *testing.T) {
	assumed := opensearch.Engine{Elasticsearch: true}
	for answer, want := range map[string]opensearch.Engine{
		`{"version": {"number": "7.17.9"}, "tagline": "You Know, for Search"}`: {
			Elasticsearch: true,
			Major:         7,
			Minor:         17,
		},
		`{"version": {"number": "2.11.1"}, "tagline": "The OpenSearch Project"}`: {Major: 2, Minor: 11},
		`{}`: assumed,

		`{"version": {"number": "7.10.2", "lucene_version": "8.7.0"}, "tagline": "You Know, for Search"}`: {
			Elasticsearch: true,
			Major:         7,
			Minor:         10,
		},
		`{"version": {"number": "7.10.2", "lucene_version": "8.10.1"}, "tagline": "The OpenSearch Project"}`: {
			Major: 1,
		},
		`{"version": {"number": "7.10.2", "lucene_version": "9.7.0"}, "tagline": "The OpenSearch Project"}`: {
			Major: 2,
			Minor: 2,
		},
		`{"version": {"number": "7.10.2", "lucene_version": "9.10.0"}, "tagline": "The OpenSearch Project"}`: {
			Major: 2,
			Minor: 12,
		},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprint(w, answer)
		}))
		got := newIndex(t, opensearch.Config{URL: server.URL, Index: "i"}, "").DetectEngine(t.Context(), assumed)
		if got != want {
			t.Errorf("%s: got %+v, want %+v", answer, got, want)
		}
		server.Close()
	}
}
