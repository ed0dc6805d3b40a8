package node

import (
	"context"

	"github.com/kafkasync/kafkasync/internal/control/raftstore"
	"github.com/kafkasync/kafkasync/internal/datapath/backfill"
	"github.com/kafkasync/kafkasync/internal/datapath/dependency"
	"github.com/kafkasync/kafkasync/source"
)

// Backfills and lookups store their progress apart from the checkpoint. These wrappers store the
// offsets of their messages first: see pipeline.Pipeline.SaveAckedOffsets.

type backfillsAfterOffsets struct {
	*raftstore.Repository

	saveOffsets func(context.Context) error
}

func (b backfillsAfterOffsets) Save(ctx context.Context, bf backfill.Backfill, repaired []source.Gap) (backfill.Backfill, error) {
	if err := b.saveOffsets(ctx); err != nil {
		return bf, err
	}
	return b.Repository.Save(ctx, bf, repaired)
}

type deferredRowsAfterOffsets struct {
	dependency.DeferredStorage

	saveOffsets func(context.Context) error
}

func (d deferredRowsAfterOffsets) SaveDeferredRows(ctx context.Context, encoded string) error {
	if err := d.saveOffsets(ctx); err != nil {
		return err
	}
	return d.DeferredStorage.SaveDeferredRows(ctx, encoded)
}
