package delta_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/raftstate/internal/codec"
	"github.com/kafkasync/kafkasync/raftstate/internal/delta"
)

func TestNew_SizeFollowsTheChange(t *testing.T) {
	const maxBytes = 300

	var lines []string
	for i := range 10_000 {
		lines = append(lines, fmt.Sprintf("a_schema_with_a_very_long_name_for_all.table_%d", i))
	}
	base := strings.Join(lines, "\n")

	for name, edited := range map[string][]string{
		"no change":  lines,
		"an insert":  slices.Insert(slices.Clone(lines), 5000, "new"),
		"a delete":   slices.Delete(slices.Clone(lines), 10, 5000),
		"both ends":  slices.Concat([]string{"first"}, lines, []string{"last"}),
		"a move":     slices.Concat(lines[5000:], lines[:5000]),
		"a deletion": nil,
	} {
		want := strings.Join(edited, "\n")
		d := delta.New(base, want)

		if got, err := d.Apply(base); got != want || err != nil {
			t.Errorf("%s: got %d bytes and %v, want the edited value", name, len(got), err)
		}
		if got := len(d.Append(nil)); got > maxBytes {
			t.Errorf("%s: got a delta of %d bytes, want at most %d", name, got, maxBytes)
		}
	}
}

func TestApply_RefusesAnotherBase(t *testing.T) {
	if got, err := delta.New("a", "b").Apply("c"); !errors.Is(err, delta.ErrOtherBase) {
		t.Errorf("got %q and %v, want ErrOtherBase", got, err)
	}
}

func FuzzDelta(f *testing.F) {
	long := strings.Repeat("0123456789", 10)
	f.Add("", "", []byte{})
	f.Add(long, long[7:]+"x"+long, []byte{0xff, 0xff})
	f.Add(long+"a", "b"+long+long[:50], []byte{1})

	f.Fuzz(func(t *testing.T, base, next string, damage []byte) {
		encoded := delta.New(base, next).Append(nil)

		r := &codec.Reader{Rest: encoded}
		if got, err := delta.Read(r).Apply(base); got != next || err != nil || r.CheckFullyDecoded() != nil {
			t.Errorf("got %q and %v, want %q", got, err, next)
		}

		copy(encoded[max(0, len(encoded)-len(damage)):], damage)
		_, _ = delta.Read(&codec.Reader{Rest: encoded}).Apply(base) // must not panic
	})
}
