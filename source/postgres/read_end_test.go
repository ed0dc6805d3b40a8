package postgres

import (
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
	"github.com/kafkasync/kafkasync/source/postgres/internal/pgtest"
)

func TestReader_CanStopAtRowThatWasLastWhenScanBegan(t *testing.T) {
	tier.Set(t, tier.Integration)
	r := newDualFormatReader(t,
		`CREATE TABLE lines (label text, shop text COLLATE "C", line int, PRIMARY KEY (shop, line))`,
		"CREATE TABLE empty (id int PRIMARY KEY)",
		`INSERT INTO lines VALUES ('a', 'B', 9), ('c', 'a''\', 2), ('b', 'a''\', 1)`)
	reader := openPages(t, r.source(t, pgtest.Select(pgtest.Columns{"public.lines": {"label"}, "public.empty": {"id"}})))

	where, _, err := reader.WhereUpToCurrentLastRow(t.Context(), "public.empty")
	if where != "" || err != nil {
		t.Errorf("got %q and %v of an empty table, want neither", where, err)
	}

	where, shape, err := reader.WhereUpToCurrentLastRow(t.Context(), "public.lines")
	if err != nil {
		t.Fatal(err)
	}

	r.run(t, `INSERT INTO lines VALUES ('before', 'Z', 1), ('behind', 'a''\', 3), ('behind', 'b', 1)`)
	var b source.Batch
	page, err := reader.Next(t.Context(), source.Page{Table: "public.lines", Where: where, Limit: 9}, &b)
	if got, want := ids(b.Changes), "a before b c"; err != nil || got != want || page.Read != 6 || page.Shape != shape {
		t.Errorf("%s: got %s of %+v, and %v, want %s of 6 rows with the shape %s", where, got, page, err, want, shape)
	}
}
