package documents_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
	"github.com/kafkasync/kafkasync/source"
)

func TestLoad_StopsAtRowsAboveItsLimit(t *testing.T) {
	tier.Set(t, tier.Stores)
	onEachServer(t, func(t *testing.T, db database) {
		// MariaDB cuts off a value above 16 MiB, so the row has several.
		const parts = 8
		db.run(t, "CREATE TABLE t (id int PRIMARY KEY, n int)",
			fmt.Sprintf("INSERT INTO t VALUES (1, 1), (2, %d), (3, %d), (4, 1)", source.LargeRowBytes/parts+1, source.MaxRowBytes/parts+1))

		columns := []string{"id"}
		for i := range parts {
			columns = append(columns, fmt.Sprintf("repeat('x', n) AS c%d", i))
		}
		reader := db.documents(t, "t", "SELECT "+strings.Join(columns, ", ")+" FROM t")

		load := func(ctx context.Context, keys ...string) (outcomes map[string]error, _ error) {
			outcomes = map[string]error{}
			return outcomes, reader.Load(ctx, keys, func(i int, _ []source.Field, rejected error) error {
				outcomes[keys[i]] = rejected
				return nil
			})
		}

		if _, err := load(source.WithoutLargeRows(t.Context()), "1", "2"); !errors.Is(err, source.ErrLargeRow) {
			t.Errorf("got %v, want %v", err, source.ErrLargeRow)
		}

		got, err := load(t.Context(), "1", "2", "3", "4")
		if err != nil || len(got) != 4 || errors.Join(got["1"], got["2"], got["4"]) != nil || !errors.Is(got["3"], source.ErrRowTooLarge) {
			t.Errorf("got %v and %v, want all documents, and only the third rejected", got, err)
		}
	})
}
