package node_test

import (
	"context"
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
