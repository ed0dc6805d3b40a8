package chunk_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/kafkasync/kafkasync/internal/lib/chunk"
)

// styles has the pieces from which random texts are built.
var styles = []struct {
	name   string
	pieces []string
}{
	{"prose", strings.Split(
		"the |a |store |reads |rows |and |writes |them |quickly |e.g. |3.5 |end. It |why? We |so\n|done.\n\nThen ",
		"|")},
	{"Chinese", strings.Split("茶|杯|数据|库|搜索|文档|的|是|我们|，|。|！", "|")},
	{"CRLF", strings.Split("one |two |three |four |five. Six |\r\n|\r\n\r\n|\r\n## Title\r\n|\r\n- item ", "|")},
	{"code", strings.Split("if x.y() {\n|\t|}\n|return |a[i]| = |f(\"s\");|// note\n|    ", "|")},
	{"no spaces", strings.Split("a|B|7|+|/|é|😀", "|")},
	{"repeated", []string{"a"}},
	{"mostly blank", []string{".", strings.Repeat(" ", 300), "\n"}},
}

func randomText(r *rand.Rand, pieces []string, length int) string {
	var text strings.Builder
	for text.Len() < length {
		text.WriteString(pieces[r.IntN(len(pieces))])
	}
	return text.String()
}

// split returns the chunks of a text, and checks what holds for every text.
func split(t *testing.T, text string, size int) (chunks []string) {
	t.Helper()
	valid := utf8.ValidString(text)
	end := 0

	for at, one := range chunk.Split(text, size) {
		if one == "" || len(one) > size || valid && !utf8.ValidString(one) || !strings.HasPrefix(text[at:], one) {
			t.Fatalf("got %q at %d, want 1 to %d bytes of the text's characters", one, at, size)
		}
		if lost := strings.TrimSpace(text[end:at]); lost != "" {
			t.Fatalf("got no chunk with %q, want all text kept", lost)
		}
		chunks = append(chunks, one)
		end = at + len(one)
	}
	if lost := strings.TrimSpace(text[end:]); lost != "" {
		t.Fatalf("got no chunk with the end %q, want all text kept", lost)
	}

	// The work for one chunk depends only on size, so this bound makes the time linear.
	if most := len(text)/(size/5) + 1; len(chunks) > most {
		t.Fatalf("got %d chunks, want at most %d", len(chunks), most)
	}
	return chunks
}

func TestSplit_KeepsAllTextWithinSize(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, style := range styles {
		t.Run(style.name, func(t *testing.T) {
			for range 100 {
				split(t, randomText(r, style.pieces, r.IntN(5000)), chunk.MinSize+r.IntN(1000))
			}
		})
	}
}

func FuzzSplit(f *testing.F) {
	f.Add(strings.Repeat("\x80", 200), uint8(0))
	f.Add(strings.Repeat("# A\r\n\r\nOne. Two\xe8 茶。", 20), uint8(9))
	f.Fuzz(func(t *testing.T, text string, size uint8) { split(t, text, chunk.MinSize+int(size)) })
}

func TestSplit_PrefersLargerUnits(t *testing.T) {
	for separator, want := range map[string][]string{
		"\n\n":     {"The first part.\n\nIt has two paragraphs.", "# Second\n\nThis one has only one."},
		"\r\n\r\n": {"One sentence is here. Another follows.", "A new paragraph. It ends here."},
		" ":        {"It costs 3.5 dollars, e.g. in\nthe shop.", "The next sentence is\nwrapped as well."},
		"":         {"我们今天去商店买了茶杯。", "他们明天要去图书馆看书。"},
	} {
		if got := split(t, strings.Join(want, separator), chunk.MinSize); !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// Another result would make every installation pay for its chunks again.
func TestSplit_IsStableAcrossReleases(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	var all []string
	for _, style := range styles {
		text := randomText(r, style.pieces, 30_000)
		all = slices.Concat(all, split(t, text, 100), split(t, text, 1000))
	}

	got, want := fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.Join(all, "\x00")))), "c63bb35812c69adf"
	if got != want {
		t.Errorf("got the digest %s, want %s", got, want)
	}
}

func BenchmarkSplit(b *testing.B) {
	for _, style := range styles {
		for _, length := range []int{1e5, 1e6, 1e7} {
			b.Run(fmt.Sprint(style.name, "/", length), func(b *testing.B) {
				text := randomText(rand.New(rand.NewPCG(5, 6)), style.pieces, length)
				b.SetBytes(int64(len(text)))
				for b.Loop() {
					chunk.Split(text, 1000)(func(int, string) bool { return true })
				}
			})
		}
	}
}
