package storetest

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/kafkasync/kafkasync/internal/store/target"
)

func testHighestVersionWins(t *testing.T, gen generation) {
	gen.requireDocuments(t)
	gen.writeDocuments(t)
	gen.writeDocuments(t, doc("1", 2), doc("2", 2), doc("3", 2))
	again := target.Document{ID: "3", Version: baseVersion + 2, Body: []byte(`{"name":"loaded again"}`)}
	gen.writeDocuments(t, doc("1", 1), doc("2", 3), again)
	gen.requireDocuments(t, doc("1", 2), doc("2", 3), again)
}

func testDeleteBlocksOlderWrites(t *testing.T, gen generation) {
	gen.writeDocuments(t, doc("deleted", 2), doc("newer than its delete", 4), doc("as old as its delete", 3))
	gen.writeDocuments(t,
		deletion("deleted", 3), deletion("newer than its delete", 3),
		deletion("as old as its delete", 3), deletion("never there", 3))
	gen.writeDocuments(t, deletion("never there", 1)) // must not lower the tombstone's version
	gen.writeDocuments(t, doc("deleted", 2), doc("never there", 2))
	gen.requireDocuments(t, doc("newer than its delete", 4))

	gen.writeDocuments(t, doc("deleted", 3), doc("never there", 4))
	gen.requireDocuments(t, doc("newer than its delete", 4), doc("deleted", 3), doc("never there", 4))
}

func testLargeVersionsAreNotRounded(t *testing.T, gen generation) {
	const lowest, highest = 1 - baseVersion, 1<<54 - 1 - baseVersion
	gen.writeDocuments(t, doc("low", lowest), doc("high", highest-2),
		doc("highest", highest), doc("deleted", highest-2))
	gen.writeDocuments(t, doc("high", highest-3), deletion("highest", highest-1), deletion("deleted", highest-1))
	gen.writeDocuments(t, doc("deleted", highest-2))
	gen.requireDocuments(t, doc("low", lowest), doc("high", highest-2), doc("highest", highest))

	must(t, gen.Writer.DeleteBelowVersion(t.Context(), gen.name, baseVersion+highest-1))
	gen.requireDocuments(t, doc("highest", highest))
}

func testUnusualIDsAndBodiesRoundTrip(t *testing.T, gen generation) {
	docs := []target.Document{
		{ID: "empty", Version: baseVersion, Body: []byte(`{}`)},
		{
			ID:      "nested",
			Version: baseVersion,
			Body:    []byte(`{"name":"<ü> \"&\" \\ \n","skus":["a","b"],"price":9.5,"maker":{"id":9007199254740993},"gone":null}`),
		},
		{
			ID:      "large",
			Version: baseVersion,
			Body:    fmt.Appendf(nil, `{"name":"%s"}`, strings.Repeat("many words ", 200_000)),
		},
	}
	for _, id := range []string{
		`["acme",7]`,
		"a b/ü?#%2F",
		"*",
		"-1",
		"A",
		"a",
		"two\nlines",
		strings.Repeat("k", 500),
	} {
		docs = append(docs, doc(id, 1))
	}

	gen.writeDocuments(t, docs...)
	gen.requireDocuments(t, docs...)
}

func testDeleteBelowVersionKeepsNewer(t *testing.T, gen generation) {
	var all, kept []target.Document
	for n := range 2400 { // more than a page or a batch of any target
		all = append(all, doc(strconv.Itoa(n), int64(n%4)))
		if n%4 >= 2 {
			kept = append(kept, all[n])
		}
	}
	gen.writeDocuments(t, all...)
	gen.requireDocuments(t, all...)

	gen.writeDocuments(t, doc("just written", 1))
	for _, version := range []int64{2, 2, 1} { // repeated, and then an earlier one
		must(t, gen.Writer.DeleteBelowVersion(t.Context(), gen.name, baseVersion+version))
	}
	gen.requireDocuments(t, kept...)

	gen.writeDocuments(t, doc("0", 2))
	gen.requireDocuments(t, append(kept, doc("0", 2))...)
}

func testListMissesNoIDDuringRewrites(t *testing.T, gen generation) {
	if gen.Reader == nil {
		return
	}

	var all []target.Document
	var want []string
	for n := range 2400 {
		all = append(all, doc(strconv.Itoa(n), int64(n%3)))
		if n%3 < 2 {
			want = append(want, all[n].ID)
		}
	}
	gen.writeDocuments(t, all...)

	got := gen.listIDsBelowVersion(t, baseVersion+2, func(ids []string) {
		var docs []target.Document
		for i, id := range ids {
			docs = append(docs, []target.Document{doc(id, 2), deletion(id, 2)}[i%2])
		}
		gen.writeDocuments(t, docs...)
	})

	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("got %d IDs, want exactly the %d with a lower version", len(got), len(want))
	}
	if left := gen.listIDsBelowVersion(t, baseVersion+2, func([]string) {}); len(left) > 0 {
		t.Errorf("got %d IDs after the sweep, want none", len(left))
	}
}

