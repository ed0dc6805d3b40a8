package embedding

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kafkasync/kafkasync/internal/dev/devstack/devembed"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/internal/lib/wait"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/internal/store/target"
)

var smallChunks = record.Chunk{Size: 64, Max: DefaultMaxChunks}

// paragraphs returns a text with n of the smallChunks.
func paragraphs(name string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, "%-30s%10d\n\n", name, i)
	}
	return text.String()
}

func (f *fixture) requireChunkVectors(id int, prefix string) {
	f.t.Helper()
	for _, c := range f.stored(id).Vectors[0].Chunks {
		f.requireVector(target.Document{Vectors: []target.Vector{c.Vector}}, prefix+c.Text)
	}
}

func TestChunks_InsertedSentenceEmbedsAtMostThree(t *testing.T) {
	tier.Set(t, tier.Targets)
	pages, _ := filepath.Glob("../../../docs/*/*.md")
	cfg := Config{Chunk: record.Chunk{Size: DefaultChunkSize, Max: DefaultMaxChunks}}

	withFixture(t, cfg, func(t *testing.T, f *fixture) {
		r := rand.New(rand.NewPCG(1, 2))
		places := regexp.MustCompile(`\s+`)
		var costs []int

		for _, name := range pages {
			page, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			f.write(document(1, string(page), 1))
			original := f.stored(1)
			gaps := places.FindAllIndex(page, -1)

			for range 20 {
				f.restart()
				f.generations[f.record.Next.Name]["1"] = original
				f.provider.ReadAndResetRequestCounts()

				at := gaps[r.IntN(len(gaps))][1]
				added := fmt.Sprintf("Sentence %d was added later, and is about as long as the others on this page. ",
					len(costs))
				f.write(document(1, string(page[:at])+added+string(page[at:]), 1))
				cost, _ := f.provider.ReadAndResetRequestCounts()
				costs = append(costs, cost)
			}
			f.requireChunkVectors(1, "")
		}

		slices.Sort(costs)
		cheap, _ := slices.BinarySearch(costs, 4)
		t.Logf("%d of %d edits embed at most 3 chunks; median %d, maximum %d",
			cheap, len(costs), costs[len(costs)/2], slices.Max(costs))
		if costs[0] == 0 || cheap*100 < len(costs)*95 {
			t.Errorf("got the costs %v, want 1 to 3 in 95%%", costs)
		}
	})
}

func TestChunks_FollowPrefixArraysAndLimit(t *testing.T) {
	withFixture(t, Config{Chunk: record.Chunk{Size: 64, Max: 3, Prefix: "title"}}, func(t *testing.T, f *fixture) {
		tea := strings.Repeat("茶", 20)
		for value, want := range map[string]string{
			`" ` + tea + `\n\nand cups"`: "1:" + tea + ";23:and cups;",
			`["a", null, " ", 7]`:        "0:a;0:7;",
			`["b", "c", "d", "e"]`:       "0:b;0:c;0:d;",
			`"[1]"`:                      "0:[1];",
			"null":                       "",
			"[]":                         "",
		} {
			body := `{"title": "A title that is too long", "text": ` + value + `}`
			f.write(target.Document{ID: "1", Body: []byte(body)})

			var got strings.Builder
			for _, c := range f.stored(1).Vectors[0].Chunks {
				fmt.Fprintf(&got, "%d:%s;", c.Start, c.Text)
			}
			f.requireChunkVectors(1, "A title that is\n\n")
			if got.String() != want {
				t.Errorf("%s: got %s, want %s", value, &got, want)
			}
		}

		if got := f.step.Counts().Cut; got != 1 {
			t.Errorf("got %d cut texts, want 1", got)
		}
	})
}

func TestChunks_PendingDocumentKeepsItsVectors(t *testing.T) {
	withFixture(t, Config{Chunk: smallChunks}, func(t *testing.T, f *fixture) {
		f.write(document(1, paragraphs("cup", 600), 1))
		f.checkEmbeddedCount("the load", 600)

		f.latency = func(texts int) time.Duration { return time.Duration(texts) * time.Second / 10 }
		for i, want := range []int{254, 254, 92} { // a write has time for two requests
			f.restart()
			f.write(document(1, paragraphs("mug", 600), 1))
			f.checkEmbeddedCount("a slow write", want)
			if got := len(vectorsOf(f.stored(1))); got != 600 || (f.countPending() == 0) != (i == 2) {
				t.Errorf("write %d: got %d vectors and %d pending, want 600, and pending until the last write",
					i, got, f.countPending())
			}
		}
		f.requireChunkVectors(1, "")

		f.reindex()
		rejected := f.write(document(1, paragraphs(devembed.Poison, 1)+paragraphs("mug", 600), 2))
		if len(rejected) != 1 || len(vectorsOf(f.stored(1))) != 600 {
			t.Errorf("got %v and %d vectors, want one rejection and 600", rejected, len(vectorsOf(f.stored(1))))
		}
		f.checkEmbeddedCount("a reindex", 0)
	})
}

func TestChunks_CountTowardsMemoryAndPriority(t *testing.T) {
	withFixture(t, Config{Chunk: smallChunks, Dimensions: 192, Concurrency: 2}, func(t *testing.T, f *fixture) {
		f.provider.Dimensions = 192
		f.write(document(9, "the trial", 1))
		f.latency = func(texts int) time.Duration { return time.Duration(min(texts-2, 1)) * time.Second }

		began := time.Now()
		edited := make(chan time.Duration, 1)
		go func() {
			wait.For(t.Context(), time.Millisecond)
			f.write(document(9, "an edit", 1))
			edited <- time.Since(began)
		}()

		f.write(document(0, paragraphs("cup", 1000), 1), document(1, paragraphs("mug", 1000), 1))
		if edit := <-edited; edit != time.Millisecond || time.Since(began) != 16*time.Second {
			t.Errorf("got the edit after %s and the rest after %s, "+
				"want no wait, and 8 s for one document after the other",
				edit, time.Since(began))
		}

		f.write(documents(2, "short", 1)...)
		if f.largestRead != 1000 {
			t.Errorf("got %d vectors in one read, want those of one document", f.largestRead)
		}
	})
}
