package apply

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/dev/memtest"
	"github.com/kafkasync/kafkasync/internal/store/write"
)

func TestApply_LoadsEachBatchFromReplicaAtOneMark(t *testing.T) {
	for _, rows := range []int{1, 3 * write.MaxKeys} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, rows)
			replicated := memtest.NewReplicated(f.World)
			f.writing.ReplicaLoads = write.AllBatches
			f.handler.cfg.Loader = write.NewLoader(f.writing, replicated)

			var batch []kafkasync.Message
			for i := range rows {
				batch = append(batch, message(memtest.Key(i), kafkasync.Updated, 200))
			}
			f.SetRows(0, rows, "new")

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			if err := errors.Join(f.Handle(ctx, batch), ctx.Err()); err != nil {
				t.Fatal(err)
			}

			if replicated.Replays != 1 || f.Loads != 0 || f.CountDifferences() != 0 {
				t.Errorf("%d rows: got %d marks, %d loads from the primary and %d differences, want 1, 0 and 0",
					rows, replicated.Replays, f.Loads, f.CountDifferences())
			}
		})
	}
}
