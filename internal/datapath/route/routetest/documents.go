package routetest

import (
	"bytes"
	"encoding/json"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/datapath/route"
	"github.com/kafkasync/kafkasync/source"
)

// Loadable is a source whose rows can be read in pages, and as documents.
type Loadable interface {
	source.Readable
	NewLoader(checkpoint func() source.Position) source.Loader
}

// AssertDocumentsMatchRows fails the test unless each row of the tables can be loaded as a document
// by its message key, under every encoding. The document must have the same values as the message,
// except in JSON columns. open returns a source that uses the given selector.
func AssertDocumentsMatchRows(t *testing.T, open func(source.Selector) Loadable, rules []route.Rule, tables []string) {
	t.Helper()
	for _, enc := range []route.Encoding{{}, {BigintAsString: true, BinaryAsBase64: true}} {
		router, err := route.New("shop", rules, enc)
		if err != nil {
			t.Fatal(err)
		}

		s := open(router)
		reader, err := s.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		loader := s.NewLoader(func() source.Position { return "" })

		for _, table := range tables {
			const maxRows = 1000
			var rows source.Batch
			if _, err := reader.Next(t.Context(), source.Page{Table: table, Limit: maxRows}, &rows); err != nil || len(rows.Changes) == 0 {
				t.Fatalf("%s: got %d rows and %v, want some", table, len(rows.Changes), err)
			}

			var keys []string
			for i := range rows.Changes {
				made, err := router.Append(nil, new(route.Buffer), &rows.Changes[i])
				if err != nil {
					t.Fatal(err)
				}
				keys = append(keys, string(made[0].Key))
			}

			documents := loader.NewDocumentReader(source.Query{Table: table})
			if got, _, err := documents.Keys(t.Context(), "", maxRows); err != nil || !slices.Equal(got, keys) {
				t.Errorf("%s: got the keys %.100q and %v, want %.100q", table, got, err, keys)
			}
			assertDocumentFieldsMatchRows(t, documents, enc, keys, rows.Changes)
		}

		loader.Close(t.Context())
		if err := reader.Close(); err != nil {
			t.Error(err)
		}
	}
}

func assertDocumentFieldsMatchRows(t *testing.T, documents source.Documents, enc route.Encoding, keys []string, rows []source.Change) {
	t.Helper()
	table := rows[0].Table
	found := make([]bool, len(keys))
	err := documents.Load(t.Context(), keys, func(i int, fields []source.Field, rejected error) error {
		text, err := route.AppendDocument(nil, fields, enc, nil)
		found[i] = true
		if rejected != nil || err != nil || !json.Valid(text) {
			t.Errorf("%s, key %.100q: got %.300s, %v and %v, want a document", table.Name, keys[i], text, rejected, err)
		}

		for _, f := range fields {
			want := rows[i].New[slices.Index(table.Columns, f.Name)]
			if f.Value.Kind != want.Kind || f.As != source.JSON && !bytes.Equal(f.Value.Bytes, want.Bytes) {
				t.Errorf("%s, key %.100q, column %s: got %.100q of kind %d, want %.100q of kind %d",
					table.Name, keys[i], f.Name, f.Value.Bytes, f.Value.Kind, want.Bytes, want.Kind)
			}
		}
		return nil
	})

	if missing := slices.Index(found, false); err != nil || missing >= 0 {
		t.Errorf("%s: got %v, and no document for the key %.100q", table.Name, err, keys[max(missing, 0)])
	}
}
