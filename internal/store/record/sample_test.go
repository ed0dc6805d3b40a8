package record

import (
	"fmt"
	"slices"
	"testing"
)

func sampleOf(from, to int, format string) (s Sample) {
	for i := from; i < to; i++ {
		s.Add(fmt.Sprintf(format, i))
	}
	return s
}

func TestSample_CoversEveryFifthOfAnyKindOfKey(t *testing.T) {
	const rows = 20_000
	for _, format := range []string{"%d", "%d000000", "user-%09d", `["tenant",%d]`, "0190c1f2-7c00-7000-8000-%012x"} {
		s := sampleOf(0, rows, format)

		var fifths [5]int
		for i := range rows {
			if id := fmt.Sprintf(format, i); s.Admits(id) && slices.Contains(s.IDs, id) {
				fifths[i*5/rows]++
			}
		}

		if len(s.IDs) != SampleSize || slices.Min(fifths[:]) < 5 {
			t.Errorf("%s: got %d IDs, with %v in the fifths of the table, want %d, spread evenly",
				format, len(s.IDs), fifths, SampleSize)
		}
	}
}

func TestSample_MergesToSampleOfAllDocuments(t *testing.T) {
	var merged Sample
	for _, part := range []Sample{sampleOf(0, 3000, "%d"), sampleOf(3000, 3010, "%d"), sampleOf(2000, 5000, "%d")} {
		change := part.ChangesSince(&Sample{})
		merged.Apply(&change)
		merged.Apply(&change)
	}

	if want := sampleOf(0, 5000, "%d"); !slices.Equal(merged.IDs, want.IDs) {
		t.Errorf("got %q, want %q", merged.IDs, want.IDs)
	}
}

func TestSample_LeavesPlacesOfDeletedDocumentsToDraw(t *testing.T) {
	s := sampleOf(0, 100_000, "%d")
	s.Drawn = true
	for _, id := range slices.Clone(s.IDs[:SampleSize/2]) {
		s.Remove(id)
	}

	for i := range 100 {
		s.Add(fmt.Sprint("busy ", i))
	}
	if len(s.IDs) > SampleSize/2+1 || !s.NeedsDraw() {
		t.Fatalf("got %d IDs and NeedsDraw = %t, want a half-empty sample that needs a draw", len(s.IDs), s.NeedsDraw())
	}

	drawn := sampleOf(0, 1000, "%d")
	s.Apply(&SampleChange{Added: drawn.IDs, Limit: drawn.Limit, Drawn: true})
	if len(s.IDs) != SampleSize || s.NeedsDraw() {
		t.Errorf("got %d IDs after a draw, want %d", len(s.IDs), SampleSize)
	}
}

// Stored samples hold a limit, which another hash would misread.
func TestRank_StaysTheSame(t *testing.T) {
	if got, want := rank("42"), uint64(9298553800152202476); got != want {
		t.Errorf("got %d, want %d", got, want)
	}
}
