package storetest

import (
	"encoding/json"
	"slices"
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
			t.Errorf("document %s: got the vector %s, want %s", d.ID, got, d.Vectors[0])
		}
	}
}

// SampleDocument returns a test document whose JSON body has a field called "name".
func SampleDocument(id string, version int64) store.Document {
	return doc(id, version-baseVersion)
}
