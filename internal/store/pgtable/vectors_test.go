package pgtable_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/store/pgtable"
	"github.com/kafkasync/kafkasync/internal/store/storetest"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// The shared server has no pgvector, so the column is text; make embeddings uses the real type.
func TestVectors_AreKeptInAColumn(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	dest := open(t, pgtable.Config{
		URL: db.url, Table: "public.v", Columns: columns(1, "id", "text", "name", "text"),
		Vectors: []string{storetest.VectorField},
	})
	sample := target.Document{Vectors: []target.Vector{{Field: storetest.VectorField, Values: []byte("[1.0,2.0,3.0]")}}}
	got := fmt.Sprint(dest.Writer.TryWrite(t.Context(), sample))
	if !strings.Contains(got, "CREATE EXTENSION IF NOT EXISTS vector;") ||
		!strings.Contains(got, `"embedding" vector(3)`) {
		t.Errorf("got %s, want the extension, and the column with its dimensions", got)
	}

	db.exec("CREATE TABLE v (id text PRIMARY KEY, name text, embedding text)")
	storetest.RunVectorTests(t, dest, storetest.SampleDocument)
	db.requireResult("SELECT string_agg(coalesce(embedding, 'none'), ' ' ORDER BY id) FROM v",
		"none [1.0,2.0,3.0] [3.0,2.0,1.0]")

	db.exec("UPDATE v SET embedding = '[1,-1,1]' WHERE id = '4'")
	vectors, err := dest.Reader.(target.VectorReader).Vectors(t.Context(), generation,
		[]string{"2", "4"}, []string{storetest.VectorField}, false)
	if err != nil || len(vectors["2"]) != 1 || len(vectors["4"]) != 0 {
		t.Errorf("got %v and %v, want no reuse of the edited vector", vectors, err)
	}
}

func TestVectors_SurviveChangesOfOtherColumns(t *testing.T) {
	tier.Set(t, tier.Integration)
	const next = "20261122-103000"
	db := newDatabase(t)
	db.exec("CREATE TABLE v (id text PRIMARY KEY, name text, embedding text)")
	cfg := pgtable.Config{
		URL:     db.url,
		Table:   "public.v",
		Columns: columns(1, "id", "text", "name", "text"),
		Vectors: []string{storetest.VectorField},
	}
	storetest.RunVectorTests(t, open(t, cfg), storetest.SampleDocument)

	db.exec("ALTER TABLE v ADD price int; ALTER TABLE v RENAME embedding TO e; UPDATE v SET name = 'edited'")
	cfg.Columns = columns(1, "id", "text", "price", "integer", "name", "text")
	cfg.Vectors = []string{"e"}
	dest := open(t, cfg)
	must(t, dest.Marker.Create(t.Context(), next, target.Owner{}))
	got, err := dest.Reader.(target.VectorReader).Vectors(t.Context(), next,
		[]string{"2"}, []string{"e", storetest.VectorField}, false)
	if err != nil || len(got["2"]) != 1 || got["2"][0].Source != "abc2" {
		t.Errorf("got %v and %v, want the stored vector", got, err)
	}
}

func TestChunks_AreKeptInAChildTable(t *testing.T) {
	tier.Set(t, tier.Integration)
	db := newDatabase(t)
	fields := []string{storetest.VectorField}
	dest := open(t, pgtable.Config{
		URL:     db.url,
		Table:   "public.v",
		Columns: columns(1, "id", "text", "name", "text"),
		Vectors: fields,
		Chunks:  fields,
	})
	wide := storetest.ChunkedDocument("1", 1, "[1"+strings.Repeat(",1", 3071)+"]")
	_, fault := kafkasync.FaultOf(dest.Writer.TryWrite(t.Context(), wide))
	_, sql, _ := strings.Cut(fault.Fix, "CREATE EXTENSION IF NOT EXISTS vector;")
	if !strings.Contains(sql, "halfvec(3072)") {
		t.Fatalf("got %v, want the extension, and a column that can be indexed", fault)
	}
	db.exec(strings.Replace(sql, "halfvec(3072)", "text", 1))

	storetest.RunChunkTests(t, dest)
	const all = "SELECT string_agg(concat_ws(' ', id, chunk_index, chunk_start, right(chunk_text, 4)), ', ' " +
		"ORDER BY id, chunk_index) FROM v_embedding"
	const want = "1 0 0 1.0], 1 1 10 3.0], 4 0 0 2.0]"
	db.requireResult(all, want)

	doc := storetest.ChunkedDocument("4", 2, "[2.0,2.0,-2.0]")
	for _, damage := range []string{
		"DELETE FROM v_embedding WHERE id = '4'", "UPDATE v_embedding SET chunk_text = 'edited' WHERE id = '4'",
		"UPDATE v_embedding SET embedding = NULL WHERE id = '4'", "INSERT INTO v_embedding VALUES ('4', 7)",
	} {
		db.exec(damage)
		for _, hash := range []uint64{0, target.Hash(doc.Body)} {
			got, err := dest.Reader.DocumentHashes(t.Context(), generation, []string{"4"})
			if err != nil || got["4"] != hash {
				t.Errorf("%s: got %v and %v, want %d", damage, got, err, hash)
			}

			_, err = dest.Writer.Write(t.Context(), generation, []target.Document{doc})
			must(t, err)
		}
	}

	db.exec("ALTER TABLE v_embedding DROP CONSTRAINT v_embedding_id_fkey; INSERT INTO v_embedding VALUES ('orphan', 0)")
	db.applyFix(dest, "no foreign key")
	db.requireResult(all, want)

	passes := 0
	for want, sql := range []string{"SELECT", "TRUNCATE v_embedding"} {
		db.exec(sql)
		err := dest.Watcher.Watch(t.Context(), generation, func(string) error {
			passes++
			return nil
		})
		if err != nil || passes != want {
			t.Errorf("%s: got %d passes and %v, want %d", sql, passes, err, want)
		}
	}
}

func TestParseArray_FollowsTheColumnType(t *testing.T) {
	dest := open(t, pgtable.Config{
		URL:     "postgres://127.0.0.1/unused",
		Table:   "public.v",
		Columns: columns(1, "text", "text", "list", "text[]", "json", "jsonb"),
	})
	for _, c := range []struct{ column, value, want string }{
		{"text", "{a,b}", ""},
		{"text", "[1]", ""},
		{"list", `{a,"b, c",NULL}`, `["a","b, c",null]`},
		{"list", "{}", "[]"},
		{"json", "[1]", "[1]"},
	} {
		got, err := dest.Reader.(target.ArrayParser).ParseArray(t.Context(), c.column, c.value)
		if err != nil || string(got) != c.want {
			t.Errorf("%s of the column %s: got %q and %v, want %q", c.value, c.column, got, err, c.want)
		}
	}
}
