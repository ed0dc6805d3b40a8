package store

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/record"
	"github.com/kafkasync/kafkasync/source"
)

func TestPreview_MissingRowShowsFormOfIDs(t *testing.T) {
	const missing = "The table has no row with this id: "
	id := source.ResultColumn{Name: "id", Key: true, KeyOrder: 1}
	payment := []source.ResultColumn{
		{Name: "id", Key: true, KeyOrder: 2},
		{Name: "amount"},
		{Name: "paid_on", Key: true, KeyOrder: 1},
	}

	for _, test := range []struct {
		columns []source.ResultColumn
		row     string
		want    string
	}{
		{payment, `["2022-01-29",7]`, `an id is a JSON array of paid_on and id, such as ["2022-01-29",7].`},
		{payment, "", "an id is a JSON array of paid_on and id."},
		{[]source.ResultColumn{id}, "8", "an id is the value of the column id, such as 8."},
	} {
		withFixture(t, 0, func(t *testing.T, f *fixture) {
			if test.row != "" {
				f.Rows[test.row] = "old"
			}
			s := f.generation.store
			s.cfg.Columns = func(context.Context, source.Query) ([]source.ResultColumn, error) {
				return test.columns, nil
			}

			found, err := s.Preview(t.Context(), "7")
			if got := found.Summary(); err != nil || found.Reason != record.ReasonNoRow || got != missing+test.want {
				t.Errorf("got %s, %q and %v, want no_row and %q", found.Reason, got, err, missing+test.want)
			}
		})
	}
}

// failingFor is a table for one of whose IDs statements fail.
type failingFor struct {
	source.Documents

	id        string
	alsoByKey bool // no row can have the ID
}

func (d failingFor) Load(ctx context.Context, keys []string, each func(int, []source.Field, error) error) error {
	if slices.Equal(keys, []string{d.id}) {
		return each(0, nil, errors.New("out of range"))
	}
	return d.Documents.Load(ctx, keys, each)
}

func (d failingFor) KeysOnly() source.Documents {
	if d.alsoByKey {
		return d
	}
	return d.Documents.KeysOnly()
}

func noColumns(context.Context, source.Query) ([]source.ResultColumn, error) { return nil, nil }

func TestPreview_TellsImpossibleIDFromRejectedRow(t *testing.T) {
	for alsoByKey, want := range map[bool]record.Reason{true: record.ReasonNoRow, false: record.ReasonRejected} {
		withFixture(t, 1, func(t *testing.T, f *fixture) {
			s := f.generation.store
			s.cfg.Columns = noColumns
			s.cfg.Documents = func(source.Query) source.Documents { return failingFor{f, memtest.Key(0), alsoByKey} }

			if found, err := s.Preview(t.Context(), memtest.Key(0)); err != nil || found.Reason != want {
				t.Errorf("got %q and %v, want the reason %s", found.Summary(), err, want)
			}
		})
	}
}

func TestExplain_GivesNoFormOfIDsForStrayDocument(t *testing.T) {
	withFixture(t, 2, func(t *testing.T, f *fixture) {
		delete(f.Rows, memtest.Key(0))
		f.generation.store.cfg.Columns = func(context.Context, source.Query) ([]source.ResultColumn, error) {
			return []source.ResultColumn{{Name: "id", Key: true, KeyOrder: 1}}, nil
		}

		found, err := f.generation.explain(t.Context(), memtest.Key(0))
		if err != nil || !found.Differs || found.Detail != "the table has no row with this id" {
			t.Errorf("got %q and %v, want a document without a row", found.Summary(), err)
		}
	})
}
