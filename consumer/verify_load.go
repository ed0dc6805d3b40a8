package consumer

import (
	"context"
	"fmt"
	"slices"

	"github.com/kafkasync/kafkasync/internal/lib/bisect"
)

const (
	// verifiedRowsPerLoad is the most ids that Verify passes to one call of Load.
	verifiedRowsPerLoad = 1000
	// maxLoadsWithoutWitness is how many calls of Load may fail before one has returned a row.
	maxLoadsWithoutWitness = 32
)

// loadedRow is Load's result for one id. The zero value is a row that does not exist.
type loadedRow[Row any] struct {
	optional[Row]

	err error // Load fails on this row
}

// checkedLoader calls Load for Verify, and narrows a failure down to its rows. It tells them from
// an outage by a witness: an id on which Load has succeeded.
type checkedLoader[K comparable, Row any] struct {
	load     func(context.Context, []K) (map[K]Row, error)
	witness  optional[K]
	failures int // before there was a witness
}

func (l *checkedLoader[K, Row]) loadRows(ctx context.Context, ids []K) (map[K]loadedRow[Row], error) {
	rows := make(map[K]loadedRow[Row], len(ids))
	load := func(part []K) error {
		found, err := l.load(ctx, slices.Clone(part))
		if err != nil {
			return err
		}

		for id, row := range found {
			rows[id] = loadedRow[Row]{optional: optional[Row]{row, true}}
			l.witness = optional[K]{id, true}
		}
		return nil
	}

	mayBeBadRow := func(error) bool { return l.works(ctx) }
	fail := func(id K, err error) { rows[id] = loadedRow[Row]{err: err} }

	for part := range slices.Chunk(ids, verifiedRowsPerLoad) {
		if err := bisect.Run(part, load, mayBeBadRow, fail); err != nil {
			return nil, fmt.Errorf("loading rows: %w", err)
		}
	}
	return rows, nil
}

// works reports whether Load may work for other rows than those on which it has just failed.
func (l *checkedLoader[K, Row]) works(ctx context.Context) bool {
	if !l.witness.exists {
		l.failures++
		return l.failures <= maxLoadsWithoutWitness && ctx.Err() == nil
	}

	return bisect.Catch(func() error {
		_, err := l.load(ctx, []K{l.witness.value})
		return err
	}) == nil
}
