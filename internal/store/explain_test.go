package store

import (
	"context"
	"testing"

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
