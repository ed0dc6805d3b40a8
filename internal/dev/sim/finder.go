package sim

import (
	"context"
	"strconv"
	"time"

	"github.com/kafkasync/kafkasync/source"
)

// An order has two items, so no lookup of the simulation is large.

func (simFinder) List(
	context.Context, string, *source.Lookup, [][]source.Value, time.Duration, func([]source.Value) error,
) error {
	return source.ErrLookupFailed
}

func (simFinder) Walk(context.Context, source.Walk) ([][]source.Value, string, error) {
	return nil, "", source.ErrLookupFailed
}

// simFinder runs the lookup of JoinedItems.
type simFinder struct{ db *Database }

func (f simFinder) AwaitVisible(ctx context.Context, commits []source.Commit) error {
	return f.db.standby.awaitVisible(ctx, commits)
}

func (simFinder) Close(context.Context) {}

func (simFinder) Guarded([]source.Commit) (_ source.Finder, ok bool) { return nil, false }

func (f simFinder) Find(
	ctx context.Context, _ string, _ *source.Lookup, rows [][]source.Value, found func([][]source.Value) error,
) error {
	if err := f.db.Lookups.RoundTrip(ctx); err != nil {
		return err
	}

	var keys [][]source.Value
	for _, row := range rows {
		order, err := strconv.ParseInt(string(row[0].Bytes), 10, 64)
		if err != nil {
			return err
		}
		for _, id := range f.db.itemsOfOrder(order) {
			keys = append(keys, []source.Value{{Kind: source.BigInt, Bytes: strconv.AppendInt(nil, id, 10)}})
		}
	}

	if len(keys) == 0 {
		return nil
	}
	return found(keys)
}
