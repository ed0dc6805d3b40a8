package cascade

import (
	"bytes"
	"context"
	"maps"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/slicesx"
	"github.com/kafkasync/kafkasync/source"
)

// InnoDB matches a foreign key by its collation, so the parent 'é' may have the child 'E'. The rows
// of the delta are matched in Go, which does not have the server's collations. So the server is
// asked for the sort key of each text, in batches, and rows are indexed by those keys.

// text is a value of a column that has a collation.
type text struct{ charset, collation, value string }

// weigher asks the server for sort keys, which MySQL calls weight strings.
type weigher interface {
	// weigh returns for each text a string that all texts share which are equal to it.
	weigh(ctx context.Context, texts []text) ([]string, error)
}

// folder gives the values of a foreign key the same form if the server takes them for equal, such
// as 'é' and 'E'. It ignores trailing spaces under every collation, which only adds candidates.
type folder struct {
	weights map[text]string
	wanted  map[text]bool
}

func newFolder() *folder { return &folder{weights: map[text]string{}, wanted: map[text]bool{}} }

// fold returns the form of a value. ok is false if that is unknown until ask has run.
func (f *folder) fold(l *link, value row) (folded string, ok bool) {
	ok = true
	value = slices.Clone(value)

	for i, slot := range l.childSlots {
		c := &l.child.columns[slot]
		if !isText(c) || value[i].Kind == source.Null {
			continue
		}

		value[i].Bytes = bytes.TrimRight(value[i].Bytes, " ")
		if comparesCharacters(c) {
			continue
		}

		t := text{c.Charset, c.Collation, string(value[i].Bytes)}
		weight, known := f.weights[t]
		if !known {
			f.wanted[t] = true
			ok = false
		}
		value[i].Bytes = []byte(weight)
	}

	return value.encode(), ok
}

// ask fetches what fold has lacked.
func (f *folder) ask(ctx context.Context, server weigher) error {
	for texts := range slices.Chunk(slices.Collect(maps.Keys(f.wanted)), maxValuesPerStatement) {
		weights, err := server.weigh(ctx, texts)
		if err != nil {
			return err
		}

		for i, t := range texts {
			f.weights[t] = weights[i]
		}
	}

	clear(f.wanted)
	return nil
}

// foldAll returns the forms of some values, and asks the server if it must.
func (f *folder) foldAll(ctx context.Context, server weigher, l *link, values []row) ([]string, error) {
	fold := func(value row) string {
		folded, _ := f.fold(l, value)
		return folded
	}

	if folded := slicesx.Map(values, fold); len(f.wanted) == 0 {
		return folded, nil
	}

	err := f.ask(ctx, server)
	return slicesx.Map(values, fold), err
}
