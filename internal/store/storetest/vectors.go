package storetest

import (
	"encoding/json"
	"math"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

// VectorField is the field in which RunVectorTests stores vectors with three dimensions.
const VectorField = "embedding"

// RunVectorTests tests an empty target whose Reader is a target.VectorReader. The callback
// `document` must build a test document for each of the IDs "1" to "4".
func RunVectorTests(t *testing.T, dest target.Target, document func(id string, version int64) target.Document) {
	t.Helper()
	gen := createGeneration(t, dest, older)
	with := func(id string, version int64, values string, state target.VectorState) target.Document {
		d := document(id, baseVersion+version)
		d.Vectors = []target.Vector{{Field: VectorField}}
		d.VectorState = state
		if values != "" {
			d.Vectors[0].Values = []byte(values)
			d.Vectors[0].Source = "abc" + id
		}
		return d
	}

	docs := []target.Document{
		with("1", 2, "[0.5,-1.0,1e-09]", target.VectorsCurrent),
		with("2", 2, "[0.25,0.5,1.0]", target.VectorsPending),
		with("3", 2, "", target.VectorsPending),
		with("4", 2, "", target.VectorsRejected),
	}
	must(t, gen.Writer.TryWrite(t.Context(), docs[0]))
	gen.writeDocuments(t, docs...)
	gen.requireVectors(t, docs, "2", "3")

	gen.writeDocuments(t, with("1", 1, "[1.0,1.0,1.0]", target.VectorsPending),
		with("2", 1, "[1.0,1.0,1.0]", target.VectorsCurrent))
	gen.requireVectors(t, docs, "2", "3")

	docs = []target.Document{
		with("1", 3, "", target.VectorsCurrent),
		with("2", 2, "[1.0,2.0,3.0]", target.VectorsCurrent),
		with("4", 3, "[3.0,2.0,1.0]", target.VectorsCurrent),
	}
	gen.writeDocuments(t, append(docs, deletion("3", 3))...)
	gen.requireVectors(t, docs)
}

func (gen generation) requireVectors(t *testing.T, docs []target.Document, pending ...string) {
	t.Helper()
	must(t, target.NewView(gen.Reader, gen.name).Refresh(t.Context()))
	reader := gen.Reader.(target.VectorReader)
	all := []string{"1", "2", "3", "4"}

	ids, total, err := reader.ListDocsAwaitingEmbedding(t.Context(), gen.name, 10)
	slices.Sort(ids)
	if err != nil || !slices.Equal(ids, pending) || total != int64(len(pending)) {
		t.Fatalf("got the pending %q of %d and %v, want %q", ids, total, err, pending)
	}
	ids, total, err = reader.ListDocsAwaitingEmbedding(t.Context(), gen.name, 0)
	if err != nil || len(ids) > 0 || total != int64(len(pending)) {
		t.Fatalf("got the pending %q of %d and %v, want only their number", ids, total, err)
	}

	hashes, err := gen.Reader.DocumentHashes(t.Context(), gen.name, all)
	must(t, err)
	vectors, err := reader.Vectors(t.Context(), gen.name, all, []string{VectorField}, false)
	must(t, err)

	for _, d := range docs {
		if (hashes[d.ID] == target.Hash(d.Body)) == (d.VectorState == target.VectorsRejected) || hashes[d.ID] == 0 {
			t.Errorf("document %s: got the hash %d, want that of its body, unless its text was rejected",
				d.ID, hashes[d.ID])
		}

		var got target.Vector
		if len(vectors[d.ID]) > 0 {
			got = vectors[d.ID][0]
		}
		var gotValues, wantValues []float32
		_ = json.Unmarshal(got.Values, &gotValues) // nil stays nil
		_ = json.Unmarshal(d.Vectors[0].Values, &wantValues)
		if got.Source != d.Vectors[0].Source || !slices.Equal(gotValues, wantValues) {
			t.Errorf("document %s: got the vector %s of %s, want %s of %s",
				d.ID, got.Values, got.Source, d.Vectors[0].Values, d.Vectors[0].Source)
		}
	}
}

// SampleDocument returns a test document whose JSON body has a field called "name".
func SampleDocument(id string, version int64) target.Document {
	return doc(id, version-baseVersion)
}

// ChunkedDocument returns a SampleDocument with a chunk for each vector; "" is a pending chunk. A
// chunk's text and source are derived from its vector.
func ChunkedDocument(id string, version int64, vectors ...string) target.Document {
	d := doc(id, version)
	chunks := make([]target.Chunk, len(vectors))
	for i, values := range vectors {
		chunks[i] = (target.Chunk{Start: 10 * i, Text: "\"茶'\n\\ " + values})
		if values != "" {
			chunks[i].Vector = target.Vector{Values: []byte(values), Source: values[1:2]}
		}
	}

	d.Vectors = []target.Vector{{Field: VectorField, Chunks: chunks}}
	return d
}

// RunChunkTests tests an empty target that stores chunks in VectorField. It leaves the document "1"
// with the vectors [3,2,1] and [1,2,3], and the document "4" with [2,2,-2].
func RunChunkTests(t *testing.T, dest target.Target) {
	t.Helper()
	const a, b, c = "[1.0,2.0,3.0]", "[2.0,2.0,-2.0]", "[3.0,2.0,1.0]"
	gen := createGeneration(t, dest, older)

	docs := []target.Document{
		ChunkedDocument("1", 2, a, b, c),
		ChunkedDocument("2", 2, a, "", a),
		ChunkedDocument("3", 2, c),
		ChunkedDocument("4", 2),
	}
	must(t, gen.Writer.TryWrite(t.Context(), docs[0]))
	gen.writeDocuments(t, docs...)
	gen.requireChunks(t, docs)

	gen.writeDocuments(t, ChunkedDocument("1", 1, c), deletion("2", 1), ChunkedDocument("4", 1, a))
	gen.requireChunks(t, docs)

	docs = []target.Document{
		ChunkedDocument("1", 3, c, a),
		ChunkedDocument("2", 3),
		deletion("3", 3),
		ChunkedDocument("4", 2, b),
	}
	gen.writeDocuments(t, docs...)
	gen.writeDocuments(t, ChunkedDocument("3", 2, c))
	gen.requireChunks(t, docs)
}

func (gen generation) requireChunks(t *testing.T, docs []target.Document) {
	t.Helper()
	must(t, target.NewView(gen.Reader, gen.name).Refresh(t.Context()))

	all := []string{"1", "2", "3", "4"}
	hashes, err := gen.Reader.DocumentHashes(t.Context(), gen.name, all)
	must(t, err)
	vectors, err := gen.Reader.(target.VectorReader).Vectors(t.Context(), gen.name, all, []string{VectorField}, true)
	must(t, err)
	counts, err := gen.Reader.(target.ChunkCounter).CountChunks(t.Context(), gen.name, all)
	must(t, err)

	for _, d := range docs {
		var want []target.Chunk
		if d.Body != nil {
			want = slices.Clone(d.Vectors[0].Chunks)
		}
		if counts[d.ID] != len(want) || d.Body != nil && hashes[d.ID] != target.Hash(d.Body) {
			t.Errorf("document %s: got %d chunks and the hash %d, want %d and the hash of its body",
				d.ID, counts[d.ID], hashes[d.ID], len(want))
		}

		want = slices.DeleteFunc(want, func(c target.Chunk) bool { return c.Values == nil })
		if !slices.EqualFunc(vectors[d.ID], want, func(v target.Vector, c target.Chunk) bool {
			return v.Source == c.Source && isSameVector(v.Values, c.Values)
		}) {
			t.Errorf("document %s: got the vectors %v, want those of %v", d.ID, vectors[d.ID], want)
		}
	}
}

// isSameVector allows for the last bits of a float32. Elasticsearch 9.2 stores a vector normalized,
// and multiplies it by its length again.
func isSameVector(a, b []byte) bool {
	var x, y []float64
	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil &&
		slices.EqualFunc(x, y, func(x, y float64) bool { return math.Abs(x-y) <= 1e-6*math.Abs(y) })
}
