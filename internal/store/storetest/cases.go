package storetest

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store"
)

func testHighestVersionWins(t *testing.T, f generation) {
	f.requireDocuments(t)
	f.writeDocuments(t)
	f.writeDocuments(t, doc("1", 2), doc("2", 2), doc("3", 2))
	again := store.Document{ID: "3", Version: base + 2, Body: []byte(`{"name":"loaded again"}`)}
	f.writeDocuments(t, doc("1", 1), doc("2", 3), again)
	f.requireDocuments(t, doc("1", 2), doc("2", 3), again)
}

func testDeleteBlocksOlderWrites(t *testing.T, f generation) {
	f.writeDocuments(t, doc("deleted", 2), doc("newer than its delete", 4), doc("as old as its delete", 3))
	f.writeDocuments(t, deletion("deleted", 3), deletion("newer than its delete", 3), deletion("as old as its delete", 3), deletion("never there", 3))
	f.writeDocuments(t, deletion("never there", 1)) // must not lower the tombstone's version
	f.writeDocuments(t, doc("deleted", 2), doc("never there", 2))
	f.requireDocuments(t, doc("newer than its delete", 4))

	f.writeDocuments(t, doc("deleted", 3), doc("never there", 4))
	f.requireDocuments(t, doc("newer than its delete", 4), doc("deleted", 3), doc("never there", 4))
}

func testLargeVersionsAreNotRounded(t *testing.T, f generation) {
	const lowest, highest = 1 - base, 1<<54 - 1 - base
	f.writeDocuments(t, doc("low", lowest), doc("high", highest-2), doc("highest", highest), doc("deleted", highest-2))
	f.writeDocuments(t, doc("high", highest-3), deletion("highest", highest-1), deletion("deleted", highest-1))
	f.writeDocuments(t, doc("deleted", highest-2))
	f.requireDocuments(t, doc("low", lowest), doc("high", highest-2), doc("highest", highest))
	must(t, f.Writer.DeleteOlder(t.Context(), f.name, base+highest-1))
	f.requireDocuments(t, doc("highest", highest))
}

func testUnusualIDsAndBodiesRoundTrip(t *testing.T, f generation) {
	docs := []store.Document{
		{ID: "empty", Version: base, Body: []byte(`{}`)},
		{ID: "nested", Version: base, Body: []byte(`{"name":"<ü> \"&\" \\ \n","skus":["a","b"],"price":9.5,"maker":{"id":9007199254740993},"gone":null}`)},
		{ID: "large", Version: base, Body: fmt.Appendf(nil, `{"name":"%s"}`, strings.Repeat("many words ", 200_000))},
	}
	for _, id := range []string{`["acme",7]`, "a b/ü?#%2F", "*", "-1", "A", "a", "two\nlines", strings.Repeat("k", 500)} {
		docs = append(docs, doc(id, 1))
	}
	f.writeDocuments(t, docs...)
	f.requireDocuments(t, docs...)
}

func testDeleteOlderKeepsNewerVersions(t *testing.T, f generation) {
	var all, kept []store.Document
	for n := range 2400 { // more than a page or a batch of any target
		all = append(all, doc(strconv.Itoa(n), int64(n%4)))
		if n%4 >= 2 {
			kept = append(kept, all[n])
		}
	}
	f.writeDocuments(t, all...)
	f.requireDocuments(t, all...)
	f.writeDocuments(t, doc("just written", 1))
	for _, version := range []int64{2, 2, 1} { // repeated, and then an earlier one
		must(t, f.Writer.DeleteOlder(t.Context(), f.name, base+version))
	}
	f.requireDocuments(t, kept...)
	f.writeDocuments(t, doc("0", 2))
	f.requireDocuments(t, append(kept, doc("0", 2))...)
}

func testListMissesNoIDDuringRewrites(t *testing.T, f generation) {
	if f.Reader == nil {
		return
	}
	var all []store.Document
	var want []string
	for n := range 2400 {
		all = append(all, doc(strconv.Itoa(n), int64(n%3)))
		if n%3 < 2 {
			want = append(want, all[n].ID)
		}
	}
	f.writeDocuments(t, all...)
	got := f.listIDsBelowVersion(t, base+2, func(ids []string) {
		var docs []store.Document
		for i, id := range ids {
			docs = append(docs, []store.Document{doc(id, 2), deletion(id, 2)}[i%2])
		}
		f.writeDocuments(t, docs...)
	})
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("got %d IDs, want exactly the %d with a lower version", len(got), len(want))
	}
	if left := f.listIDsBelowVersion(t, base+2, func([]string) {}); len(left) > 0 {
		t.Errorf("got %d IDs after the sweep, want none", len(left))
	}
}

