package main

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/consumer"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// A process that was frozen holds an old row. Its write after resuming must change nothing.
func TestIndex_RejectsOlderVersions(t *testing.T) {
	tier.Set(t, tier.Examples)
	x, err := openIndex(filepath.Join(t.TempDir(), "index"))
	if err != nil {
		t.Fatal(err)
	}
	defer x.bleve.Close()

	put := func(id, version int64, name string) {
		t.Helper()
		items := []consumer.Item[int64, product]{{ID: id, Row: product{Name: name}, Version: version}}
		if err := x.upsert(t.Context(), items); err != nil {
			t.Fatal(err)
		}
	}
	remove := func(id, version int64) {
		t.Helper()
		if err := x.remove(t.Context(), []consumer.Ref[int64]{{ID: id, Version: version}}); err != nil {
			t.Fatal(err)
		}
	}
	assertFinds := func(what, words string, ids ...string) {
		t.Helper()
		if got, err := x.search(t.Context(), words); err != nil || !slices.Equal(got, ids) {
			t.Errorf("%s: searching for %s got %q (%v), want %q", what, words, got, err, ids)
		}
	}

	put(1, 20, "red teapot")
	put(1, 10, "blue teapot")
	assertFinds("an older row came late", "blue")

	put(1, 21, "green teapot") // the delay message of 20
	assertFinds("a delay message", "teapot", "1")
	assertFinds("a delay message", "green", "1")

	remove(1, 20)
	assertFinds("an older delete came late", "teapot", "1")

	remove(1, 30)
	assertFinds("it was deleted", "teapot")
	put(1, 22, "green teapot")
	assertFinds("an older row came after the delete", "teapot")

	put(2, 40, "old kettle")
	put(3, 60, "new kettle")
	older, err := x.idsWithVersionBelow(t.Context(), 50)
	if err != nil || !slices.Equal(slices.Sorted(slices.Values(older)), []int64{1, 2}) {
		t.Errorf("got %d (%v) as older than 50, want 1 and 2", older, err)
	}

	if err := x.truncate(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	assertFinds("a truncate", "kettle", "3")
	put(2, 41, "old kettle")
	assertFinds("a row from before the truncate came late", "kettle", "3")
}