// All documents have one version, and the end of each page is deleted before the next is read.
func testListResumesAfterDeletedDocuments(t *testing.T, gen generation) {
	if gen.Reader == nil {
		return
	}

	var all []target.Document
	for n := range 2400 {
		all = append(all, doc([]string{"a", "B", "é", "a b"}[n%4]+strconv.Itoa(n), 0))
	}
	gen.writeDocuments(t, all...)

	got := gen.listIDsBelowVersion(t, math.MaxInt64, func(ids []string) {
		var docs []target.Document
		for _, id := range ids[len(ids)/2:] {
			docs = append(docs, deletion(id, 1))
		}
		gen.writeDocuments(t, docs...)
	})
	if want := slices.Sorted(slices.Values(target.IDs(all))); !slices.Equal(got, want) {
		t.Errorf("got %d IDs, want all %d", len(got), len(want))
	}
}

func testNewestOfConcurrentWritesWins(t *testing.T, gen generation) {
	const writers, versions = 4, 20
	var group sync.WaitGroup
	for first := range int64(writers) {
		group.Go(func() {
			for v := first; v < versions; v += writers {
				second := doc("deleted last", v)
				if v%2 == 1 {
					second.Body = nil
				}

				docs := []target.Document{doc("written last", v), second}
				rejected, err := gen.Writer.Write(t.Context(), gen.name, docs)
				if err != nil || len(rejected) > 0 {
					t.Errorf("got the error %v and the rejections %v, want none", err, rejected)
				}
			}
		})
	}

	group.Wait()
	gen.requireDocuments(t, doc("written last", versions-1))
}

func testTryWriteLeavesNoData(t *testing.T, gen generation) {
	gen.writeDocuments(t, doc("1", 1))
	for _, d := range []target.Document{{}, doc("1", 5), doc("2", 5)} {
		must(t, gen.Writer.TryWrite(t.Context(), d))
	}
	gen.requireDocuments(t, doc("1", 1))
	gen.writeDocuments(t, doc("1", 2), doc("2", 2)) // TryWrite must not leave a version behind
	gen.requireDocuments(t, doc("1", 2), doc("2", 2))
}

func testTargetDetectsDataLoss(t *testing.T, gen generation) {
	if gen.Marker == nil {
		return
	}

	mark := func(least, next int64) {
		t.Helper()
		must(t, gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, least, next))
	}

	generation{gen.Target, newer}.requireDataLossError(t, 0, "a generation that was never created")
	gen.requireDataLossError(t, 1, "a new generation, asked for the mark 1")
	mark(0, baseVersion+1)
	mark(0, baseVersion+1)
	gen.requireDataLossError(t, baseVersion+2, "a mark that is one too low")
	gen.requireDataLossError(t, baseVersion+2, "a mark that is one too low, asked again")

	gen.writeDocuments(t, doc("1", 1))
	mark(0, baseVersion)                      // a slow process does not lower the mark
	createGeneration(t, gen.Target, gen.name) // nor does one that creates the generation again
	mark(baseVersion+1, baseVersion+2)
	gen.requireDocuments(t, doc("1", 1))
	must(t, gen.Writer.DeleteBelowVersion(t.Context(), gen.name, baseVersion+10))
	mark(baseVersion+2, baseVersion+3)
}

func testOldWritesDoNotReachNewGeneration(t *testing.T, old generation) {
	if old.Marker == nil {
		return
	}

	old.writeDocuments(t, doc("1", 1), doc("2", 1))
	must(t, old.Marker.CheckAndRaiseDataLossCounter(t.Context(), old.name, 0, 7))

	gen := createGeneration(t, old.Target, newer)
	gen.requireDataLossError(t, 7, "a newer generation, asked for the mark of the older one")
	gen.writeDocuments(t, doc("1", 2))
	must(t, gen.Writer.DeleteBelowVersion(t.Context(), gen.name, baseVersion+2))
	must(t, gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, 0, 3))

	// A process with the old config file keeps writing to the old generation. In a target that is
	// reindexed in place, those writes may fail. But they must not fail with ErrDataLost (data
	// loss), which would trigger yet another reindex.
	_, err := old.Writer.Write(t.Context(), old.name, []target.Document{doc("1", 5), doc("3", 5)})
	err = errors.Join(err,
		old.Writer.DeleteBelowVersion(t.Context(), old.name, baseVersion+4),
		old.Marker.Create(t.Context(), old.name, target.Owner{}),
		old.Marker.CheckAndRaiseDataLossCounter(t.Context(), old.name, 7, 8))
	if errors.Is(err, target.ErrDataLost) || err != nil && gen.Switch != nil {
		t.Fatalf("the older generation: got %v, want no data loss, and no error if it has its own index", err)
	}
	gen.requireDocuments(t, doc("1", 2))
	gen.requireDataLossError(t, 8, "a newer generation, asked for the mark that the older one has set since")
	if gen.Switch == nil {
		return
	}

	old.requireDocuments(t, doc("1", 5), doc("3", 5))
	for _, name := range []string{old.name, gen.name, gen.name} {
		must(t, gen.Switch.MakeLive(t.Context(), name, false))
	}
	for range 2 {
		must(t, gen.Switch.Remove(t.Context(), old.name))
	}

	_, err = old.Writer.Write(t.Context(), old.name, []target.Document{doc("1", 6)})
	if !errors.Is(err, target.ErrDataLost) {
		t.Errorf("a write to a removed generation: got %v, want ErrDataLost", err)
	}
	old.requireDataLossError(t, 0, "a removed generation")
	gen.requireDocuments(t, doc("1", 2))
	must(t, gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, 3, 4))
}
