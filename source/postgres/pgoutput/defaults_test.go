package pgoutput

import (
	"context"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

func TestDecoder_OldNullOfDefaultedColumnIsUnknown(t *testing.T) {
	nullPrice := func(name string) []byte {
		row := tuple("1", name, "x")
		return append(row[:len(row)-len("t....x")], 'n')
	}
	update := message('U', uint32(7), 'O', nullPrice("a"), 'N', nullPrice("b"))

	for name, c := range map[string]struct {
		defaulted []string
		changes   int
	}{"no default": {nil, 0}, "added with a default": {[]string{"price"}, 1}} {
		d := newDecoder(ignoreNameSelector{primaryKeySelector{extra: []string{"price"}}}, "id")
		d.DefaultedColumns = func(context.Context, uint32) ([]string, error) { return c.defaulted, nil }

		var b source.Batch
		if err := decodeAll(t, d, &b, begin, products('f', 1, 1, 1), update); err != nil || len(b.Changes) != c.changes {
			t.Fatalf("%s: got %d changes, %v, want %d", name, len(b.Changes), err, c.changes)
		}

		for _, change := range b.Changes {
			if old, now := change.Old[1].Kind, change.New[1].Kind; old != source.Absent || now != source.Null {
				t.Errorf("%s: got the kinds %d before and %d after, want an unknown value, then NULL", name, old, now)
			}
		}
	}
}
