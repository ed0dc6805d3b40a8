package storetest

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
)

// VectorField is the field in which RunVectorTests stores vectors with three dimensions.
const VectorField = "embedding"

// RunVectorTests tests an empty target whose Reader is a store.VectorReader. The callback
// `document` must build a test document for each of the IDs "1" to "4".
func RunVectorTests(t *testing.T, target store.Target, document func(id string, version int64) store.Document) {
	t.Helper()
	gen := createGeneration(t, target, older)
	with := func(id string, version int64, values string, state store.VectorState) store.Document {
		d := document(id, baseVersion+version)
		if d.Vectors, d.VectorState = []store.Vector{{Field: VectorField}}, state; values != "" {
			d.Vectors[0].Values, d.Vectors[0].Source = []byte(values), "abc"+id
		}
		return d
	}
	docs := []store.Document{
		with("1", 2, "[0.5,-1.0,1e-09]", store.VectorsCurrent), with("2", 2, "[0.25,0.5,1.0]", store.VectorsPending),
		with("3", 2, "", store.VectorsPending), with("4", 2, "", store.VectorsRefused),
	}
	must(t, gen.Writer.TryWrite(t.Context(), docs[0]))
	gen.writeDocuments(t, docs...)
	gen.requireVectors(t, docs, "2", "3")

	gen.writeDocuments(t, with("1", 1, "[1.0,1.0,1.0]", store.VectorsPending), with("2", 1, "[1.0,1.0,1.0]", store.VectorsCurrent))
	gen.requireVectors(t, docs, "2", "3")

	docs = []store.Document{with("1", 3, "", store.VectorsCurrent), with("2", 2, "[1.0,2.0,3.0]", store.VectorsCurrent), with("4", 3, "[3.0,2.0,1.0]", store.VectorsCurrent)}
	gen.writeDocuments(t, append(docs, deletion("3", 3))...)
	gen.requireVectors(t, docs)
}

func (gen generation) requireVectors(t *testing.T, docs []store.Document, pending ...string) {
	t.Helper()
	if refresher, ok := gen.Reader.(store.Refresher); ok {
		must(t, refresher.Refresh(t.Context(), gen.name))
	}
	reader, all := gen.Reader.(store.VectorReader), []string{"1", "2", "3", "4"}
	ids, total, err := reader.ListDocsAwaitingEmbedding(t.Context(), gen.name, 10)
	if slices.Sort(ids); err != nil || !slices.Equal(ids, pending) || total != int64(len(pending)) {
		t.Fatalf("got the pending %q of %d and %v, want %q", ids, total, err, pending)
	}
	if ids, total, err := reader.ListDocsAwaitingEmbedding(t.Context(), gen.name, 0); err != nil || len(ids) > 0 || total != int64(len(pending)) {
		t.Fatalf("got the pending %q of %d and %v, want only their number", ids, total, err)
	}
	hashes, err := gen.Reader.DocumentHashes(t.Context(), gen.name, all)
	must(t, err)
	vectors, err := reader.Vectors(t.Context(), gen.name, all, []string{VectorField})
	must(t, err)
	for _, d := range docs {
		if (hashes[d.ID] == store.Hash(d.Body)) == (d.VectorState == store.VectorsRefused) || hashes[d.ID] == 0 {
			t.Errorf("document %s: got the hash %d, want that of its body, unless its text was refused", d.ID, hashes[d.ID])
		}
		var got store.Vector
		if len(vectors[d.ID]) > 0 {
			got = vectors[d.ID][0]
		}
		var gotValues, wantValues []float32
		_, _ = json.Unmarshal(got.Values, &gotValues), json.Unmarshal(d.Vectors[0].Values, &wantValues) // nil stays nil
		if got.Source != d.Vectors[0].Source || !slices.Equal(gotValues, wantValues) {
			t.Errorf("document %s: got the vector %s of %s, want %s of %s", d.ID, got.Values, got.Source, d.Vectors[0].Values, d.Vectors[0].Source)
		}
	}
}

