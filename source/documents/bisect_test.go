package documents

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"

	"github.com/kafkasync/kafkasync/source"
)

// tableOfRows has the keys from 0 to n-1.
type tableOfRows struct {
	source.Reader

	n int
}

func (r tableOfRows) Next(_ context.Context, _ source.Page, rows *source.Batch) (source.Progress, error) {
	rows.Changes = nil
	for i := range r.n {
		key := source.Value{Kind: source.Int, Bytes: strconv.AppendInt(nil, int64(i), 10)}
		rows.Changes = append(rows.Changes, source.Change{New: []source.Value{key}})
	}
	return source.Progress{}, nil
}

func TestLoad_BlamesOnlyRowsThatFailAloneTwiceWhileOthersWork(t *testing.T) {
	for _, c := range []struct {
		name          string
		keys          int
		fails         func(key, statement int) bool
		rejected      int
		blamesQuery   bool
		maxStatements int
	}{
		{"one row", 1000, func(key, _ int) bool { return key == 7 }, 1, false, 25},
		{"the only row of the load", 1, func(key, _ int) bool { return key == 0 }, 1, false, 4},
		{"the first hundred rows", 1000, func(key, _ int) bool { return key < 100 }, 100, false, 420},
		{"all rows", 1000, func(int, int) bool { return true }, 0, true, 12 + 2*controlKeys},
		{"all rows, for a moment", 1, func(_, statement int) bool { return statement == 1 }, 0, false, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			statements := 0
			db := &fakeDatabase{Reader: tableOfRows{n: 1000}, run: func(_ context.Context, keys []Key) error {
				statements++
				if slices.ContainsFunc(keys, func(k Key) bool {
					key, _ := strconv.Atoi(string(k[0].Bytes))
					return c.fails(key, statements)
				}) {
					return &RowError{Err: errors.New("some error")}
				}
				return nil
			}}

			found, rejected, err := count(t.Context(), db.loader(t).NewDocumentReader(source.Query{}), c.keys)
			if errors.As(err, new(*source.QueryError)) != c.blamesQuery || !c.blamesQuery && found != c.keys-c.rejected {
				t.Errorf("got %d documents and %v, want the query to be blamed: %t", found, err, c.blamesQuery)
			}
			if rejected != c.rejected || statements > c.maxStatements {
				t.Errorf("got %d rejections after %d statements, want %d after at most %d",
					rejected, statements, c.rejected, c.maxStatements)
			}
		})
	}
}
