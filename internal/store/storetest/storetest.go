// Package storetest is the test suite that every target.Target must pass.
package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

// The names of two generations. As with real names, the newer one sorts higher.
const (
	older = "20261121-103000"
	newer = "20261122-090000"
)

// baseVersion is added to the versions of the tests. Real versions have 16 digits, and a target
// that rounds them must fail.
const baseVersion = 3_590_516_201_743_730

// Run runs the conformance tests for an implementation of target.Target. open must return an empty
// target that no other test uses. If an optional field of the Target, such as Marker, is nil, its
// tests are skipped. Without a Reader, the written documents are not checked.
func Run(t *testing.T, open func(t *testing.T) target.Target) {
	t.Helper()

	tests := []struct {
		name string
		run  func(*testing.T, generation)
	}{
		{"the highest version stays", testHighestVersionWins},
		{"a deleted document does not come back", testDeleteBlocksOlderWrites},
		{"versions are exact up to their limit", testLargeVersionsAreNotRounded},
		{"any key and any document is kept", testUnusualIDsAndBodiesRoundTrip},
		{"older documents are deleted, however many", testDeleteBelowVersionKeepsNewer},
		{"a sweep finds all older documents while it replaces them", testListMissesNoIDDuringRewrites},
		{"a listing resumes after deleted documents", testListResumesAfterDeletedDocuments},
		{"writers at the same time leave the highest version", testNewestOfConcurrentWritesWins},
		{"a try leaves nothing behind", testTryWriteLeavesNoData},
		{"the mark tells a loss", testTargetDetectsDataLoss},
		{"a former fill does not disturb a newer one", testOldWritesDoNotReachNewGeneration},
		{"a fill keeps its first owner", testFirstStoreToClaimGenerationKeepsIt},
		{"a new fill does not inherit the owner", testNewGenerationDoesNotInheritOwnerLabel},
		{"only the owner writes, until another takes over", testOnlyOwnerWrites},
	}

	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			dest := open(t)
			if closer, ok := dest.Writer.(io.Closer); ok {
				t.Cleanup(func() { must(t, closer.Close()) })
			}
			test.run(t, createGeneration(t, dest, older))
		})
	}
}

// generation is one generation in the target under test.
type generation struct {
	target.Target
	name string
}

func createGeneration(t *testing.T, dest target.Target, name string) generation {
	t.Helper()
	if dest.Marker != nil {
		must(t, dest.Marker.Create(t.Context(), name, target.Owner{}))
	}
	return generation{dest, name}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// doc returns a document whose body contains its version.
func doc(id string, version int64) target.Document {
	return target.Document{
		ID:      id,
		Version: baseVersion + version,
		Body:    fmt.Appendf(nil, `{"name":"version %d"}`, version),
	}
}

func deletion(id string, version int64) target.Document {
	return target.Document{ID: id, Version: baseVersion + version}
}

func (gen generation) writeDocuments(t *testing.T, docs ...target.Document) {
	t.Helper()
	if rejected, err := gen.Writer.Write(t.Context(), gen.name, docs); err != nil || len(rejected) > 0 {
		t.Fatalf("writing %d documents: got the error %v and the rejections %v, want none", len(docs), err, rejected)
	}
}

// requireDocuments checks with all methods of the Reader that the target has these documents, and
// no others.
func (gen generation) requireDocuments(t *testing.T, docs ...target.Document) {
	t.Helper()
	if gen.Reader == nil {
		return
	}

	want := map[string]uint64{}
	for _, d := range docs {
		want[d.ID] = target.Hash(d.Body)
	}

	ids := slices.Sorted(maps.Keys(want))
	if got := gen.listIDsBelowVersion(t, math.MaxInt64, func([]string) {}); !slices.Equal(got, ids) {
		t.Fatalf("got %d IDs, beginning with %q, want %d, beginning with %q",
			len(got), got[:min(len(got), 10)], len(ids), ids[:min(len(ids), 10)])
	}
	if got, err := gen.Reader.Count(t.Context(), gen.name); err != nil || got != int64(len(want)) {
		t.Fatalf("got the count %d and %v, want %d", got, err, len(want))
	}

	got := map[string]uint64{}
	for page := range slices.Chunk(append(ids, "never written"), 1000) {
		hashes, err := gen.Reader.DocumentHashes(t.Context(), gen.name, page)
		must(t, err)
		maps.Copy(got, hashes)
	}
	for _, d := range docs {
		if got[d.ID] != want[d.ID] {
			t.Fatalf("document %s: got the hash %d, want %d, which is that of %.100s",
				d.ID, got[d.ID], want[d.ID], d.Body)
		}
	}
	if len(got) != len(want) {
		t.Fatalf("got %d hashes, want %d: none of a document that does not exist", len(got), len(want))
	}

	some := ids[:min(len(ids), 100)]
	count, err := target.NewView(gen.Reader, gen.name).CountOf(t.Context(), append(slices.Clone(some), "never written"))
	if err != nil || count != len(some) {
		t.Fatalf("got a count of %d among the sampled IDs and %v, want %d", count, err, len(some))
	}

	missing, err := target.NewView(gen.Reader, gen.name).
		Missing(t.Context(), append(slices.Clone(some), "never written"))
	if err != nil || !slices.Equal(missing, []string{"never written"}) {
		t.Fatalf("got the missing IDs %.100q and %v, want only the one that was never written", missing, err)
	}

	if len(docs) > 0 {
		d := docs[0]
		got, err := gen.Reader.Get(t.Context(), gen.name, []string{"never written", d.ID})
		if err != nil || len(got) != 1 || got[0].Version != d.Version ||
			!bytes.HasPrefix(got[0].Body, d.Body[:len(d.Body)-1]) {
			t.Fatalf("got %.200s and %v, want version %d of %.100s", fmt.Sprint(got), err, d.Version, d.Body)
		}
	}
}

// listIDsBelowVersion returns the sorted, distinct IDs whose version is lower than below. It calls
// onPage with each page.
func (gen generation) listIDsBelowVersion(t *testing.T, below int64, onPage func(ids []string)) []string {
	t.Helper()
	var all []string
	must(t, target.NewView(gen.Reader, gen.name).ListBelow(t.Context(), below, func(ids []string) error {
		onPage(ids)
		all = append(all, ids...)
		return nil
	}))
	return slicesx.SortedSet(all)
}

// requireDataLossError checks the target's data loss counter (see target.DataLossDetector) against
// the minimum wantMark. It fails the test unless that check returns ErrDataLost.
func (gen generation) requireDataLossError(t *testing.T, wantMark int64, why string) {
	t.Helper()
	err := gen.Marker.CheckAndRaiseDataLossCounter(t.Context(), gen.name, wantMark, wantMark+1)
	if !errors.Is(err, target.ErrDataLost) {
		t.Fatalf("%s: got %v, want ErrDataLost", why, err)
	}
}