// SampleDocument returns a test document whose JSON body has a field called "name".
func SampleDocument(id string, version int64) store.Document {
	return doc(id, version-baseVersion)
}

// ChunkedDocument returns a SampleDocument with a chunk for each vector; "" is a pending chunk. A
// chunk's text and source are derived from its vector.
func ChunkedDocument(id string, version int64, vectors ...string) store.Document {
	d, chunks := doc(id, version), make([]store.Chunk, len(vectors))
	for i, values := range vectors {
		if chunks[i] = (store.Chunk{Start: 10 * i, Text: "\"茶'\n\\ " + values}); values != "" {
			chunks[i].Vector = store.Vector{Values: []byte(values), Source: values[1:2]}
		}
	}
	d.Vectors = []store.Vector{{Field: VectorField, Chunks: chunks}}
	return d
}

// RunChunkTests tests an empty target that stores chunks in VectorField. It leaves the document "1"
// with the vectors [3,2,1] and [1,2,3], and the document "4" with [2,2,-2].
func RunChunkTests(t *testing.T, target store.Target) {
	t.Helper()
	const a, b, c = "[1.0,2.0,3.0]", "[2.0,2.0,-2.0]", "[3.0,2.0,1.0]"
	gen := createGeneration(t, target, older)
	docs := []store.Document{ChunkedDocument("1", 2, a, b, c), ChunkedDocument("2", 2, a, "", a), ChunkedDocument("3", 2, c), ChunkedDocument("4", 2)}
	must(t, gen.Writer.TryWrite(t.Context(), docs[0]))
	gen.writeDocuments(t, docs...)
	gen.requireChunks(t, docs)

	gen.writeDocuments(t, ChunkedDocument("1", 1, c), deletion("2", 1), ChunkedDocument("4", 1, a))
	gen.requireChunks(t, docs)

	docs = []store.Document{ChunkedDocument("1", 3, c, a), ChunkedDocument("2", 3), deletion("3", 3), ChunkedDocument("4", 2, b)}
	gen.writeDocuments(t, docs...)
	gen.writeDocuments(t, ChunkedDocument("3", 2, c))
	gen.requireChunks(t, docs)
}

func (gen generation) requireChunks(t *testing.T, docs []store.Document) {
	t.Helper()
	if refresher, ok := gen.Reader.(store.Refresher); ok {
		must(t, refresher.Refresh(t.Context(), gen.name))
	}
	all := []string{"1", "2", "3", "4"}
	hashes, err := gen.Reader.DocumentHashes(t.Context(), gen.name, all)
	must(t, err)
	vectors, err := gen.Reader.(store.VectorReader).Vectors(t.Context(), gen.name, all, []string{VectorField})
	must(t, err)
	counts, err := gen.Reader.(store.ChunkCounter).CountChunks(t.Context(), gen.name, all)
	must(t, err)
	for _, d := range docs {
		var want []store.Chunk
		if d.Body != nil {
			want = slices.Clone(d.Vectors[0].Chunks)
		}
		if counts[d.ID] != len(want) || d.Body != nil && hashes[d.ID] != store.Hash(d.Body) {
			t.Errorf("document %s: got %d chunks and the hash %d, want %d and the hash of its body", d.ID, counts[d.ID], hashes[d.ID], len(want))
		}
		want = slices.DeleteFunc(want, func(c store.Chunk) bool { return c.Values == nil })
		if !slices.EqualFunc(vectors[d.ID], want, func(v store.Vector, c store.Chunk) bool {
			return v.Source == c.Source && strings.ReplaceAll(string(v.Values), ".0", "") == strings.ReplaceAll(string(c.Values), ".0", "")
		}) {
			t.Errorf("document %s: got the vectors %v, want those of %v", d.ID, vectors[d.ID], want)
		}
	}
}
