package pgtable_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
)

// The shared server has no pgvector, so the column is text; make embeddings uses the real type.
func TestVectors_AreKeptInAColumn(t *testing.T) {
	db := newDatabase(t)
	target := open(t, pgtable.Config{
		URL: db.url, Table: "public.v", Columns: columns(1, "id", "text", "name", "text"), Vectors: []string{storetest.VectorField},
	})
	sample := store.Document{Vectors: []store.Vector{{Field: storetest.VectorField, Values: []byte("[1.0,2.0,3.0]")}}}
	got := fmt.Sprint(target.Writer.TryWrite(t.Context(), sample))
	if !strings.Contains(got, "CREATE EXTENSION IF NOT EXISTS vector;") || !strings.Contains(got, `"embedding" vector(3)`) {
		t.Errorf("got %s, want the extension, and the column with its dimensions", got)
	}
	db.exec("CREATE TABLE v (id text PRIMARY KEY, name text, embedding text)")
	storetest.RunVectorTests(t, target, storetest.SampleDocument)
	db.requireResult("SELECT string_agg(coalesce(embedding, 'none'), ' ' ORDER BY id) FROM v", "none [1.0,2.0,3.0] [3.0,2.0,1.0]")

	db.exec("UPDATE v SET embedding = '[0,0,0]' WHERE id = '4'")
	vectors, err := target.Reader.(store.VectorReader).Vectors(t.Context(), generation, []string{"2", "4"}, []string{storetest.VectorField})
	if err != nil || len(vectors["2"]) != 1 || len(vectors["4"]) != 0 {
		t.Errorf("got %s and %v, want no reuse of the edited vector", vectors, err)
	}
}
