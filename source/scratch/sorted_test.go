package scratch_test

import (
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/source/scratch"
)

func TestSortedSet_ReturnsEachEntryOnceInOrder(t *testing.T) {
	for _, entries := range []int{0, 1, 500, 30_000} { // the last fill several chunks
		random := rand.New(rand.NewPCG(1, uint64(entries)))
		dir := t.TempDir()
		set := scratch.NewSortedSet(dir)
		defer set.Close()

		var want []string
		for range entries {
			entry := strings.Repeat("\x00", random.IntN(50)) +
				strings.Repeat("ab\xff"[random.IntN(3):], random.IntN(400)*random.IntN(4))
			want = append(want, entry)
			if err := set.Add([]byte(entry)); err != nil {
				t.Fatal(err)
			}
		}
		if files, _ := os.ReadDir(dir); set.Len() != entries || len(files) > 0 {
			t.Errorf("got %d entries and the files %v, want %d and no file with a name", set.Len(), files, entries)
		}

		var got []string
		entry, err := set.Next()
		for ; err == nil; entry, err = set.Next() {
			got = append(got, string(entry))
		}

		want = slices.Compact(slices.Sorted(slices.Values(want)))
		if !errors.Is(err, io.EOF) || !slices.Equal(got, want) || set.Len() != 0 {
			t.Errorf("got %d entries, %v and %d unread, want the %d distinct ones in order",
				len(got), err, set.Len(), len(want))
		}
	}
}

func TestSortedSet_NeedsFileOnlyBeyondItsMemory(t *testing.T) {
	set := scratch.NewSortedSet(filepath.Join(t.TempDir(), "missing"))
	defer set.Close()

	added := 0
	for added < 100 && set.Add(make([]byte, 1<<20)) == nil {
		added++
	}
	if added != 7 {
		t.Errorf("got %d MiB in memory, want 7", added)
	}
}