func testNewestOfConcurrentWritesWins(t *testing.T, f generation) {
	const writers, versions = 4, 20
	var group sync.WaitGroup
	for first := range int64(writers) {
		group.Go(func() {
			for v := first; v < versions; v += writers {
				second := doc("deleted last", v)
				if v%2 == 1 {
					second.Body = nil
				}
				if rejected, err := f.Writer.Write(t.Context(), f.name, []store.Document{doc("written last", v), second}); err != nil || len(rejected) > 0 {
					t.Errorf("got the error %v and the refusals %v, want none", err, rejected)
				}
			}
		})
	}
	group.Wait()
	f.requireDocuments(t, doc("written last", versions-1))
}

func testTryWriteLeavesNoData(t *testing.T, f generation) {
	f.writeDocuments(t, doc("1", 1))
	for _, d := range []store.Document{{}, doc("1", 5), doc("2", 5)} {
		must(t, f.Writer.TryWrite(t.Context(), d))
	}
	f.requireDocuments(t, doc("1", 1))
	f.writeDocuments(t, doc("1", 2), doc("2", 2)) // TryWrite must not leave a version behind
	f.requireDocuments(t, doc("1", 2), doc("2", 2))
}

func testWatermarkDetectsLoss(t *testing.T, f generation) {
	if f.Marker == nil {
		return
	}
	mark := func(least, next int64) {
		t.Helper()
		must(t, f.Marker.CheckAndRaiseMark(t.Context(), f.name, least, next))
	}
	generation{f.Target, newer}.requireDataLossError(t, 0, "a fill that was never created")
	f.requireDataLossError(t, 1, "a new fill, asked for the mark 1")
	mark(0, base+1)
	mark(0, base+1)
	f.requireDataLossError(t, base+2, "a mark that is one too low")
	f.requireDataLossError(t, base+2, "a mark that is one too low, asked again")

	f.writeDocuments(t, doc("1", 1))
	mark(0, base)                              // a slow process does not lower the mark
	createIndexGeneration(t, f.Target, f.name) // nor does one that creates the generation again
	mark(base+1, base+2)
	f.requireDocuments(t, doc("1", 1))
	must(t, f.Writer.DeleteOlder(t.Context(), f.name, base+10))
	mark(base+2, base+3)
}

func testOldIndexWritesCannotAffectReindex(t *testing.T, old generation) {
	if old.Marker == nil {
		return
	}
	old.writeDocuments(t, doc("1", 1), doc("2", 1))
	must(t, old.Marker.CheckAndRaiseMark(t.Context(), old.name, 0, 7))
	f := createIndexGeneration(t, old.Target, newer)
	f.requireDataLossError(t, 7, "a newer fill, asked for the mark of the former one")
	f.writeDocuments(t, doc("1", 2))
	must(t, f.Writer.DeleteOlder(t.Context(), f.name, base+2))
	must(t, f.Marker.CheckAndRaiseMark(t.Context(), f.name, 0, 3))

	// A process with the old config file keeps writing to the old index. In a target that is
	// reindexed in place, those writes may fail. But they must not fail with ErrLost (data loss),
	// which would trigger yet another reindex.
	_, err := old.Writer.Write(t.Context(), old.name, []store.Document{doc("1", 5), doc("3", 5)})
	err = errors.Join(err, old.Writer.DeleteOlder(t.Context(), old.name, base+4), old.Marker.Create(t.Context(), old.name, store.Owner{}), old.Marker.CheckAndRaiseMark(t.Context(), old.name, 7, 8))
	if errors.Is(err, store.ErrLost) || err != nil && f.Switch != nil {
		t.Fatalf("the former fill got %v", err)
	}
	f.requireDocuments(t, doc("1", 2))
	f.requireDataLossError(t, 8, "a newer fill, asked for the mark that the former one has set since")
	if f.Switch == nil {
		return
	}

	old.requireDocuments(t, doc("1", 5), doc("3", 5))
	for _, name := range []string{old.name, f.name, f.name} {
		must(t, f.Switch.Serve(t.Context(), name, false))
	}
	for range 2 {
		must(t, f.Switch.Remove(t.Context(), old.name))
	}
	if _, err := old.Writer.Write(t.Context(), old.name, []store.Document{doc("1", 6)}); !errors.Is(err, store.ErrLost) {
		t.Errorf("a write to a removed fill: got %v, want ErrLost", err)
	}
	old.requireDataLossError(t, 0, "a removed fill")
	f.requireDocuments(t, doc("1", 2))
	must(t, f.Marker.CheckAndRaiseMark(t.Context(), f.name, 3, 4))
}
