package pgoutput

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

// Compare a spool with an in-memory model through random writes, cuts and moves.
func TestSpool_MatchesInMemoryModel(t *testing.T) {
	tier.Set(t, tier.Integration)
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 0))
		dir := t.TempDir()
		var s spool
		var want []byte

		type place struct {
			spoolPosition
			size int
		}
		var places []place

		for range 60 {
			switch n := r.IntN(10); {
			case n == 0:
				if err := s.moveToFile(dir); err != nil {
					t.Fatal(err)
				}
			case n == 1 && len(places) > 0:
				i := r.IntN(len(places))
				s.truncateAt(places[i].spoolPosition)
				want, places = want[:places[i].size], places[:i]
			default:
				places = append(places, place{s.end(), len(want)})
				record := bytes.Repeat([]byte{byte(r.Uint32())}, 1+r.IntN(3*firstBlockSize))
				s.write(record)
				want = append(want, record...)
			}
		}

		held := 0
		for _, b := range s.blocks {
			held += cap(b.data)
		}
		if held != s.memoryBytes {
			t.Fatalf("seed %d: got memoryBytes %d, want %d", seed, s.memoryBytes, held)
		}
		if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
			t.Fatalf("got the files %v and %v, want none with a name", files, err)
		}

		var got []byte
		for {
			block, err := s.readBlock()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, block...)
		}
		s.free()
		s.free()

		if !bytes.Equal(got, want) {
			t.Fatalf("seed %d: got %d bytes that differ, want the %d that were written", seed, len(got), len(want))
		}
	}
}
